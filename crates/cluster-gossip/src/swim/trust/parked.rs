//! Statements that were signed with an unknown certificate. They wait while it is fetched from their sender.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId, State};

use crate::seal::{CertificateTag, Proof};
use crate::sites;
use crate::user_broadcasts::Broadcast;
use crate::wire::exchange::CERTIFICATES_MAX;
use crate::wire::{Entry, Request};

/// How many statements may wait for certificates. Further ones are dropped: this sender or another will repeat them.
const PARKED_MAX: usize = 512;

/// How many of them may come from one sender: a liar must not take the place of a refutation.
const PARKED_BY_ONE_MAX: usize = 256;

/// How long a statement waits for a certificate: long enough to request it twice.
const PARKED_FOR: Duration = Duration::from_secs(6);

/// The pause before a peer is asked for the same thing again.
pub(crate) const ASKED_AGAIN: Duration = Duration::from_secs(1);

/// The statements that wait, and the requests for their certificates.
#[derive(Debug, Default)]
pub(crate) struct Parked {
    /// Each with its sender and the time of its arrival.
    statements: Vec<(Waiting, NodeId, Instant)>,
    asked: BTreeMap<(NodeId, CertificateTag), Instant>,
    /// What to request from each peer once the present input is handled.
    wanted: BTreeMap<NodeId, Vec<CertificateTag>>,
}

/// A statement whose signature cannot be checked yet.
#[derive(Debug)]
pub(crate) enum Waiting {
    Entry(Entry),
    Broadcast(Broadcast, Proof),
}

impl Waiting {
    fn proof(&self) -> Option<&Proof> {
        match self {
            Self::Entry(entry) => entry.update.proof.as_ref(),
            Self::Broadcast(_, proof) => Some(proof),
        }
    }

    fn says_the_same(&self, other: &Self) -> bool {
        let same_content = match (self, other) {
            (Self::Entry(a), Self::Entry(b)) => a.update.claim == b.update.claim,
            (Self::Broadcast(a, _), Self::Broadcast(b, _)) => a == b,
            _ => false,
        };
        same_content && self.proof() == other.proof()
    }
}

impl Parked {
    /// Keeps a statement until the certificate arrives with which it was signed. If its sender `is_linked`, it is asked
    /// for the certificate. Returns false if there is no room.
    pub(crate) fn park(&mut self, now: Instant, waiting: Waiting, from: &NodeId, is_linked: bool) -> bool {
        let Some(tag) = waiting.proof().map(Proof::certificate) else { return true };
        self.statements.retain(|(.., since)| now.since(*since) < PARKED_FOR);
        // If several peers say the same, one copy waits and all of them are asked.
        if !self.statements.iter().any(|(held, ..)| held.says_the_same(&waiting)) {
            let by_this = self.statements.iter().filter(|(_, sender, _)| sender == from).count();
            if self.statements.len() >= PARKED_MAX || by_this >= PARKED_BY_ONE_MAX {
                return false;
            }
            reachable!(sites::CERTIFICATE_FETCHED);
            self.statements.push((waiting, from.clone(), now));
        }
        self.asked.retain(|_, asked| now.since(*asked) < ASKED_AGAIN);
        let key = (from.clone(), tag);
        if is_linked && !self.asked.contains_key(&key) {
            self.asked.insert(key, now);
            self.wanted.entry(from.clone()).or_default().push(tag);
        }
        true
    }

    /// Whether a member's announcement of its restart waits.
    pub(crate) fn has_away_member(&self) -> bool {
        let is_away =
            |waiting: &Waiting| matches!(waiting, Waiting::Entry(entry) if entry.update.claim.state == State::Away);
        self.statements.iter().any(|(waiting, ..)| is_away(waiting))
    }

    /// The next request for certificates. Those that one input needs are requested together.
    pub(crate) fn poll_request(&mut self) -> Option<(NodeId, Request)> {
        let (from, mut tags) = self.wanted.pop_first()?;
        if tags.len() > CERTIFICATES_MAX {
            self.wanted.insert(from.clone(), tags.split_off(CERTIFICATES_MAX));
        }
        Some((from, Request::Certificates(tags)))
    }

    /// Takes the statements that still wait, with their senders.
    pub(crate) fn take(&mut self, now: Instant) -> Vec<(Waiting, NodeId)> {
        let fresh = self.statements.drain(..).filter(|(.., since)| now.since(*since) < PARKED_FOR);
        fresh.map(|(waiting, from, _)| (waiting, from)).collect()
    }
}
