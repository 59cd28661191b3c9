//! A *surge*: members join faster than it pays to tell of each one, as when a whole cluster starts at once.
//!
//! Gossip sends each join a dozen times from every member, and a comparison of views sends it about once. So in a surge,
//! joins spread by comparisons. A node runs one at a time and rests for longer than it took: a busy cluster gets fewer.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_types::{Claim, Incarnation, Instant, NodeId};

/// A surge begins with more than so many joins in this time.
const BURST: usize = 16;
const BURST_WITHIN: Duration = Duration::from_secs(3);

/// A seed gossips no join of a surge but the first few. A newcomer that has heard of this many may be missing the rest.
const NEAR_BURST: usize = BURST * 3 / 4;

/// After this long without a join, the next one is gossiped again.
const JOIN_GAP_MAX: Duration = Duration::from_secs(2);

/// A surge outlasts its last join, because comparisons and handshakes are still to come: so long for each member.
const TAIL_A_MEMBER: Duration = Duration::from_millis(60);
const TAIL_MAX: Duration = Duration::from_secs(8);

/// Each new link prolongs it by this much, up to so long after the last join.
const TAIL_A_LINK: Duration = Duration::from_secs(3);
const LINKING_MAX: Duration = Duration::from_secs(15);

/// The rest after a request grows with the cluster, as the request does, and with the time that the answer took.
const REST_A_MEMBER: Duration = Duration::from_millis(2);
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(1);

/// The view has stopped growing when so many comparisons in a row have each added less than this fraction.
const STEADY_COMPARISONS: u8 = 2;
const GROWTH_DIVISOR: usize = 32;

/// For how long after its join a node may ask its seed for the list again, and up to how many members. A seed with more
/// newcomers has no time for that.
const RELIST_WITHIN: Duration = Duration::from_secs(15);
const RELIST_MEMBERS_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Surge {
    /// The latest joins that were gossiped: at most [`BURST`].
    gossiped: VecDeque<(Instant, NodeId, Incarnation)>,
    /// The latest one that was not.
    last_join: Instant,
    until: Instant,
    /// The member that first let this node in, and when.
    seed: Option<(NodeId, Instant)>,
    has_asked_seed: bool,
    comparing_since: Option<Instant>,
    rests_until: Instant,
    /// The size of the view after the last comparison, and how many in a row have hardly added to it.
    compared_members: usize,
    steady: u8,
}

impl Surge {
    pub(crate) fn is_on(&self, now: Instant) -> bool {
        now < self.until
    }

    /// Whether the seed may be in a surge, whether or not this node is.
    fn may_be_on(&self, now: Instant) -> bool {
        self.is_on(now) || self.gossiped.iter().filter(|(at, ..)| now < *at + BURST_WITHIN).count() >= NEAR_BURST
    }

    /// Whether many more members are probably still to come.
    pub(crate) fn is_growing(&self, now: Instant) -> bool {
        self.is_on(now) && self.steady < STEADY_COMPARISONS
    }

    /// A new member has joined so many others. Returns whether that is worth gossiping.
    pub(crate) fn note_join(&mut self, now: Instant, claim: &Claim, members: usize) -> bool {
        self.gossiped.retain(|(at, ..)| now < *at + BURST_WITHIN);
        let goes_on = self.is_on(now) && now < self.last_join + JOIN_GAP_MAX;
        if !goes_on && self.gossiped.len() < BURST {
            self.gossiped.push_back((now, claim.node.clone(), claim.incarnation));
            return true;
        }
        self.last_join = now;
        self.until = self.until.max(now + (TAIL_A_MEMBER * members as u32).min(TAIL_MAX));
        false
    }

    /// The joins with which the surge began. Their gossip can stop too.
    pub(crate) fn take_gossiped(&mut self) -> Vec<(NodeId, Incarnation)> {
        std::mem::take(&mut self.gossiped).into_iter().map(|(_, node, incarnation)| (node, incarnation)).collect()
    }

    pub(crate) fn note_link(&mut self, now: Instant) {
        if self.is_on(now) && now < self.last_join + LINKING_MAX {
            self.until = self.until.max(now + TAIL_A_LINK);
        }
    }

    pub(crate) fn note_seed(&mut self, now: Instant, seed: &NodeId, members: usize) {
        self.seed.get_or_insert_with(|| (seed.clone(), now));
        self.compared_members = members;
    }

    /// The seed, if it may have let many others in as well.
    pub(crate) fn busy_seed(&self) -> Option<&NodeId> {
        self.seed.as_ref().map(|(seed, _)| seed).filter(|_| self.until > Instant::ORIGIN)
    }

    /// The seed, while it may be asked for its list again.
    pub(crate) fn listing_seed(&self, now: Instant, members: usize) -> Option<&NodeId> {
        let (seed, joined_at) = self.seed.as_ref()?;
        (self.may_be_on(now) && now < *joined_at + RELIST_WITHIN && members <= RELIST_MEMBERS_MAX).then_some(seed)
    }

    /// True every other time: the seed is not always the member that knows most.
    pub(crate) const fn take_seeds_turn(&mut self) -> bool {
        self.has_asked_seed = !self.has_asked_seed;
        self.has_asked_seed
    }

    /// The seed has listed all that this node has heard of, so it stays the one to ask.
    pub(crate) const fn note_complete_list(&mut self) {
        self.has_asked_seed = false;
    }

    /// How long to rest after a request about so many members, which was sent `since`. Not at all without a surge.
    pub(crate) fn rest(&self, now: Instant, since: Instant, members: usize) -> Duration {
        let rest = (REST_A_MEMBER * members as u32).max(now.since(since) * REST_FACTOR);
        if self.is_on(now) { rest.min(REST_MAX) } else { Duration::ZERO }
    }

    /// Whether a comparison may begin. If so, it counts as begun.
    pub(crate) fn begin_comparison(&mut self, now: Instant) -> bool {
        let may = self.comparing_since.is_none() && now >= self.rests_until;
        if may {
            self.comparing_since = Some(now);
        }
        may
    }

    /// No comparison is in flight.
    pub(crate) fn end_comparison(&mut self, now: Instant, members: usize) {
        if let Some(since) = self.comparing_since.take() {
            self.rests_until = now + self.rest(now, since, members);
            let before = std::mem::replace(&mut self.compared_members, members);
            self.steady = if members > before + before / GROWTH_DIVISOR { 0 } else { self.steady.saturating_add(1) };
        }
    }
}
