//! Remembers where the ids of recently set or cancelled timers begin, so that the store need not pass their deleted rows.
//!
//! A named timer's id is its name, the owner's fencing token and the number of the turn that set it. So all of its
//! earlier settings have the same prefix, and PostgreSQL keeps them in its index while a long transaction is open.
//!
//! A commit that withdraws a timer leaves only settings from its own turns or later ones. The shard's next commit applies
//! only after that one, so it may begin its search there. A timer that is not known here is searched from its start.
//!
//! If more timers are renewed in turn than fit, each would evict one that is about to be renewed, and none would ever be
//! found. So a full cache admits only some new timers, and keeps most that it has.

use hashlink::LruCache;

use crate::encoding::message_id::{self, NAME_LEN};
use crate::store::Commit;

/// This many timers take about 10 MiB. Behind a long transaction, each further one passes all its deleted settings.
const TIMERS_MAX: usize = 131_072;

/// A full cache admits one of this many unknown timers. So one that is renewed often gets in after about as many renewals.
const ADMISSION_ODDS: u8 = 16;

pub(super) struct TimerBounds(LruCache<[u8; NAME_LEN], Bound>);

/// The commit that has last withdrawn a timer.
struct Bound {
    /// A bound counts only in the term that made it, since that term's last commits may be lost.
    token: u64,
    /// The commit's turns have higher numbers than this.
    turns_after: u64,
}

impl Default for TimerBounds {
    fn default() -> Self {
        Self(LruCache::new(TIMERS_MAX))
    }
}

impl TimerBounds {
    /// Gives a commit the known bounds of its timers, and records their new ones. It must see a shard's commits in order.
    pub(super) fn apply(&mut self, commit: &mut Commit) {
        let token = commit.head.token;
        for (_, name) in &commit.cancelled {
            let key: [u8; NAME_LEN] = name[..].try_into().expect("an owner cancels only named timers");
            let has_room = self.0.len() < self.0.capacity() || self.0.contains_key(&key);
            if !has_room && !is_admitted(&key, commit.expected) {
                continue;
            }
            let former = self.0.insert(key, Bound { token, turns_after: commit.expected });
            if let Some(Bound { turns_after, .. }) = former.filter(|former| former.token == token) {
                commit.cancelled_from.insert(name.clone(), message_id::named(name, token, turns_after));
            }
        }
    }
}

/// A hash draws the lot, since a counter could skip the same timer in each round of a regular load.
fn is_admitted(name: &[u8], sequence: u64) -> bool {
    let lot = blake3::Hasher::new().update(name).update(&sequence.to_be_bytes()).finalize();
    lot.as_bytes()[0].is_multiple_of(ADMISSION_ODDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An owner with room for 1,000 timers, and the sequence number of its shard.
    struct Owner(TimerBounds, u64);

    impl Owner {
        fn new() -> Self {
            Self(TimerBounds(LruCache::new(1_000)), 0)
        }

        /// Returns whether the commit has a bound.
        fn renew(&mut self, key: u32) -> bool {
            let key = key.to_string();
            let name = message_id::timer_name(&key, "idle");
            let mut commit = Commit { expected: self.1, cancelled: [(key, name)].into(), ..Commit::default() };
            self.1 += 1;
            self.0.apply(&mut commit);
            !commit.cancelled_from.is_empty()
        }
    }

    #[test]
    fn of_more_timers_than_fit_about_as_many_as_fit_keep_their_bounds() {
        for (timers, bounded_min) in [(1_000, 1_000), (1_001, 990), (1_500, 900), (3_000, 800)] {
            let mut owner = Owner::new();
            let mut round = || (0..timers).filter(|key| owner.renew(*key)).count();
            assert_eq!(round(), 0);
            for _ in 0..4 {
                let bounded = round();
                assert!(bounded >= bounded_min, "{bounded} of {timers}");
            }
        }
    }

    #[test]
    fn a_timer_that_is_renewed_often_gets_a_bound_among_timers_that_are_set_once() {
        let mut owner = Owner::new();
        assert!(!(1..=1_000).any(|key| owner.renew(key)));
        let bounded = (1_001..3_001).filter(|key| !owner.renew(*key) && owner.renew(0)).count();
        assert!(bounded >= 1_900, "{bounded}");
    }
}
