//! The pool, peers and clients as traits, so that code which uses them can be tested with mocks.
//!
//! | trait | to | implemented by |
//! |---|---|---|
//! | [`Requester`] | make requests and streaming calls to one destination | [`Peer`], [`ConnectionManager`], [`Own`], and the connections of a [`Pool`] |
//! | [`Pool`] | get a connection for an address | [`ConnectionPool`] |
//!
//! [`RequesterExt`] adds typed requests and streaming calls to every requester. The feature `mock` adds `MockRequester` and `MockPool`.
//!
//! A call through a trait boxes its future. The types' own methods do not use the traits.
//!
//! ```
//! use cluster_pool::traits::{Requester, RequesterExt};
//! use cluster_pool::types::Life;
//! use cluster_pool::{CallError, Channel, Own, Router, TypedRequest};
//! use std::time::Duration;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Stock(String);
//!
//! impl TypedRequest for Stock {
//!     const CHANNEL: Channel = Channel(1);
//!     type Reply = u64;
//! }
//!
//! /// `shop` may be a peer, a client, a pooled connection or a mock.
//! async fn is_sold_out(shop: &dyn Requester, item: &str) -> Result<bool, CallError> {
//!     Ok(shop.ask(&Stock(item.to_owned()), Duration::from_secs(1)).await? == 0)
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let router = Router::builder().answer(|_from, _: Stock| async { Ok(0) }).build()?;
//! let (shop, _handling) = Own::new(&router, "shop".parse()?, Life::new(1, 0));
//! assert!(is_sold_out(&shop, "tea").await?);
//! # Ok(())
//! # }
//! ```

// No other module may re-export these traits. A glob import would bring their methods into scope, and make calls of a
// program's own methods ambiguous.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;

use crate::calls::error::CallError;
use crate::calls::{CallHalves, StreamingCall, UntypedCall};
use crate::client::{ConnectionManager, Need, Retry, RetryError};
use crate::flow::read_budget::MESSAGE_LEN_MAX;
use crate::handler::context::{inherit_deadline, inherit_optional_deadline, inherit_trace};
use crate::message::stream_options::StreamOptionsInternals;
use crate::message::{Channel, Request, StreamOptions};
use crate::peer::requests::exchange::exchange;
use crate::peer::requests::streams::StreamRequest;
use crate::peer::to_self::Own;
use crate::peer::{Peer, PeerConfigError, PeerError, Reply};
use crate::pool::{ConnectionPool, Lease, PoolError};
use crate::sync::any_executor::anywhere;
use crate::sync::deadline::after;
use crate::typed::TypedRequest;

/// Sends requests to one destination: a node, or any of a client's hosts. Share it as an `Arc<dyn Requester>`.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Requester: Send + Sync + Debug {
    /// Sends a request and waits for the reply. A request that may have been handled is never sent again.
    ///
    /// # Errors
    /// [`CallError::fate`] says whether the request may have been handled. Only a [`Peer`] and [`Own`] accept a request
    /// with an order key.
    ///
    /// # Cancel safety
    /// As for [`Peer::call`](crate::Peer::call).
    async fn call(&self, request: Request) -> Result<Reply, CallError>;

    /// Starts a streaming call, for [`open_call`](RequesterExt::open_call). A mock returns [`UntypedCall::served_by`].
    ///
    /// # Errors
    /// No stream could be opened.
    ///
    /// # Cancel safety
    /// Safe.
    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError>;
}

/// Typed requests and streaming calls for every [`Requester`]. A mock sees them as [`call`](Requester::call) and
/// [`open_untyped`](Requester::open_untyped).
pub trait RequesterExt: Requester {
    /// Sends a typed request, which [`Router::answer`](crate::Router::answer) serves, and waits for the reply.
    ///
    /// # Errors
    /// As for [`call`](Requester::call), or the request cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// As for [`call`](Requester::call).
    fn ask<R: TypedRequest + Sync>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> impl Future<Output = Result<R::Reply, CallError>> + Send {
        async move { Ok(self.call(Request::of(request, timeout)?).await?.read::<R>()?) }
    }

    /// Starts a streaming call, as [`Peer::open_call`] does.
    ///
    /// # Errors
    /// No stream could be opened. The two halves report how the call has ended.
    ///
    /// # Cancel safety
    /// Safe.
    fn open_call<C: StreamingCall>(
        &self,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions> + Send,
    ) -> impl Future<Output = Result<CallHalves<C>, CallError>> + Send {
        async move { Ok(self.open_untyped(C::CHANNEL, options.into().lasting(lasts)).await?.typed::<C>()) }
    }
}

impl<T: Requester + ?Sized> RequesterExt for T {}

#[async_trait]
impl Requester for Peer {
    async fn call(&self, request: Request) -> Result<Reply, CallError> {
        Ok(Self::call(self, request).await?)
    }

    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError> {
        Self::open_untyped(self, channel, options).await
    }
}

#[async_trait]
impl Requester for Own {
    async fn call(&self, request: Request) -> Result<Reply, CallError> {
        Ok(Self::call(self, request).await?)
    }

    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError> {
        Self::open_untyped(self, channel, options).await
    }
}

/// Retries as [`execute_with_retry`](ConnectionManager::execute_with_retry) does with [`Retry::WhenUnsent`]. The
/// request's timeout applies to each attempt. The error is [`CallError::Late`] if the client's deadline cancels an
/// attempt, and [`CallError::NoConnection`] if the last attempt has reached no host.
#[async_trait]
impl Requester for ConnectionManager {
    async fn call(&self, request: Request) -> Result<Reply, CallError> {
        let attempts = self.execute_needing(Need::Requests(request.channel), Retry::WhenUnsent, |connection| {
            let request = request.clone();
            async move { connection.call(request).await }
        });
        attempts.await.map_err(|error| match error {
            RetryError::Operation { source, .. } => CallError::Peer(source),
            RetryError::NoConnection { source, .. } => CallError::NoConnection(Box::new(source)),
            RetryError::Deadline { .. } => CallError::Late,
        })
    }

    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError> {
        Ok(Self::open_untyped(self, channel, Retry::WhenUnsent, options).await?)
    }
}

#[async_trait]
impl<T: Requester + ?Sized> Requester for Arc<T> {
    async fn call(&self, request: Request) -> Result<Reply, CallError> {
        T::call(self, request).await
    }

    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError> {
        T::open_untyped(self, channel, options).await
    }
}

/// Lends connections by address. Share it as an `Arc<dyn Pool>`.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Pool: Send + Sync + Debug {
    /// A connection to the node at `addr`, which is dialled if there is none. Drop it to return it.
    ///
    /// The connection does not reconnect. Once it has ended, its requests fail, and the caller gets another one here.
    ///
    /// # Errors
    /// The dial failed, or the pool is full or closing.
    ///
    /// # Cancel safety
    /// Safe.
    async fn connection(&self, addr: SocketAddr) -> Result<Arc<dyn Requester>, PoolError>;

    /// Waits up to `timeout` for work in progress, and then closes every connection. Returns whether everything ended
    /// by itself in time.
    ///
    /// # Cancel safety
    /// Safe, but connections that are still open stay open until the next call.
    async fn close(&self, timeout: Duration) -> bool;
}

#[async_trait]
impl Pool for ConnectionPool {
    async fn connection(&self, addr: SocketAddr) -> Result<Arc<dyn Requester>, PoolError> {
        Ok(Arc::new(PooledConnection(self.get_or_create_at(addr).await?)))
    }

    async fn close(&self, timeout: Duration) -> bool {
        Self::close(self, timeout).await
    }
}

#[async_trait]
impl<T: Pool + ?Sized> Pool for Arc<T> {
    async fn connection(&self, addr: SocketAddr) -> Result<Arc<dyn Requester>, PoolError> {
        T::connection(self, addr).await
    }

    async fn close(&self, timeout: Duration) -> bool {
        T::close(self, timeout).await
    }
}

/// A leased link, which sends each request once.
#[derive(Debug)]
struct PooledConnection(Lease);

#[async_trait]
impl Requester for PooledConnection {
    async fn call(&self, mut request: Request) -> Result<Reply, CallError> {
        if request.order_key.is_some() {
            let reason = "a pooled connection's requests have no order: leave the key out, or send through a `Peer`";
            let error = PeerConfigError { field: "order_key", value: "set".to_owned(), reason };
            return Err(PeerError::from(error).into());
        }
        let deadline = inherit_deadline(after(Instant::now(), request.timeout));
        inherit_trace(&mut request.headers);
        Ok(anywhere(pin!(exchange(&self.0, &request, deadline, MESSAGE_LEN_MAX))).await?)
    }

    async fn open_untyped(&self, channel: Channel, options: StreamOptions) -> Result<UntypedCall, CallError> {
        let deadline = inherit_optional_deadline(options.deadline);
        let request = StreamRequest::new(channel, options.headers, deadline, options.timeout);
        let request = request.map_err(|too_long| too_long.error(self.0.node()))?;
        Ok(UntypedCall::new(anywhere(pin!(request.open(&self.0))).await?, deadline))
    }
}
