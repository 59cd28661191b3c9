//! Answers to the requests of peers.

use cluster_sites::{buggify, sometimes};
use cluster_types::Instant;

use super::Exchange;
use super::comparing::Source;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::records::Arrival;
use crate::swim::output::PeerInfo;
use crate::swim::shared::lists::{ALL_BUCKETS, claims_of};
use crate::wire::exchange::{CERTIFICATES_MAX, WHOLE_MAX};
use crate::wire::{Answer, Request};

impl Exchange<'_> {
    /// The answer to a request; `None` if the request is invalid.
    pub(crate) fn answer(&mut self, now: Instant, peer: &PeerInfo, request: Request) -> Option<Answer> {
        match request {
            Request::Join(entry) => {
                if entry.update.claim.node != peer.node || entry.update.claim.life != peer.life {
                    self.shared.stats.malformed += 1;
                    return None;
                }
                self.learn_entry(now, entry, &peer.node, Arrival::Single);
                self.shared.has_admitted = true;
                // Gossip would hold back the news of a second newcomer. With more links, many are joining at once.
                if self.shared.links.peers().count() <= 2 * self.shared.config.observers {
                    self.gossip().raise_urgency(Urgency::AllLinks);
                }
                let page = self.shared.lists(now).page_for_newcomer();
                if page.next.is_some() && self.shared.links.has(&peer.node) {
                    self.shared.unproven.note_paging(&peer.node);
                }
                Some(page.into_answer())
            }
            Request::Sync { root } if root == self.shared.lists(now).digest().root() => Some(Answer::Same),
            Request::Sync { .. } if self.shared.view.len() <= WHOLE_MAX && !buggify!(sites::BUCKETS_EVEN_IF_SMALL) => {
                Some(self.shared.lists(now).page_of(ALL_BUCKETS).into_answer())
            }
            Request::Sync { .. } => {
                sometimes!(sites::COMPARED_BY_BUCKETS, self.shared.view.len() > WHOLE_MAX);
                Some(Answer::Buckets(self.shared.lists(now).digest().buckets().to_vec()))
            }
            Request::Compare { buckets, entries } => {
                let theirs = claims_of(&entries);
                self.learn_comparing(now, entries, &peer.node, Source::Other);
                // Computed after merging: some of what was learnt may be about this node, and its response to that must
                // go back.
                let mut page = self.shared.lists(now).lacking_in(&theirs, buckets.into_iter());
                if self.shared.unproven.is_paging(&peer.node) {
                    self.shared.unproven.leave_out(&mut page.entries);
                }
                Some(page.into_answer())
            }
            Request::Push(entries) => {
                let forgotten = self.shared.lists(now).forgotten_of(entries.iter().map(|entry| &entry.update.claim));
                self.learn_comparing(now, entries, &peer.node, Source::Other);
                Some(if forgotten.is_empty() { Answer::Same } else { Answer::Entries(forgotten) })
            }
            Request::Probe => Some(Answer::Here),
            Request::Metadata(nodes) => Some(Answer::Entries(self.shared.lists(now).full_entries(&nodes))),
            Request::Certificates(tags) => {
                let held = tags.iter().take(CERTIFICATES_MAX).filter_map(|tag| self.shared.seal.certificate(*tag));
                Some(Answer::Certificates(held.collect()))
            }
        }
    }
}
