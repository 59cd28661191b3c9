//! Whether a leader still hears from a majority. A leader whose messages arrive but which gets no answers can commit
//! nothing, and its heartbeats would keep the others from electing another leader. Openraft has no check for this. In
//! Ongaro's dissertation (2014, section 6.2), a leader steps down after an election timeout without a majority.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use openraft::RaftTypeConfig;
use openraft::alias::StoredMembershipOf;
use openraft::membership::{QuorumSet, RaftMembership};
use tokio::time::Instant;

use crate::RaftId;

/// A leader without answers sends during one out of this many election timeouts. In the others, the followers can elect
/// another leader. If they cannot, they still need to hear from this one.
const SPEAKS_ONE_IN: u128 = 4;

/// The error returned for messages that the leader does not send.
#[derive(Debug, thiserror::Error)]
#[error("no majority has answered for {0:.1?}: this leader is staying silent so that another can be elected")]
pub(crate) struct Unheard(Duration);

/// Tells whether these members can commit an entry.
type IsQuorum = Box<dyn Fn(&[RaftId]) -> bool + Send + Sync>;

/// Whether these members can commit an entry. While the voters change, that needs the old and the new ones.
pub(crate) fn is_quorum<C: RaftTypeConfig<NodeId = RaftId>>(of: &StoredMembershipOf<C>, members: &[RaftId]) -> bool {
    of.membership().write_quorum_set().is_quorum(members.iter())
}

/// When the other members last answered this node, and whose answers count.
#[derive(Default)]
pub(crate) struct Hearing {
    /// Locked only to read or update it.
    heard: Mutex<Heard>,
    /// What a quorum is, and the election timeout. Set once Raft is running.
    rule: OnceLock<(IsQuorum, Duration)>,
}

impl fmt::Debug for Hearing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hearing").field("heard", &self.heard).finish_non_exhaustive()
    }
}

impl Hearing {
    pub(crate) fn begin(
        &self,
        is_quorum: impl Fn(&[RaftId]) -> bool + Send + Sync + 'static,
        election_timeout: Duration,
    ) {
        let _first = self.rule.set((Box::new(is_quorum), election_timeout));
    }

    /// Records an answer from a member.
    pub(crate) fn note(&self, from: RaftId) {
        self.heard.lock().note(from, Instant::now());
    }

    /// Whether this node, if it leads, may send to its followers now.
    pub(crate) fn may_lead(&self, me: RaftId) -> Result<(), Unheard> {
        let Some((is_quorum, election_timeout)) = self.rule.get() else { return Ok(()) };
        let silence = self.heard.lock().silence(me, is_quorum, Instant::now());
        match silence {
            Some(silence) if !speaks(silence, *election_timeout) => Err(Unheard(silence)),
            _ => Ok(()),
        }
    }
}

/// When each other member last answered.
#[derive(Debug, Default)]
struct Heard(BTreeMap<RaftId, Instant>);

impl Heard {
    fn note(&mut self, from: RaftId, now: Instant) {
        self.0.insert(from, now);
    }

    /// Time since `me` last heard from a quorum; `None` if it never has.
    fn silence(&self, me: RaftId, is_quorum: impl Fn(&[RaftId]) -> bool, now: Instant) -> Option<Duration> {
        let mut answers = Vec::from_iter(self.0.iter().map(|(member, at)| (*at, *member)).chain([(now, me)]));
        answers.sort_unstable();
        let mut members = Vec::new();
        while let Some((at, member)) = answers.pop() {
            members.push(member);
            if is_quorum(&members) {
                return Some(now.saturating_duration_since(at));
            }
        }
        None
    }
}

/// Whether a leader sends after a silence of this length.
fn speaks(silence: Duration, election_timeout: Duration) -> bool {
    (silence.as_millis() / election_timeout.as_millis().max(1)).is_multiple_of(SPEAKS_ONE_IN)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::Membership;

    use super::*;

    const S: Duration = Duration::from_secs(1);

    openraft::declare_raft_types!(Types: NodeId = RaftId, Node = (), AsyncRuntime = crate::Runtime);

    fn voters(ids: &[u64]) -> BTreeSet<RaftId> {
        ids.iter().map(|id| RaftId::from(*id)).collect()
    }

    #[test]
    fn a_majority_is_heard_for_as_long_as_enough_answer() {
        let (start, mut heard) = (Instant::now(), Heard::default());
        let me = RaftId::from(1);
        let silence = |heard: &Heard, sets: &[BTreeSet<RaftId>]| {
            let membership = StoredMembershipOf::<Types>::new(None, Membership::new_with_defaults(sets.to_vec(), []));
            heard.silence(me, |members| is_quorum::<Types>(&membership, members), start + 10 * S)
        };
        assert_eq!(silence(&heard, &[voters(&[1])]), Some(Duration::ZERO), "alone, it is the majority");
        let five = [voters(&[1, 2, 3, 4, 5])];
        heard.note(RaftId::from(2), start + 9 * S);
        assert_eq!(silence(&heard, &five), None);
        heard.note(RaftId::from(3), start + 2 * S);
        heard.note(RaftId::from(4), start + S);
        assert_eq!(silence(&heard, &five), Some(8 * S));
        // While the voters change, both sets count. The leader need not be one of them.
        assert_eq!(silence(&heard, &[voters(&[1, 2, 3]), voters(&[2, 3, 4])]), Some(8 * S));
        assert_eq!(silence(&heard, &[voters(&[1, 2, 3]), voters(&[4])]), Some(9 * S));
    }

    #[test]
    fn a_leader_that_hears_nobody_falls_silent_and_asks_again_at_times() {
        let speaks = |timeouts| speaks(timeouts * S, S);
        assert_eq!([0, 1, 2, 3, 4, 5].map(speaks), [true, false, false, false, true, false]);
    }
}
