//! Messages with outcomes, requests with replies, and streams to members, by name.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::calls::{CallHalves, UntypedCall};
use cluster_pool::internal::{PeerInternals, StreamOptionsInternals, request_lazily, send_lazily};
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{Priority, StreamOptions};
use cluster_pool::{Channel, Message, Peer, Reply, Request, Router, StreamingCall, Ticket, TypedMessage, TypedRequest};
use cluster_types::NodeId;
use futures_util::future::BoxFuture;
use tracing::Instrument;

use super::Cluster;
use crate::error::MessageError;

/// # Requests and messages
///
/// Messages, requests and streams to a node's own name go to its own handlers, without a link.
impl Cluster {
    /// Sends a typed request to a member and waits for the reply, for at most `timeout`. [`request`](Self::request) has
    /// the rules.
    ///
    /// # Errors
    /// As for [`request`](Self::request), or the request cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// Safe, as [`request`](Self::request) is, but a request with an order key is not cancelled once it is queued. For
    /// that, send it with [`call`](Self::call) and [`Request::with_cancel_on_drop`].
    pub async fn ask<R: TypedRequest + Sync>(
        &self,
        node: &NodeId,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Reply, MessageError> {
        let encode = || Request::of(request, timeout).map_err(MessageError::from);
        let span = tracing::debug_span!("request", peer = %node, channel = %R::CHANNEL);
        let reply = match self.0.held.peers.own(node) {
            None if request.order_key().is_none() => {
                request_lazily(&self.0.held.peers.get(node)?, R::CHANNEL, encode, timeout).instrument(span).await?
            }
            _ => self.call(node, encode()?).await?,
        };
        reply.read::<R>().map_err(|source| MessageError::Unreadable { node: node.clone(), source })
    }

    /// Queues a typed message for a member, and returns a ticket for its outcome. [`send`](Self::send) has the rules.
    ///
    /// # Errors
    /// As for [`send`](Self::send), or the value cannot be encoded.
    ///
    /// # Cancel safety
    /// Safe, as [`send`](Self::send) is.
    pub async fn tell<M: TypedMessage + Sync>(&self, node: &NodeId, message: &M) -> Result<Ticket, MessageError> {
        let encode = || Message::of(message);
        match self.0.held.peers.own(node) {
            None if message.order_key().is_none() => {
                Ok(send_lazily(&self.0.held.peers.get(node)?, Priority::Normal, encode).await?.map_err(Box::new)?)
            }
            _ => self.send(node, encode()?).await,
        }
    }

    /// As [`request`](Self::request), with headers; see [`Peer::call`].
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    ///
    /// # Cancel safety
    /// Safe, as [`request`](Self::request) is. But a request with an order key that has been queued may begin all the
    /// same, until its deadline, unless it has [`Request::with_cancel_on_drop`].
    pub async fn call(&self, node: &NodeId, request: Request) -> Result<Reply, MessageError> {
        let span = tracing::debug_span!("request", peer = %node, channel = %request.channel);
        match self.0.held.peers.own(node) {
            Some(own) => Ok(own.call(request).instrument(span).await?),
            None => Ok(self.0.held.peers.get(node)?.call(request).instrument(span).await?),
        }
    }

    /// Sends a request to a member and waits for the reply, for at most `timeout`.
    ///
    /// A request may overtake an earlier message, unless you have awaited that message's ticket. A request to a member
    /// that has announced a restart waits until the member is back, or until `timeout`.
    ///
    /// # Errors
    /// There is no such live member, or the request failed: [`MessageError::fate`] says whether it may have been
    /// handled.
    ///
    /// # Cancel safety
    /// Safe: the request does not begin any more, but a handler that has begun runs to its end; see [`Peer::request`].
    pub async fn request(
        &self,
        node: &NodeId,
        channel: Channel,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, MessageError> {
        self.call(node, Request::new(channel, body, timeout)).await
    }

    /// Sends a message to a member. Returns as soon as the message is in the member's queue; the ticket resolves to its
    /// outcome.
    ///
    /// If a message is rejected or expires in the queue, the later ones are still delivered.
    ///
    /// | the receiver | messages that are still queued | messages in flight |
    /// |---|---|---|
    /// | is declared failed | end as `NotSent` | end as `MaybeDelivered` |
    /// | leaves the cluster | end as `NotSent` | get their outcome from the handlers that it still runs |
    /// | has announced a restart | wait for its new process | get their outcome from the handlers that it still runs |
    /// | is killed, and is back before it is declared failed | go to its new process | end as `MaybeDelivered` |
    ///
    /// # Errors
    /// There is no such live member, or the message was not accepted: [`MessageError::Rejected`] returns it.
    ///
    /// # Cancel safety
    /// Safe: see [`Peer::send`].
    pub async fn send(&self, node: &NodeId, message: Message) -> Result<Ticket, MessageError> {
        let ticket = match self.0.held.peers.own(node) {
            Some(own) => own.send(message).await,
            None => self.0.held.peers.get(node)?.send(message).await,
        };
        Ok(ticket.map_err(Box::new)?)
    }

    /// The router that serves what members send: to add and remove handlers while the node runs.
    #[must_use]
    pub fn router(&self) -> &Router {
        self.0.held.peers.router()
    }

    /// One member as a peer: to send many messages, to receive what no handler takes, and to follow the state of its
    /// link. All callers share one peer, which is closed when the member fails or leaves.
    ///
    /// To [receive](Peer::receive), take the peer first: until then, a message without a handler may be refused after a
    /// second.
    ///
    /// # Errors
    /// No live member has that name, it is this node's own, or the node is shutting down.
    pub fn peer(&self, node: &NodeId) -> Result<Peer, MessageError> {
        self.0.held.peers.get(node).inspect(|peer| peer.set_claimed(true))
    }

    /// As [`call`](Self::call), but the future does not keep the node alive.
    pub(super) fn call_owned(
        &self,
        node: &NodeId,
        request: Request,
    ) -> BoxFuture<'static, Result<Reply, MessageError>> {
        let span = tracing::debug_span!("request", peer = %node, channel = %request.channel);
        if let Some(own) = self.0.held.peers.own(node) {
            return Box::pin(async move { Ok(own.call(request).await?) }.instrument(span));
        }
        let peer = self.0.held.peers.get(node);
        Box::pin(async move { Ok(peer?.call(request).await?) }.instrument(span))
    }
}

/// # Streams
impl Cluster {
    /// Starts a [streaming call](StreamingCall) with a member, which may be this node. `lasts` limits its duration;
    /// inside a handler, the call also ends at that handler's deadline. `options` is the longest wait for a link, or
    /// [`StreamOptions`] with headers and more.
    ///
    /// # Errors
    /// As for [`open_stream`](Self::open_stream). The two halves report how the call has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        node: &NodeId,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions>,
    ) -> Result<CallHalves<C>, MessageError> {
        let options = options.into().lasting(lasts);
        Ok(self.open_untyped(node, C::CHANNEL, options).await?.typed::<C>())
    }

    pub(super) async fn open_untyped(
        &self,
        node: &NodeId,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, MessageError> {
        match self.0.held.peers.own(node) {
            Some(own) => Ok(cluster_pool::traits::Requester::open_untyped(&own, channel, options).await?),
            None => {
                Ok(cluster_pool::traits::Requester::open_untyped(&self.0.held.peers.get(node)?, channel, options)
                    .await?)
            }
        }
    }

    /// Opens a stream to the handler of a channel at a member, which may be this node. It shares the link with messages
    /// and requests, which take priority; for large transfers, use [`open_bulk`](Self::open_bulk).
    ///
    /// Call `shutdown` on the stream when its data is complete. If you drop the stream without that, the reader gets an
    /// error, and may not get bytes that you have already flushed.
    ///
    /// `options` is the longest wait for a link, or [`StreamOptions`] with headers and more.
    ///
    /// # Errors
    /// There is no such live member, or no link to it in time.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_stream(
        &self,
        node: &NodeId,
        channel: Channel,
        options: impl Into<StreamOptions>,
    ) -> Result<LinkStream, MessageError> {
        let options = options.into();
        match self.0.held.peers.own(node) {
            Some(own) => Ok(own.open_stream(channel, options.headers, options.deadline, options.timeout).await?),
            None => Ok(self.0.held.peers.get(node)?.open_stream(channel, options).await?),
        }
    }

    /// Opens a stream with a connection of its own, for large transfers: a snapshot, a backup, a shard that moves. It
    /// does not hold up the shared link, and it fills long paths; see [`Peer::open_bulk`].
    ///
    /// A large transfer can still fill the buffers of the network's routers, which delays small requests too
    /// (bufferbloat). If you see such delays, limit the rate at which you write.
    ///
    /// # Errors
    /// As for [`open_stream`](Self::open_stream).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_bulk(
        &self,
        node: &NodeId,
        channel: Channel,
        timeout: Duration,
    ) -> Result<LinkStream, MessageError> {
        self.open_stream(node, channel, StreamOptions::new(timeout).bulk()).await
    }
}
