//! Typed requests and messages of peers and clients: `ask` and `tell` encode a value, and pass it to the untyped method.
//!
//! Without an order key, a peer's value is encoded only once it is the next to be sent, so callers that wait hold no encoded
//! copy.
//!
//! That is what the `_lazily` methods are for. They take no key, so a value that has one is encoded at once, and goes
//! through the ordinary method.

use std::time::Duration;

use super::CallError;
use crate::client::{ConnectionManager, ManagedConnection, Need, Retry, RetryError};
use crate::message::{Message, Priority, Request, Ticket};
use crate::peer::requests::request_lazily;
use crate::peer::send::send_lazily;
use crate::peer::{Fate, Peer};
use crate::typed::{TypedMessage, TypedRequest};

impl Peer {
    /// Sends a typed request, which [`Router::answer`](crate::Router::answer) serves, and waits for the reply; see
    /// [`request`](Self::request).
    ///
    /// # Errors
    /// [`CallError::Peer`] if the request failed, also if its handler rejected it. [`CallError::Typed`] if the request
    /// cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// As for [`call`](Self::call).
    pub async fn ask<R: TypedRequest + Sync>(&self, request: &R, timeout: Duration) -> Result<R::Reply, CallError> {
        let encode = || Request::of(request, timeout).map_err(CallError::from);
        let reply = match request.order_key() {
            None => request_lazily(self, R::CHANNEL, encode, timeout).await?,
            Some(_) => self.call(encode()?).await?,
        };
        Ok(reply.read::<R>()?)
    }

    /// Queues a typed message, which [`Router::on`](crate::Router::on) serves; see [`send`](Self::send).
    ///
    /// A later request can overtake it, unless you await the ticket or both have the same [key](crate::peer::OrderKey).
    ///
    /// # Errors
    /// [`CallError::NotQueued`] where `send` fails, and [`CallError::Typed`] if the message cannot be encoded.
    ///
    /// # Cancel safety
    /// As for [`send`](Self::send).
    pub async fn tell<M: TypedMessage + Sync>(&self, message: &M) -> Result<Ticket, CallError> {
        let queued = match message.order_key() {
            // The caller waits behind the earlier senders of this priority, so it must be the one that `Message::of`
            // gives every message. The `?` passes on a failure to encode, and `queued` has the queue's answer.
            None => send_lazily(self, Priority::Normal, || Message::of(message)).await?,
            Some(_) => self.send(Message::of(message)?).await,
        };
        queued.map_err(|rejected| CallError::NotQueued(Box::new(rejected)))
    }
}

impl ManagedConnection {
    /// Sends a typed request and waits for the reply; see [`request`](Self::request).
    ///
    /// # Errors
    /// The request failed or cannot be encoded, or the reply cannot be decoded.
    ///
    /// # Cancel safety
    /// Safe: the node is told. A handler that has begun [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn ask<R: TypedRequest + Sync>(&self, request: &R, timeout: Duration) -> Result<R::Reply, CallError> {
        let reply = self.call(Request::without_key(request, timeout)?).await?;
        Ok(reply.read::<R>()?)
    }
}

impl ConnectionManager {
    /// Sends a typed request to any of the nodes, and to another one if that fails; see
    /// [`execute_with_retry`](Self::execute_with_retry). `timeout` applies to each attempt, once it has a connection.
    /// The [deadline](crate::ConnectionConfig::deadline) limits the whole call.
    ///
    /// ```
    /// use cluster_pool::client::Retry;
    /// use cluster_pool::{CallError, Channel, ConnectionManager, TypedRequest};
    /// use serde::{Deserialize, Serialize};
    /// use std::time::Duration;
    ///
    /// /// How many of these are there?
    /// #[derive(Serialize, Deserialize)]
    /// struct Stock(String);
    ///
    /// impl TypedRequest for Stock {
    ///     const CHANNEL: Channel = Channel(5);
    ///     type Reply = u64;
    /// }
    ///
    /// async fn is_sold_out(shop: &ConnectionManager, item: String) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    ///     Ok(shop.ask(&Stock(item), Retry::Always, Duration::from_secs(1)).await? == 0)
    /// }
    /// ```
    ///
    /// # Errors
    /// The last failure, and the number of attempts.
    ///
    /// # Cancel safety
    /// Safe: the node is told. A handler that has begun [runs to its end](crate::Router#when-a-caller-goes).
    pub async fn ask<R: TypedRequest + Sync>(
        &self,
        request: &R,
        retry: Retry,
        timeout: Duration,
    ) -> Result<R::Reply, RetryError<CallError>> {
        let request = Request::without_key(request, timeout).map_err(|e| RetryError::Operation {
            attempts: 1,
            earlier: Fate::NotSent,
            source: e.into(),
        })?;
        let asked = self.execute_needing(Need::Requests(R::CHANNEL), retry, |node| {
            let request = request.clone();
            async move { Ok(node.call(request).await?.read::<R>()?) }
        });
        asked.await
    }
}
