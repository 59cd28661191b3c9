//! Loopback: what a node sends to itself is handled by the same handlers, with the same order and backpressure, but
//! without a link. [`Own`] is the sending side, and the future that [`Own::new`] returns is the receiving side. It
//! shares no queue and no driver with `Peer`.
//!
//! A request without a key calls its handler directly, and a stream is an in-memory pipe. Messages and requests with
//! keys are *items*, and take these steps:
//!
//! 1. The sender waits for the earlier senders of its flow. It then takes permits for the item's bytes, from its key and
//!    from its lane ([`Own::room`]).
//! 2. It takes a position in the item's flow, and puts the item into a channel. There must be no await between the two,
//!    or a sender that is not polled would hold up its flow.
//! 3. `Queued::handle` waits until that position is the first. A message without a key also takes the handler lock.
//! 4. It runs the handler and reports the result. Dropping the item releases its position and its permits.
//!
//! # Deadlocks
//!
//! A handler of an item may itself send to this node, and then the queue is waiting for the sender. Two rules deal with
//! that:
//!
//! - Such a handler never waits for permits. If there are none, it uses the reserve, or its item is rejected.
//! - The holder of the [`HandlerLock`] lends it to a message whose ticket it awaits.
//!
//! Nothing detects a handler that awaits an item of its own flow. That item cannot begin before the handler returns, so
//! the wait lasts until the item expires, or for ever if it has no time to live.

mod receiver;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::CloseCode;
use cluster_transport::internal::pipe;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::requests::exchange::{refused, unserved};
use super::{PeerError, RejectReason, Rejected, Reply};
use crate::flow::finisher::Finisher;
use crate::flow::handler_lock::{HandlerLock, Loan};
use crate::flow::key_order::{
    BACKLOG_BYTES_MAX, IDLE_KEYS_BYTES_MAX, KEY_BYTES_MAX, KEYS_BYTES_MAX, KeyOrder, Position,
};
use crate::flow::limiter::{Limiter, Permit};
use crate::flow::read_budget::ITEM_OVERHEAD;
use crate::flow::stalls::REPORT_AFTER;
use crate::flow::start_limit::StartLimit;
use crate::handler::context::{self, Context};
use crate::handler::placement::RUNTIME_ENDED;
use crate::link::LinkStream;
use crate::message::{Channel, Headers, KEYED_LANE, LANES, Message, OrderKey, Received, Request, Ticket};
use crate::router::{Answer, Intake, Router};
use crate::sync::any_executor::anywhere;
use crate::sync::deadline::after;
use receiver::{Abandoned, Held, Item, Queued, Receiver, finish_abandoned, serve_messages, serve_streams};

/// Bytes that may wait in each lane; after that their senders do. Handlers have a reserve of as much, and do not wait.
const QUEUE_BYTES_MAX: usize = KEYS_BYTES_MAX;

/// The most streams that may wait for their handlers; after that their callers do.
const WAITING_STREAMS_MAX: usize = 100;

/// The most streams open at once, as on a link to another node by default.
const STREAMS_MAX: usize = 10_000;

const TOO_MANY_ABANDONED: &str =
    "too many of its own requests still run after their callers have gone (`ReadLimits::short_bytes_max`)";

/// A node's access to itself, by its own name: the handlers of its router. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Own {
    router: Router,
    node: Arc<NodeId>,
    life: Life,
    messages: mpsc::Sender<Queued>,
    /// Limits the queued bytes of each lane.
    lane_limits: [Arc<Limiter>; LANES],
    /// The part of the keyed lane's bytes that only keys with nothing outstanding may take.
    idle_keys_limit: Arc<Limiter>,
    /// The senders whose items are not queued yet.
    senders: KeyOrder<Flow>,
    /// For handlers of this queue, which cannot wait for room in it.
    reserve: Arc<Limiter>,
    /// Limits the queued bytes of each key, so that one key cannot fill the keyed lane.
    key_limits: Arc<Mutex<KeyLimits>>,
    /// The order of the items within each flow.
    flow_order: KeyOrder<Flow>,
    /// Runs the messages without a key one at a time.
    handler_lock: Arc<HandlerLock>,
    /// All items that are not handled yet, in one queue. `flushed` joins its end, and so waits for those before it.
    unhandled: KeyOrder<()>,
    streams: mpsc::Sender<Opened>,
    /// Counts the streams whose handlers have not returned, for `flushed`.
    open_streams: TaskTracker,
    /// Cancelled when open streams are to end soon.
    winding_down: CancellationToken,
    finisher: Finisher,
}

/// What is handled in order: the items of one lane, and of one key if they have any.
type Flow = (usize, Option<OrderKey>);

/// A stream on its way to its handler.
type Opened = (Context, LinkStream, TaskTrackerToken);

/// The limiters of the keys that have messages.
#[derive(Debug, Default)]
struct KeyLimits {
    limiters: BTreeMap<OrderKey, Weak<Limiter>>,
    /// The size at which dead entries are removed. A limiter lives only while a permit or a waiter refers to it.
    prune_at: usize,
}

impl KeyLimits {
    fn of(&mut self, key: OrderKey) -> Arc<Limiter> {
        if self.limiters.len() >= self.prune_at {
            self.limiters.retain(|_, limiter| limiter.strong_count() > 0);
            self.prune_at = 2 * self.limiters.len() + 64;
        }
        let known = self.limiters.entry(key).or_default();
        let limiter = known.upgrade().unwrap_or_else(|| Limiter::new(KEY_BYTES_MAX));
        *known = Arc::downgrade(&limiter);
        limiter
    }
}

/// Room for an item in the queue.
struct Room {
    permits: Vec<Permit>,
    /// Holds back the later senders of its flow.
    _turn: Option<Position<Flow>>,
}

impl Own {
    /// Creates it for a node and its router. The returned future handles messages, requests with keys and streams, and
    /// finishes the handlers whose callers have gone. It ends when the last clone is dropped, and they end with it.
    pub fn new(router: &Router, node: NodeId, life: Life) -> (Self, impl Future<Output = ()> + Send + 'static) {
        // In effect unbounded: each item holds permits, so the limiters bound the channel.
        let (messages, queued) = mpsc::channel(Semaphore::MAX_PERMITS);
        let (streams, opened) = mpsc::channel(WAITING_STREAMS_MAX);
        // In effect unbounded too: `call` bounds the bytes of abandoned requests.
        let (abandon, abandoned) = mpsc::channel(Semaphore::MAX_PERMITS);
        let own = Self {
            router: router.clone(),
            node: Arc::new(node),
            life,
            messages,
            lane_limits: std::array::from_fn(|lane| {
                Limiter::new(if lane == KEYED_LANE { BACKLOG_BYTES_MAX } else { QUEUE_BYTES_MAX })
            }),
            idle_keys_limit: Limiter::new(IDLE_KEYS_BYTES_MAX),
            senders: KeyOrder::default(),
            reserve: Limiter::new(QUEUE_BYTES_MAX),
            key_limits: Arc::default(),
            flow_order: KeyOrder::default(),
            handler_lock: Arc::new(HandlerLock::new()),
            unhandled: KeyOrder::default(),
            streams,
            open_streams: TaskTracker::new(),
            winding_down: CancellationToken::new(),
            finisher: Finisher::new(Arc::new(Abandoned(abandon))),
        };
        // These futures must hold no clone of `own`: they end when the channels' last senders are dropped.
        let receiver = Receiver {
            router: router.clone(),
            start_limit: StartLimit::default(),
            handler_lock: Arc::clone(&own.handler_lock),
            finisher: own.finisher.clone(),
        };
        let handle = serve_messages(receiver, queued);
        let serve = serve_streams(router.clone(), opened);
        let finish = finish_abandoned(abandoned);
        (own, async move { _ = anywhere(pin!(async { tokio::join!(handle, serve, finish) })).await })
    }

    fn context(&self, channel: Channel, headers: Headers, deadline: Option<Instant>) -> Context {
        self.router.context_for_self((&self.node, &self.winding_down), channel, headers, deadline)
    }

    /// Whether the future that handles messages has been dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.messages.is_closed()
    }

    /// Tells the handlers of open streams to end soon, as [`ConnectionPool::drain`](crate::ConnectionPool::drain) does
    /// for links.
    pub fn drain(&self) {
        self.winding_down.cancel();
    }

    /// Waits until every message and request sent so far has been handled, every stream has ended, and no handler has
    /// outlived its caller. It does not wait for a request without a key whose handler may be dropped.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn flushed(&self) {
        self.unhandled.enter(()).first().await;
        self.open_streams.close();
        self.open_streams.wait().await;
        self.open_streams.reopen();
        self.finisher.idle().await;
    }

    /// Like [`Peer::call`](crate::Peer::call). Without a key, the handler runs on the caller's runtime, and needs it to
    /// its end. Whether it runs
    /// in the caller's task depends on the calls before it, so it must not rely on the caller's task-locals.
    ///
    /// # Errors
    /// As for [`Peer::call`](crate::Peer::call), except the errors of a link.
    ///
    /// # Cancel safety
    /// As for [`Peer::call`](crate::Peer::call).
    pub async fn call(&self, mut request: Request) -> Result<Reply, PeerError> {
        let (len, max) = (request.body.len(), self.router.read_budget().limits.message_len_max);
        if len > max {
            return Err(PeerError::TooLong { node: NodeId::clone(&self.node), len, max });
        }
        request.headers.check().map_err(|too_long| too_long.error(&self.node))?;
        let deadline = context::inherit_deadline(after(Instant::now(), request.timeout));
        context::inherit_trace(&mut request.headers);
        let channel = request.channel;
        let context = self.context(channel, request.headers, Some(deadline)).with_request_checksum(request.checksum);
        let answer = async {
            match request.order_key {
                Some(key) => {
                    let withdrawn = request.cancel_on_drop.then(CancellationToken::new);
                    let _withdraws = withdrawn.clone().map(CancellationToken::drop_guard);
                    Box::pin(self.call_in_order(key, context, request.body, deadline, withdrawn)).await
                }
                // Nothing else bounds these requests once their callers have gone.
                None if self.finisher.bytes() > self.router.read_budget().limits.short_bytes_max => {
                    Ok(self.router.overloaded(TOO_MANY_ABANDONED))
                }
                // The router enforces the context's deadline, and answers `Late` after it. Only queued items have a
                // start limit, which bounds the handlers that have been given a task and have not begun.
                None => {
                    let (finisher, cancel_on_drop) = (&self.finisher, request.cancel_on_drop);
                    let intake = Intake {
                        queued: Instant::now(),
                        start_limit: None,
                        finisher,
                        cancel_on_drop,
                        has_key: false,
                        unhandled: Some(&self.unhandled),
                    };
                    Ok(self.router.handle_request(&context, request.body, intake, ()).await)
                }
            }
        };
        match anywhere(pin!(answer)).await? {
            Answer::Reply(body, checksum) => Ok(Reply { life: self.life, body, checksum }),
            Answer::Refusal(code, words) => Err(refused(&self.node, code, words)),
            Answer::NoHandler => Err(unserved(NodeId::clone(&self.node), channel)),
            Answer::Late => Err(PeerError::Timeout { node: NodeId::clone(&self.node), timeout: request.timeout }),
        }
    }

    /// Queues a request behind the other items of its key, and waits for its answer.
    async fn call_in_order(
        &self,
        key: OrderKey,
        context: Context,
        body: Bytes,
        deadline: Instant,
        withdrawn: Option<CancellationToken>,
    ) -> Result<Answer, PeerError> {
        let flow = (KEYED_LANE, Some(key));
        let room = self.room(flow, body.len() + context.headers().size());
        let Ok(Some(room)) = tokio::time::timeout_at(deadline, room).await else {
            return Ok(Answer::Refusal(CloseCode::OVERLOADED, "its queue had no room in time".to_owned()));
        };
        let slot =
            self.messages.try_reserve().map_err(|_ended| PeerError::Closed { node: NodeId::clone(&self.node) })?;
        let (caller, answer) = oneshot::channel();
        slot.send(Queued {
            withdrawn,
            ..self.queued(flow, context, Item::Request(body, caller), Some(deadline), room)
        });
        let answer = tokio::time::timeout_at(deadline, answer).await.unwrap_or(Ok(Answer::Late));
        // The item was dropped with the future that handles it. Its handler may have begun, so this is `FAILED`.
        Ok(answer.unwrap_or_else(|_dropped| Answer::Refusal(CloseCode::FAILED, RUNTIME_ENDED.to_owned())))
    }

    /// Gives an item its position. The caller must send the result without awaiting anything first.
    fn queued(&self, flow: Flow, context: Context, item: Item, expires_at: Option<Instant>, room: Room) -> Queued {
        // Lets `room` recognise the calls that this item's handler makes.
        context.note_self_queued();
        let position = self.flow_order.enter(flow);
        Queued {
            context,
            item,
            expires_at,
            lane: flow.0,
            held: Arc::new(Held { position, permits: room.permits, _unhandled: self.unhandled.enter(()) }),
            withdrawn: None,
        }
    }

    /// Like [`Peer::send`](crate::Peer::send), with the same order. Messages without a key are handled one after the
    /// other, whatever their priorities, except while a handler awaits the ticket of one that it has sent.
    ///
    /// 32 MiB may wait for each priority and for the items with keys, each counting 1 KiB more, and another 32 MiB from
    /// their handlers.
    ///
    /// # Errors
    /// The message is too long, the node has ended, or the queue is full and cannot move. It is handed back.
    ///
    /// # Cancel safety
    /// Safe: a message whose ticket was not returned was not queued.
    #[expect(clippy::result_large_err, reason = "it is the caller's own message")]
    pub async fn send(&self, mut message: Message) -> Result<Ticket, Rejected> {
        let reject = |reason, message| Rejected { node: NodeId::clone(&self.node), reason, message };
        let (len, max) = (message.body.len(), self.router.read_budget().limits.message_len_max);
        if len > max {
            return Err(reject(RejectReason::TooLong { len, max }, message));
        }
        if let Err(too_long) = message.headers.check() {
            return Err(reject(too_long.reason(), message));
        }
        context::inherit_trace(&mut message.headers);
        let flow = (message.lane(), message.order_key);
        let Some(room) = self.room(flow, len + message.headers.size()).await else {
            let bytes = self.lane_limits[message.lane()].in_use() + self.reserve.in_use();
            return Err(reject(RejectReason::Full { len: self.unhandled.len(), bytes }, message));
        };
        let Ok(slot) = self.messages.try_reserve() else { return Err(reject(RejectReason::Closed, message)) };
        let expires_at = message.time_to_live.map(|ttl| after(Instant::now(), ttl));
        let Message { channel, headers, body, priority, checksum, .. } = message;
        let context = self.context(channel, headers.clone(), None);
        let received = Received { channel, headers, body, priority, life: self.life, checksum };
        let (outcome, mut ticket) = Ticket::new();
        let queued = self.queued(flow, context, Item::Message(received, outcome), expires_at, room);
        // The caller is a handler that holds the handler lock, which this message may need.
        if context::current_lock().is_some() {
            let loan = Loan {
                handler_lock: Arc::clone(&self.handler_lock),
                lane: queued.lane,
                number: queued.held.position.number(),
            };
            // This runs in each poll of the ticket, and looks the lock up anew. So nothing is lent if another task
            // polls the ticket: the handler would not be waiting then, and two handlers would run at once.
            ticket.on_wait(move || context::current_lock().into_iter().for_each(|guard| loan.grant(guard)));
        }
        slot.send(queued);
        Ok(ticket)
    }

    /// Takes room for an item, in its key and in its lane. Returns `None` if there is none, and waiting could deadlock.
    async fn room(&self, (lane, key): Flow, len: usize) -> Option<Room> {
        let weight = len + ITEM_OVERHEAD;
        let of_key = key.map(|key| self.key_limits.lock().of(key));
        let limiters = of_key.iter().chain([&self.lane_limits[lane]]);
        if Context::current().is_some_and(|context| context.is_self_queued()) {
            // The caller is the handler of a queued item. The queue waits for it, so it must not wait for the queue.
            let at_once: Option<Vec<Permit>> = limiters.map(|limiter| limiter.try_acquire(weight)).collect();
            let permits = at_once.or_else(|| Some(vec![self.reserve.try_acquire(weight)?]))?;
            return Some(Room { permits, _turn: None });
        }
        // Before the first await, so that the order is that of the calls, however their futures are woken.
        let turn = self.senders.enter((lane, key));
        let standstills = || limiters.clone().map(|limiter| limiter.standstills()).sum::<u64>();
        let before = standstills();
        turn.first().await;
        // Only the first sender waits in a limiter. If that is shed, so are those behind it.
        if standstills() != before {
            return None;
        }
        let never = after(Instant::now(), Duration::MAX);
        let acquire = async |limiter: &Arc<Limiter>| {
            // There is no deadline. The last closure gets the time since an item of this limiter was handled, and has
            // the waiters shed once that is ten seconds.
            anywhere(pin!(limiter.acquire(never, || weight, |still_for| still_for >= REPORT_AFTER))).await.ok()
        };
        let Some(of_key) = &of_key else {
            return Some(Room { permits: vec![acquire(&self.lane_limits[lane]).await?], _turn: Some(turn) });
        };
        let in_key = acquire(of_key).await?;
        let as_idle_key = async {
            // This position is the first once the key's earlier items have been handled.
            self.flow_order.enter((lane, key)).first().await;
            acquire(&self.idle_keys_limit).await
        };
        let in_lane = tokio::select! {
            biased;
            permit = acquire(&self.lane_limits[lane]) => permit?,
            Some(permit) = as_idle_key, if 2 * weight <= IDLE_KEYS_BYTES_MAX => permit,
        };
        Some(Room { permits: vec![in_key, in_lane], _turn: Some(turn) })
    }

    /// Like [`Peer::open_stream`](crate::Peer::open_stream), with both ends in this process. `ends` is its deadline.
    ///
    /// # Errors
    /// The node has ended, or there was no room for another stream within `timeout`.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_stream(
        &self,
        channel: Channel,
        mut headers: Headers,
        ends: Option<Instant>,
        timeout: Duration,
    ) -> Result<LinkStream, PeerError> {
        headers.check().map_err(|too_long| too_long.error(&self.node))?;
        context::inherit_trace(&mut headers);
        let context = self.context(channel, headers, context::inherit_optional_deadline(ends));
        let slot = match anywhere(pin!(async { tokio::time::timeout(timeout, self.streams.reserve()).await })).await {
            Ok(Ok(slot)) => slot,
            Ok(Err(_ended)) => return Err(PeerError::Closed { node: NodeId::clone(&self.node) }),
            Err(_elapsed) => return Err(PeerError::Timeout { node: NodeId::clone(&self.node), timeout }),
        };
        let (here, there) = pipe::pair();
        let stream = |(send, recv)| LinkStream { send, recv };
        slot.send((context, stream(there), self.open_streams.token()));
        Ok(stream(here))
    }
}
