//! A trait for each layer, so that code which uses the cluster can be tested with mocks.
//!
//! | trait | to | implemented by |
//! |---|---|---|
//! | [`Messenger`] | send, ask and stream by name, and shut down | [`Cluster`] |
//! | [`NodeRegistry`] | list and look up members, and subscribe to their events | [`Cluster`], [`SharedNodeRegistry`](cluster_gossip::SharedNodeRegistry) |
//! | [`MemberWatch`] | follow the live members | a node's [`Watch`], [`Observer`] |
//! | [`Requester`] | make requests and streaming calls to one destination | [`Peer`](cluster_pool::Peer), [`ConnectionManager`](crate::ConnectionManager), [`Own`](cluster_pool::Own) |
//! | [`Pool`] | get a connection for an address | [`ConnectionPool`](cluster_pool::ConnectionPool) |
//! | [`HealthMonitor`] | report your own heartbeats, and check for suspects | [`HealthChecker`](cluster_gossip::HealthChecker) |
//!
//! Each works as `impl Trait` and as `dyn Trait`. [`MessengerExt`] and [`RequesterExt`] add the typed calls. With the
//! feature `mock`, each trait has a mockall mock, such as `MockMessenger`, which `cluster_testkit::mocks` re-exports.
//!
//! An async call through a trait boxes its future. The types' own methods do not use the traits.
//!
//! ```
//! use cluster_manager::cluster::traits::{Messenger, NodeRegistry};
//! use cluster_manager::{Channel, Cluster, Request, Router, request_fn};
//! use std::time::Duration;
//!
//! const PING: Channel = Channel(1);
//!
//! async fn count_answers(registry: &impl NodeRegistry, messenger: &impl Messenger) -> usize {
//!     let mut answers = 0;
//!     for member in registry.list_members() {
//!         let ping = Request::new(PING, "ping", Duration::from_secs(5));
//!         answers += usize::from(messenger.call(member.node(), ping).await.is_ok());
//!     }
//!     answers
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let router = Router::builder().on_request(PING, request_fn(|_from, body| async { Ok(body) })).build()?;
//! let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).router(router).start().await?;
//! assert_eq!(count_answers(&cluster, &cluster).await, 1);
//! # Ok(())
//! # }
//! ```

// Neither this module nor its traits may be re-exported by the root or the prelude. A glob import would bring them into
// scope, where they would clash with a program's own methods, or with its own module `traits`.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_pool::calls::CallHalves;
use cluster_pool::internal::StreamOptionsInternals;
use cluster_pool::peer::StreamOptions;
use cluster_pool::{Channel, Message, Reply, Request, StreamingCall, Ticket, TypedMessage, TypedRequest};
use cluster_types::{Member, NodeId};

use super::live::{Change, Watch};
use super::members::MemberInfo;
use super::observer::Observer;
use super::shutdown::ShutdownReport;
use super::{Cluster, Events};
use crate::error::MessageError;

pub use cluster_gossip::traits::{HealthMonitor, NodeRegistry};
#[cfg(feature = "mock")]
pub use cluster_gossip::traits::{MockHealthMonitor, MockNodeRegistry};
pub use cluster_pool::calls::UntypedCall;
#[cfg(feature = "mock")]
pub use cluster_pool::traits::{MockPool, MockRequester};
pub use cluster_pool::traits::{Pool, Requester, RequesterExt};

/// A node that sends to members by name, its own included. Share it as an `Arc<dyn Messenger>`.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Messenger: Send + Sync + Debug {
    /// This node's name.
    fn node(&self) -> &NodeId;

    /// Queues a message for a member, as [`Cluster::send`] does. The ticket resolves to its outcome, and a mock returns
    /// [`Ticket::ready`] or [`Ticket::pending`].
    ///
    /// # Errors
    /// There is no such live member, or the message was not accepted.
    ///
    /// # Cancel safety
    /// Safe, as [`Cluster::send`] is.
    async fn send(&self, node: &NodeId, message: Message) -> Result<Ticket, MessageError>;

    /// Sends a request to a member and waits for the reply, as [`Cluster::call`] does. A mock returns [`Reply::new`] or
    /// [`Reply::of`].
    ///
    /// # Errors
    /// There is no such live member, or the request failed. [`MessageError::fate`] says whether it may have been
    /// handled.
    ///
    /// # Cancel safety
    /// Safe, as [`Cluster::call`] is.
    async fn call(&self, node: &NodeId, request: Request) -> Result<Reply, MessageError>;

    /// Starts a streaming call with a member, for [`open_call`](MessengerExt::open_call). A mock returns
    /// [`UntypedCall::served_by`].
    ///
    /// # Errors
    /// There is no such live member, or no link to it in time.
    ///
    /// # Cancel safety
    /// Safe.
    async fn open_untyped(
        &self,
        node: &NodeId,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, MessageError>;

    /// Leaves the cluster and ends the node, as [`Cluster::shutdown`] does. A mock returns
    /// [`ShutdownReport::for_test`].
    ///
    /// # Cancel safety
    /// Not safe: see [`Cluster::shutdown`].
    async fn shutdown(&self, timeout: Duration) -> ShutdownReport;
}

/// Typed messages, requests and streaming calls for every [`Messenger`]. A mock sees them as [`send`](Messenger::send),
/// [`call`](Messenger::call) and [`open_untyped`](Messenger::open_untyped). It can decode the first two with
/// [`Message::read`] and [`Request::read`].
///
/// Unlike [`Cluster::tell`] and [`Cluster::ask`], these encode the value before they wait for room to send it.
pub trait MessengerExt: Messenger {
    /// Queues a typed message, which [`Router::on`](crate::Router::on) serves.
    ///
    /// # Errors
    /// As for [`send`](Messenger::send), or the message cannot be encoded.
    ///
    /// # Cancel safety
    /// As for [`send`](Messenger::send).
    fn tell<M: TypedMessage + Sync>(
        &self,
        node: &NodeId,
        message: &M,
    ) -> impl Future<Output = Result<Ticket, MessageError>> + Send {
        async move { self.send(node, Message::of(message)?).await }
    }

    /// Sends a typed request, which [`Router::answer`](crate::Router::answer) serves, and waits for the reply.
    ///
    /// # Errors
    /// As for [`call`](Messenger::call), or the request cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// As for [`call`](Messenger::call).
    fn ask<R: TypedRequest + Sync>(
        &self,
        node: &NodeId,
        request: &R,
        timeout: Duration,
    ) -> impl Future<Output = Result<R::Reply, MessageError>> + Send {
        async move {
            let reply = self.call(node, Request::of(request, timeout)?).await?;
            reply.read::<R>().map_err(|source| MessageError::Unreadable { node: node.clone(), source })
        }
    }

    /// Starts a streaming call, as [`Cluster::open_call`] does.
    ///
    /// # Errors
    /// As for [`open_untyped`](Messenger::open_untyped). The two halves report how the call has ended.
    ///
    /// # Cancel safety
    /// Safe.
    fn open_call<C: StreamingCall>(
        &self,
        node: &NodeId,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions> + Send,
    ) -> impl Future<Output = Result<CallHalves<C>, MessageError>> + Send {
        async move { Ok(self.open_untyped(node, C::CHANNEL, options.into().lasting(lasts)).await?.typed::<C>()) }
    }
}

impl<T: Messenger + ?Sized> MessengerExt for T {}

#[async_trait]
impl Messenger for Cluster {
    fn node(&self) -> &NodeId {
        Self::node(self)
    }

    async fn send(&self, node: &NodeId, message: Message) -> Result<Ticket, MessageError> {
        Self::send(self, node, message).await
    }

    async fn call(&self, node: &NodeId, request: Request) -> Result<Reply, MessageError> {
        Self::call(self, node, request).await
    }

    async fn open_untyped(
        &self,
        node: &NodeId,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, MessageError> {
        Self::open_untyped(self, node, channel, options).await
    }

    async fn shutdown(&self, timeout: Duration) -> ShutdownReport {
        Self::shutdown(self, timeout).await
    }
}

#[async_trait]
impl<T: Messenger + ?Sized> Messenger for Arc<T> {
    fn node(&self) -> &NodeId {
        T::node(self)
    }

    async fn send(&self, node: &NodeId, message: Message) -> Result<Ticket, MessageError> {
        T::send(self, node, message).await
    }

    async fn call(&self, node: &NodeId, request: Request) -> Result<Reply, MessageError> {
        T::call(self, node, request).await
    }

    async fn open_untyped(
        &self,
        node: &NodeId,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, MessageError> {
        T::open_untyped(self, node, channel, options).await
    }

    async fn shutdown(&self, timeout: Duration) -> ShutdownReport {
        T::shutdown(self, timeout).await
    }
}

/// The members include this node.
impl NodeRegistry for Cluster {
    fn list_members(&self) -> Vec<Member> {
        self.0.held.registry.list_members()
    }

    fn lookup_member(&self, node: &NodeId) -> Option<Member> {
        self.0.held.registry.lookup_member(node)
    }

    fn subscribe(&self) -> Events {
        Self::subscribe(self)
    }
}

/// Follows the live members, from inside or outside the cluster. Own it as a `Box<dyn MemberWatch>`.
///
/// [`Cluster::watch`] returns that of a node. [`Watch::from_changes`] makes one that plays a fixed list.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait MemberWatch: Send + Debug {
    /// Waits for the next change. The first ones report the members that are already there. A node's watch returns
    /// `None` once the node has ended, whereas an observer waits for another node.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    async fn next_change(&mut self) -> Option<Change>;

    /// The members that are there, in the order of their names. The list may be ahead of the changes that were
    /// returned.
    fn members(&self) -> Vec<MemberInfo>;
}

#[async_trait]
impl MemberWatch for Watch {
    async fn next_change(&mut self) -> Option<Change> {
        self.next().await
    }

    fn members(&self) -> Vec<MemberInfo> {
        Self::members(self).cloned().collect()
    }
}

#[async_trait]
impl MemberWatch for Observer {
    async fn next_change(&mut self) -> Option<Change> {
        Some(self.next().await)
    }

    fn members(&self) -> Vec<MemberInfo> {
        Self::members(self).cloned().collect()
    }
}

#[async_trait]
impl<T: MemberWatch + ?Sized> MemberWatch for Box<T> {
    async fn next_change(&mut self) -> Option<Change> {
        T::next_change(self).await
    }

    fn members(&self) -> Vec<MemberInfo> {
        T::members(self)
    }
}
