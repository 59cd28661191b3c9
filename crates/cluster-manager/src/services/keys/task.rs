//! The task that drives the core of member keys. It starts when this node or a neighbour first uses keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_gossip::MemberTable;
use cluster_gossip::internal::keys::{Outgoing, Replica};
use cluster_pool::ConnectionPool;
use cluster_pool::link::Link;
use cluster_pool::pool::InboundRequest;
use cluster_pool::transport::LinkClass;
use cluster_types::{Delivery, Event, EventKind, Instant, Life, NodeId, Subscription};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::KEYS_AWAITED;
use super::shared::{KeyStatus, Shared};
use super::space::KeySpace;

/// Enough for a full message at 100 kbit/s. A link that ends fails its message at once.
const SEND_TIMEOUT: Duration = Duration::from_secs(40);

/// The longest answer that is read. It is empty, but a later version may add to it.
const ANSWER_LEN_MAX: usize = 1_024;

/// Starts the task, or makes it take a turn.
pub(super) fn wake(shared: &Arc<Shared>) {
    if !shared.is_running.swap(true, Ordering::AcqRel) {
        let events = shared.context.registry.subscribe();
        let task = Task {
            shared: Arc::clone(shared),
            events,
            sending: FuturesUnordered::new(),
            has_heard: false,
            has_warned: false,
        };
        shared.context.spawner.spawn(Box::pin(task.run()));
    }
    shared.wake.notify_one();
}

/// A message's neighbour and number, and whether it was answered.
type Sent = (NodeId, u64, bool);

enum Input {
    Sent(Sent),
    Membership(Delivery<MemberTable, Event>),
    /// A write, a request, or a deadline.
    Woken,
}

struct Task {
    shared: Arc<Shared>,
    events: Subscription<MemberTable, Event>,
    /// At most one for each neighbour.
    sending: FuturesUnordered<BoxFuture<'static, Sent>>,
    /// Whether this node has ever caught up with a neighbour.
    has_heard: bool,
    /// Whether the log says that watches wait for the end of this isolation.
    has_warned: bool,
}

/// If the task's runtime ends before the node, the next use starts it again on the node's own.
impl Drop for Task {
    fn drop(&mut self) {
        let (mut replica, now) = (self.shared.replica.lock(), self.shared.context.clock.now());
        Vec::from_iter(replica.neighbours().cloned()).iter().for_each(|peer| replica.handle_link_down(now, peer));
        self.shared.is_running.store(false, Ordering::Release);
    }
}

impl Task {
    async fn run(mut self) {
        let mut input = Input::Woken;
        while let Some(deadline) = self.turn(input) {
            // A flood of messages must not keep the runtime's other tasks waiting.
            tokio::task::coop::consume_budget().await;
            input = tokio::select! {
                biased;
                Some(sent) = self.sending.next() => Input::Sent(sent),
                delivery = self.events.recv() => match delivery {
                    Some(delivery) => Input::Membership(delivery),
                    None => return,
                },
                () = self.shared.wake.notified() => Input::Woken,
                () = tokio::time::sleep_until(self.shared.context.clock.at(deadline)) => Input::Woken,
            };
        }
    }

    /// Handles an input and all else that is waiting. Returns the next deadline, or `None` if the node has stopped.
    fn turn(&mut self, input: Input) -> Option<Instant> {
        let shared = Arc::clone(&self.shared);
        let (pool, now) = (shared.context.pool.upgrade()?, shared.context.clock.now());
        let mut replica = shared.replica.lock();
        // Before the events: a watch that begins after a join must wait for the members that the join has brought.
        let is_joining = shared.context.first_join.is_pending();
        // Locks and shards rest on their voters, not on a complete list.
        let is_isolated = shared.context.space.is_application() && shared.context.first_join.contact_epoch().is_none();
        let (watches, waiting, size_max) = {
            let state = shared.state.lock();
            (state.watches, state.waiting, state.size_max)
        };
        if is_isolated && waiting > 0 && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!("{KEYS_AWAITED}");
        }
        self.has_warned &= is_isolated;
        replica.set_size_max(now, size_max);
        self.follow(&mut replica, &pool, now, input);
        shared
            .take_requests()
            .into_iter()
            .for_each(|request| handle_request(&mut replica, shared.context.space, &pool, now, request));
        let write_deadline = self.publish(&mut replica, now)?;
        replica.handle_timeout(now);
        while let Some(message) = replica.poll_message() {
            self.sending.push(Box::pin(send(
                shared.context.space,
                pool.current(LinkClass::Control, &message.to),
                message,
            )));
        }
        let may_catch_up = !is_joining && !is_isolated && !self.awaits_link(&replica);
        self.show(&mut replica, if may_catch_up { watches } else { 0 });
        Some(replica.next_deadline().map_or(write_deadline, |deadline| deadline.min(write_deadline)))
    }

    /// Whether the node knows of members, but has lost its links before it heard of their keys.
    fn awaits_link(&mut self, replica: &Replica) -> bool {
        if replica.neighbours().next().is_some() {
            self.has_heard = self.has_heard || replica.is_caught_up();
            return false;
        }
        !self.has_heard && replica.members().next().is_some()
    }

    /// Tells the replica about members and links.
    fn follow(&mut self, replica: &mut Replica, pool: &ConnectionPool, now: Instant, input: Input) {
        let mut links_changed = false;
        match input {
            Input::Sent((peer, number, is_answered)) => {
                replica.handle_sent(now, &peer, number, is_answered);
                links_changed = !is_answered;
            }
            Input::Membership(delivery) => links_changed = self.handle_membership(replica, now, &delivery),
            Input::Woken => {}
        }
        while let Ok(delivery) = self.events.try_recv() {
            links_changed |= self.handle_membership(replica, now, &delivery);
        }
        if links_changed {
            let links = pool.links(LinkClass::Control);
            let gone = replica.neighbours().filter(|peer| links.iter().all(|link| link.node() != *peer));
            Vec::from_iter(gone.cloned()).iter().for_each(|peer| replica.handle_link_down(now, peer));
            links.iter().for_each(|link| replica.handle_link_up(now, link.node(), link.life()));
        }
    }

    /// Returns whether links may have changed.
    fn handle_membership(&self, replica: &mut Replica, now: Instant, delivery: &Delivery<MemberTable, Event>) -> bool {
        match delivery {
            Delivery::Snapshot { state, .. } => {
                let all = Vec::from_iter(replica.members().chain(state.iter().map(|member| member.node())).cloned());
                all.iter().for_each(|node| replica.handle_member(now, node, life_of(state, node)));
                true
            }
            Delivery::Event { event, .. } => {
                if let Some(node) = event.kind.node() {
                    replica.handle_member(now, node, life_of(&self.shared.context.registry.snapshot(), node));
                }
                matches!(event.kind, EventKind::LinkUp { .. } | EventKind::LinkDown { .. })
            }
            // A snapshot follows.
            Delivery::Lagged { .. } => false,
        }
    }

    /// Ends times to live, and publishes the own keys if that is due. Returns the writer's next deadline.
    fn publish(&self, replica: &mut Replica, now: Instant) -> Option<Instant> {
        let due = self.shared.write(|writer, now| {
            writer.handle_timeout(now);
            Ok(writer.poll_publish(now))
        });
        if due.ok()?.is_some_and(|keys| !replica.publish(now, &keys)) {
            tracing::debug!("this node's keys cannot be signed; trying again");
            self.shared.state.lock().writer.renew();
        }
        Some(self.shared.state.lock().writer.next_deadline().unwrap_or(Instant::END))
    }

    /// Shows what has arrived to readers. `watches` had begun before this turn, and may catch up.
    fn show(&self, replica: &mut Replica, watches: u64) {
        let updates = Vec::from_iter(std::iter::from_fn(|| replica.poll_update()));
        let lacking = replica.lacking().iter().map(|(node, lack)| (node.clone(), *lack)).collect();
        let catches_up = self.shared.state.lock().caught_up < watches && replica.is_caught_up();
        let confirmed = replica.confirmed();
        let mut state = self.shared.state.lock();
        if state.is_stopped {
            return;
        }
        state.status = KeyStatus { size: replica.size(), lacking, refused: replica.refused() };
        if catches_up {
            state.watchers.wake_after(state.caught_up);
            state.caught_up = watches;
        }
        updates.into_iter().for_each(|(node, keys)| state.put(&node, keys));
        let is_confirmation = std::mem::replace(&mut state.confirmed, confirmed) < confirmed;
        drop(state);
        if is_confirmation {
            self.shared.confirmation.notify_one();
        }
    }
}

fn life_of(members: &MemberTable, node: &NodeId) -> Option<Life> {
    members.member(node.as_str()).filter(|member| member.state().is_live()).map(|member| member.claim.life)
}

fn handle_request(
    replica: &mut Replica,
    space: KeySpace,
    pool: &ConnectionPool,
    now: Instant,
    request: InboundRequest,
) {
    let (peer, life) = (request.link.node(), request.link.life());
    if !pool.current(LinkClass::Control, peer).is_some_and(|link| link.life() == life) {
        return;
    }
    replica.handle_link_up(now, peer, life);
    match replica.handle_message(now, peer, &request.frame.body) {
        Ok(()) => request.answer(space.kind, Vec::new()),
        Err(error) => {
            tracing::debug!(%peer, %error, "a message about keys cannot be read")
        }
    }
}

async fn send(space: KeySpace, link: Option<Link>, Outgoing { to, number, bytes, .. }: Outgoing) -> Sent {
    let Some(link) = link else { return (to, number, false) };
    let answer = link.request(space.kind, &bytes, ANSWER_LEN_MAX, SEND_TIMEOUT).await;
    (to, number, answer.is_ok_and(|frame| frame.kind == space.kind))
}
