//! Remembers where the ids of recently set or cancelled timers begin, so that the store need not pass their deleted rows.
//!
//! A named timer's id is its name, the owner's fencing token and the number of the turn that set it. So all of its
//! earlier settings have the same prefix, and PostgreSQL keeps them in its index while a long transaction is open.
//!
//! A commit that withdraws a timer leaves only settings from its own turns or later ones. The shard's next commit applies
//! only after that one, so it may begin its search there. A timer that is not known here is searched from its start.

use bytes::Bytes;
use hashlink::LruCache;

use crate::encoding::message_id;
use crate::store::Commit;

/// This many timers take about 8 MiB. Even at 10,000 renewals a second, a timer is forgotten only after six seconds, so
/// one that is searched from its start has gathered few rows.
const TIMERS_MAX: usize = 65_536;

pub(super) struct TimerBounds(LruCache<Bytes, Bound>);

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
            let former = self.0.insert(name.clone(), Bound { token, turns_after: commit.expected });
            if let Some(Bound { turns_after, .. }) = former.filter(|former| former.token == token) {
                commit.cancelled_from.insert(name.clone(), message_id::named(name, token, turns_after));
            }
        }
    }
}
