//! What a node sends to itself: handled by the same handlers, without a link.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Life, NodeId};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::anywhere::anywhere;
use crate::context::{self, Context};
use crate::deadline::after;
use crate::link::LinkStream;
use crate::messaging::{Channel, Headers, Message, Outcome, Received, Request, Sender, Ticket};
use crate::peer::exchange::{refused, unserved};
use crate::peer::{PeerError, RejectReason, Rejected, Reply};
use crate::router::{Answer, Router};
use crate::transport::pipe;

/// The most messages that may wait; after that their senders do. The same for streams.
const WAITING_MAX: usize = 100;

/// The most streams open at once, as on a link to another node by default.
const STREAMS_MAX: usize = 10_000;

/// A node's access to itself, by its own name: the handlers of its router. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Own {
    router: Router,
    node: Arc<NodeId>,
    life: Life,
    messages: mpsc::Sender<Next>,
    streams: mpsc::Sender<Opened>,
    /// Open streams.
    open: TaskTracker,
    /// Cancelled when open streams are to end soon.
    winding_down: CancellationToken,
}

/// A stream on its way to its handler.
type Opened = (Context, LinkStream, TaskTrackerToken);

/// An entry of the message queue.
#[derive(Debug)]
enum Next {
    Message(Message, Sender),
    /// Notifies the sender once everything before it has been handled.
    Mark(oneshot::Sender<()>),
}

impl Own {
    /// Creates it for a node and its router. The returned future handles messages one after the other, and streams
    /// concurrently. It ends when the last clone is dropped, and open streams end with it.
    pub fn new(router: &Router, node: NodeId, life: Life) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (messages, mut waiting) = mpsc::channel(WAITING_MAX);
        let (streams, opened) = mpsc::channel(WAITING_MAX);
        let (node, winding_down) = (Arc::new(node), CancellationToken::new());
        let own =
            Self { router: router.clone(), node, life, messages, streams, open: TaskTracker::new(), winding_down };
        // Takes no senders with it, or it would never end.
        let (serve, router, node) = (serve_streams(router.clone(), opened), router.clone(), Arc::clone(&own.node));
        let ending = own.winding_down.clone();
        let handle = async move {
            while let Some(next) = waiting.recv().await {
                let (Message { channel, headers, body, priority, .. }, outcome) = match next {
                    Next::Message(message, outcome) => (message, outcome),
                    Next::Mark(reached) => {
                        // The caller may have gone away.
                        let _ = reached.send(());
                        continue;
                    }
                };
                let context = router.context_here((&node, &ending), channel, headers.clone(), None);
                let received = Received { channel, headers, body, priority, life };
                outcome.resolve(Outcome::of(router.take(&context, received).await, life));
            }
        };
        (own, async move { _ = tokio::join!(handle, serve) })
    }

    fn context(&self, channel: Channel, headers: Headers, deadline: Option<Instant>) -> Context {
        self.router.context_here((&self.node, &self.winding_down), channel, headers, deadline)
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

    /// Waits until every message sent so far has been handled and every stream has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn flushed(&self) {
        let (mark, reached) = oneshot::channel();
        if self.messages.send(Next::Mark(mark)).await.is_ok() {
            // An error means that the node has ended.
            let _ = reached.await;
        }
        self.open.close();
        self.open.wait().await;
        self.open.reopen();
    }

    /// Like [`Peer::call`](crate::Peer::call), but the handler runs in the caller's task.
    ///
    /// # Errors
    /// As for [`Peer::call`](crate::Peer::call), except the errors of a link.
    ///
    /// # Cancel safety
    /// Safe: the handler is dropped.
    pub async fn call(&self, mut request: Request) -> Result<Reply, PeerError> {
        let (len, max) = (request.body.len(), self.router.room().limits.message_len_max);
        if len > max {
            return Err(PeerError::TooLong { node: NodeId::clone(&self.node), len, max });
        }
        let deadline = context::deadline_here(after(Instant::now(), request.timeout));
        context::trace_here(&mut request.headers);
        let channel = request.channel;
        let context = self.context(channel, request.headers, Some(deadline));
        match anywhere(pin!(self.router.handle(&context, request.body))).await {
            Answer::Reply(body) => Ok(Reply { life: self.life, body }),
            Answer::Refusal(code, words) => Err(refused(&self.node, code, words)),
            Answer::Nobody => Err(unserved(NodeId::clone(&self.node), channel)),
            Answer::Late => Err(PeerError::Timeout { node: NodeId::clone(&self.node), timeout: request.timeout }),
        }
    }

    /// Like [`Peer::send`](crate::Peer::send). All messages that a node sends to itself are handled one after the
    /// other, in order.
    ///
    /// # Errors
    /// The message is too long or the node has ended. It is handed back.
    ///
    /// # Cancel safety
    /// Safe: a message whose ticket was not returned was not queued.
    pub async fn send(&self, mut message: Message) -> Result<Ticket, Rejected> {
        let reject = |reason, message| Rejected { node: NodeId::clone(&self.node), reason, message };
        let (len, max) = (message.body.len(), self.router.room().limits.message_len_max);
        if len > max {
            return Err(reject(RejectReason::TooLong { len, max }, message));
        }
        context::trace_here(&mut message.headers);
        let Ok(place) = self.messages.reserve().await else { return Err(reject(RejectReason::Closed, message)) };
        let (outcome, ticket) = Ticket::new();
        place.send(Next::Message(message, outcome));
        Ok(ticket)
    }

    /// Like [`Peer::open_stream_with`](crate::Peer::open_stream_with), with both ends in this process.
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
        context::trace_here(&mut headers);
        let context = self.context(channel, headers, context::end_here(ends));
        let place = match anywhere(pin!(async { tokio::time::timeout(timeout, self.streams.reserve()).await })).await {
            Ok(Ok(place)) => place,
            Ok(Err(_ended)) => return Err(PeerError::Closed { node: NodeId::clone(&self.node) }),
            Err(_elapsed) => return Err(PeerError::Timeout { node: NodeId::clone(&self.node), timeout }),
        };
        let (here, there) = pipe::pair();
        let stream = |(send, recv)| LinkStream { send, recv };
        place.send((context, stream(there), self.open.token()));
        Ok(stream(here))
    }
}

/// Passes each stream to its handler, until no more can be opened.
async fn serve_streams(router: Router, mut opened: mpsc::Receiver<Opened>) {
    let mut served = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = served.next() => {}
            next = opened.recv(), if served.len() < STREAMS_MAX => {
                let Some((context, stream, open)) = next else { return };
                let router = &router;
                served.push(async move {
                    router.handle_stream(&context, stream).await;
                    drop(open);
                });
            }
        }
    }
}
