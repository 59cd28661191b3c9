//! Which news goes into a datagram.

use cluster_sites::{buggify, reachable};
use cluster_types::NodeId;

use crate::broadcast::{BroadcastQueue, News, Rank};
use crate::sites;
use crate::swim::known::links::Links;
use crate::swim::known::records::Records;
use crate::user_broadcasts::{BroadcastId, UserBroadcasts};
use crate::wire::{DatagramKind, DatagramWriter, Update};

/// The news that waits, and what it is about.
#[derive(Debug)]
pub(crate) struct Packer<'a> {
    pub(crate) records: Records<'a>,
    pub(crate) links: &'a Links,
    pub(crate) queue: &'a BroadcastQueue,
    pub(crate) user_broadcasts: &'a UserBroadcasts,
}

/// The news in a datagram.
#[derive(Debug, Default)]
pub(crate) struct Packed {
    /// The votes that rest on silence.
    pub(crate) votes: Vec<News>,
    pub(crate) other_news: Vec<News>,
    pub(crate) broadcasts: Vec<BroadcastId>,
}

impl Packer<'_> {
    /// Fills a datagram with news.
    pub(crate) fn fill(&self, writer: &mut DatagramWriter, to: &NodeId, kind: DatagramKind) -> Packed {
        let mut packed = Packed::default();
        // A member that is suspected or considered gone is told so in every datagram, until it has refuted it.
        if let Some(accusation) = self.records.accusation_of(to) {
            writer.push(&accusation);
        }
        // A suspect may well be dead, so the datagram carries no other news to it.
        let answers_for_others = matches!(kind, DatagramKind::PingReq | DatagramKind::Nack | DatagramKind::Relayed);
        if self.records.view.is_suspect(to) || answers_for_others {
            return packed;
        }
        // When many members fail, there are many probes and many votes. The gossip ticks keep their product in bounds.
        let last = if kind == DatagramKind::Gossip { Rank::Confirmation } else { Rank::Membership };
        for news in self.queue.up_to(last) {
            let Some(update) = self.update_for(news, to) else { continue };
            if !writer.push(&update) {
                reachable!(sites::DATAGRAM_FULL);
                break;
            }
            let by_silence = update.vote.is_some_and(|vote| !vote.ended);
            if by_silence { &mut packed.votes } else { &mut packed.other_news }.push(news.clone());
            if buggify!(sites::SMALL_DATAGRAM) {
                break;
            }
        }
        Packed { broadcasts: self.push_broadcasts(writer, to), ..packed }
    }

    /// Adds user broadcasts after the news of members. Returns those that count as sent.
    fn push_broadcasts(&self, writer: &mut DatagramWriter, to: &NodeId) -> Vec<BroadcastId> {
        let mut sent = Vec::new();
        if self.user_broadcasts.is_empty() {
            return sent;
        }
        for broadcast in self.user_broadcasts.next() {
            let proof = self.user_broadcasts.proof_of(&broadcast.id);
            // The origin knows its own broadcast, so this counts as sent.
            if broadcast.id.origin != *to && !writer.push_broadcast(broadcast, proof) {
                break;
            }
            sent.push(broadcast.id.clone());
        }
        sent
    }

    /// The update for a piece of news. `None` if the news is outdated, or if `to` does not need to hear it.
    pub(crate) fn update_for(&self, news: &News, to: &NodeId) -> Option<Update> {
        match news {
            News::Claim(node) if *node == self.records.own.node => Some(self.records.own_update()),
            News::Claim(node) => {
                let update = self.records.shared(node)?.to_update();
                // A member knows that it is alive. But another life under its name is news to it.
                (!self.links.is_from_subject(to, &update.claim)).then_some(update)
            }
            News::Vote { subject, accuser } if subject != to && accuser != to && !self.queue.is_held_by(news, to) => {
                let (vote, proof) = self.records.vote_of(subject, accuser)?;
                Some(Update { claim: self.records.view.claim(subject)?.clone(), vote: Some(vote), proof })
            }
            News::Vote { .. } => None,
        }
    }
}
