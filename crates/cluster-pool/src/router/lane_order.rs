//! Keeps a sender's messages in order across reconnects, and keeps their delivery logs beyond the life of a link.
//!
//! A sender that reconnects opens a new lane while the handler of the old lane's last message may still be running. So
//! there is a lock for each sender and priority, which one link holds at a time. The new lane waits for it, and
//! messages are handled in the order in which they were sent. Lanes of the same link share the lock, and do not wait
//! for each other.
//!
//! `message_lane` and `keyed_lane` call [`LaneOrder::take`] before they read, and keep the guard while they do. The
//! keyed lane has a lock of its own, like a fourth priority.
//!
//! Removing an entry loses its logs, so a message that is repeated afterwards would be handled twice. An entry is
//! therefore removed only if no lane uses it, and its sender has restarted, has been reaped, or has long been silent.
//! `cluster-manager` reports what membership knows through `Router::forget` and `Router::drop_replies`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_types::{Life, NodeId};
use dashmap::DashMap;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::Instant;

use crate::handler::delivery_log::DeliveryLog;
use crate::link::{Link, LinkId};
use crate::message::KEYED_LANE;

/// A sender's identity in its certificate, its life and the index of a lane: that of a priority, or `KEYED_LANE`. Of
/// two lives, the greater is the newer.
type Sender = (String, Life, usize);

type Guard = Arc<OwnedMutexGuard<()>>;

/// A lane's share in the lock of its link, with the log of the lane's messages.
#[derive(Debug)]
pub(super) struct LaneGuard<'a> {
    pub(super) deliveries: Arc<DeliveryLog>,
    _guard: Guard,
    lane_order: &'a LaneOrder,
    sender: Sender,
}

impl Drop for LaneGuard<'_> {
    fn drop(&mut self) {
        // Frees the unreported replies, if `drop_replies` has found their requester gone.
        self.deliveries.end_lanes();
        if let Some(mut entry) = self.lane_order.0.get_mut(&self.sender) {
            entry.used_at = Instant::now();
        }
    }
}

/// A sender may have several peers for this node, and each numbers its own messages. This many unused series are
/// remembered. Beyond that, the oldest loses its log, even though its entry stays.
const SERIES_MAX: usize = 16;

/// The lock and the logs for one [`Sender`].
#[derive(Debug)]
struct Entry {
    lock: Arc<Mutex<()>>,
    /// The link that has the lock, while one of its lanes holds it.
    held: Option<(LinkId, Weak<OwnedMutexGuard<()>>)>,
    /// Notified when a link gets the lock: it may be the waiting lane's own link.
    taken: Arc<Notify>,
    /// By series, the most recently begun last.
    deliveries: Vec<(u64, Arc<DeliveryLog>)>,
    used_at: Instant,
    /// The sender's name, unless it is a client.
    member: Option<NodeId>,
    /// Once the member is reaped: for how long after its last use the entry stays.
    kept_for: Option<Duration>,
}

impl Default for Entry {
    fn default() -> Self {
        let (lock, taken) = (Arc::default(), Arc::default());
        Self { lock, held: None, taken, deliveries: Vec::new(), used_at: Instant::now(), member: None, kept_for: None }
    }
}

impl Entry {
    /// A share in the lock, if this link holds it.
    fn of(&self, link: LinkId) -> Option<Guard> {
        self.held.as_ref().filter(|(holder, _)| *holder == link).and_then(|(_, held)| held.upgrade())
    }

    /// Whether a lane holds the lock or waits for it.
    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.lock) > 1
    }

    /// The log of a series, which becomes the most recently used.
    fn deliveries(&mut self, series: u64) -> Arc<DeliveryLog> {
        let known = self.deliveries.iter().position(|(known, _)| *known == series).map(|at| self.deliveries.remove(at));
        let (_, deliveries) = known.unwrap_or_default();
        self.deliveries.push((series, Arc::clone(&deliveries)));
        let unused = |(_, deliveries): &(u64, Arc<DeliveryLog>)| Arc::strong_count(deliveries) == 1;
        if self.deliveries.iter().filter(|known| unused(known)).count() > SERIES_MAX
            && let Some(oldest) = self.deliveries.iter().position(unused)
        {
            self.deliveries.remove(oldest);
        }
        deliveries
    }
}

/// The entries of all senders of one router. A reference into the map locks a part of it, so none may be held across an
/// await or another access to the map.
#[derive(Debug, Default)]
pub(super) struct LaneOrder(DashMap<Sender, Entry>);

/// With more entries than this, those of senders that have gone are removed.
const SENDERS_MAX: usize = 1_024;

/// How long an entry must be unused before it is removed for lack of room. Senders repeat messages only for as long as
/// their queues keep them, which is a minute by default.
const ENTRY_TTL: Duration = Duration::from_secs(3_600);

impl LaneOrder {
    /// Waits until the lane's link has the lock, which it keeps until the last of its lanes is dropped.
    pub(super) async fn take(&self, link: &Link, lane: usize, series: u64) -> LaneGuard<'_> {
        let sender = (link.remote_identity().uri(), link.life(), lane);
        if !self.0.contains_key(&sender) {
            self.make_room(&sender);
        }
        let guard = loop {
            let (lock, taken) = {
                let entry = self.0.entry(sender.clone()).or_default();
                (Arc::clone(&entry.lock), Arc::clone(&entry.taken))
            };
            // Registered before the check, so that the wake-up is not missed if another lane of this link gets the
            // lock.
            let mut taken = std::pin::pin!(taken.notified());
            taken.as_mut().enable();
            if let Some(guard) = self.0.get(&sender).and_then(|entry| entry.of(link.id())) {
                break guard;
            }
            cluster_sites::sometimes!(crate::sites::LANE_WAITS_ITS_TURN, lock.try_lock().is_err());
            tokio::select! {
                biased;
                guard = lock.lock_owned() => {
                    let guard = Arc::new(guard);
                    let mut entry = self.0.entry(sender.clone()).or_default();
                    entry.held = Some((link.id(), Arc::downgrade(&guard)));
                    entry.taken.notify_waiters();
                    break guard;
                }
                () = taken => {}
            }
        };
        let mut entry = self.0.entry(sender.clone()).or_default();
        entry.member = (!link.remote().client).then(|| link.node().clone());
        // A reaped member that opens a lane is no longer due for removal.
        entry.kept_for = None;
        LaneGuard { deliveries: entry.deliveries(series), _guard: guard, lane_order: self, sender }
    }

    /// Frees the replies that are kept for processes which have ended, and will open no further lane. Only the keyed
    /// lane carries replies.
    pub(super) fn drop_replies(&self, has_ended: impl Fn(&NodeId, Life) -> bool) {
        for entry in &self.0 {
            let (_, life, lane) = *entry.key();
            if lane == KEYED_LANE && entry.member.as_ref().is_some_and(|member| has_ended(member, life)) {
                for (_, deliveries) in &entry.deliveries {
                    // If a lane is still running, its guard calls `end_lanes` instead.
                    deliveries.abandon();
                    if !entry.is_busy() {
                        deliveries.end_lanes();
                    }
                }
            }
        }
    }

    /// Removes the entries of reaped members. Those whose messages might still be repeated go with a later call.
    pub(super) fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool, repeats_for: Duration) {
        self.0.retain(|_, entry| {
            if entry.member.as_ref().is_some_and(&is_reaped) {
                entry.kept_for.get_or_insert(repeats_for);
            }
            entry.is_busy() || entry.kept_for.is_none_or(|kept_for| entry.used_at.elapsed() < kept_for)
        });
    }

    /// Removes entries for a sender's earlier lives, which send nothing more, and, if there are many entries, those
    /// unused for long.
    fn make_room(&self, (name, life, lane): &Sender) {
        let many = self.0.len() > SENDERS_MAX;
        self.0.retain(|(of, lived, of_lane), entry| {
            let is_former = of == name && of_lane == lane && lived < life;
            entry.is_busy() || !(is_former || many && entry.used_at.elapsed() >= ENTRY_TTL)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Priority;

    #[test]
    fn series_in_use_are_kept_and_of_the_others_the_latest() {
        let mut entry = Entry::default();
        let in_use = entry.deliveries(0);
        (1..=40).for_each(|series| drop(entry.deliveries(series)));
        // The last one was still in use when the others were counted.
        assert!(
            entry.deliveries.iter().map(|(series, _)| *series).eq([0].into_iter().chain(40 - SERIES_MAX as u64..=40))
        );
        assert!(Arc::ptr_eq(&in_use, &entry.deliveries(0)));
    }

    fn sender(name: &str, life: u64, priority: Priority) -> Sender {
        (name.to_owned(), Life::new(life, 0), priority.index())
    }

    #[test]
    fn a_new_life_removes_only_the_idle_former_lives_of_its_sender() {
        use Priority::{High, Low};
        let known = [("a", 1, Low), ("a", 2, Low), ("a", 3, Low), ("a", 4, Low), ("a", 1, High), ("b", 1, Low)];
        let known = known.map(|(name, life, priority)| sender(name, life, priority));
        let queues = LaneOrder(known.iter().map(|sender| (sender.clone(), Entry::default())).collect());
        let _busy = Arc::clone(&queues.0.get(&known[1]).unwrap().lock);
        queues.make_room(&known[2]);
        assert_eq!(known.map(|sender| queues.0.contains_key(&sender)), [false, true, true, true, true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reaped_member_is_forgotten_once_it_can_repeat_nothing() {
        let minute = Duration::from_secs(60);
        let entry =
            |name: &str| (sender(name, 1, Priority::Low), Entry { member: name.parse().ok(), ..Entry::default() });
        let queues = LaneOrder(["a", "b", "c"].into_iter().map(entry).collect());
        queues.forget(|node| node.as_str() == "a", minute);
        assert_eq!(queues.0.len(), 3);
        tokio::time::advance(minute).await;
        queues.forget(|node| node.as_str() == "b", minute);
        assert_eq!(Vec::from_iter(queues.0.iter().map(|entry| entry.key().0.clone())), ["c"]);
    }

    /// If a sender were forgotten early, a message that it repeats would be handled twice.
    #[tokio::test(start_paused = true)]
    async fn senders_are_forgotten_only_if_they_are_many_and_long_silent() {
        let nth = |n: usize| sender(&n.to_string(), 1, Priority::Low);
        let queues = LaneOrder((0..SENDERS_MAX).map(|n| (nth(n), Entry::default())).collect());
        tokio::time::advance(ENTRY_TTL).await;
        queues.make_room(&nth(SENDERS_MAX));
        assert_eq!(queues.0.len(), SENDERS_MAX);
        queues.0.insert(nth(SENDERS_MAX), Entry::default());
        let guard = Arc::new(Arc::<Mutex<()>>::default().lock_owned().await);
        drop(LaneGuard { deliveries: Arc::default(), _guard: guard, lane_order: &queues, sender: nth(0) });
        queues.make_room(&nth(SENDERS_MAX + 1));
        assert_eq!(queues.0.len(), 2, "the new one, and the one whose lane has just ended");
    }
}
