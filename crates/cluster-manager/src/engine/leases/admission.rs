//! Without a roster, a process that has just joined cannot tell whether it has joined the smaller side of a partition.
//! So it asks its neighbours whether they count it in, and has no standing before they do.

use std::collections::BTreeMap;

use cluster_gossip::Welcome;
use cluster_types::{Instant, NodeId};

/// The most answers that are kept. A node has about twenty neighbours.
const ANSWERS_MAX: usize = 256;

/// Whether this process is admitted. Once it is, it stays so.
#[derive(Debug, Default)]
pub(super) struct Admission {
    is_admitted: bool,
    /// The last answer of each node. A refusal outlasts the node that gave it.
    answers: BTreeMap<NodeId, Welcome>,
    pub(super) ask_at: Instant,
}

impl Admission {
    pub(super) const fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Whether a node has said that members are missing, so that this process may be on the smaller side.
    pub(super) fn is_refused(&self) -> bool {
        self.answers.values().any(|answer| *answer == Welcome::Refused)
    }

    /// The word of one admitted node is enough.
    pub(super) fn handle_answer(&mut self, from: &NodeId, answer: Welcome, is_admitted: bool) {
        if is_admitted && answer == Welcome::Counted {
            self.admit();
        } else if !self.is_admitted && (self.answers.len() < ANSWERS_MAX || self.answers.contains_key(from)) {
            self.answers.insert(from.clone(), answer);
        }
    }

    /// Where no node is admitted yet, all neighbours must agree.
    pub(super) fn decide(&mut self, neighbours: &[NodeId]) {
        if !self.is_refused() && neighbours.iter().all(|node| self.answers.get(node) == Some(&Welcome::Counted)) {
            self.admit();
        }
    }

    fn admit(&mut self) {
        (self.is_admitted, self.answers) = (true, BTreeMap::new());
    }
}
