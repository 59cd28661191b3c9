//! A peer's typed requests and messages: [`Peer::ask`] and [`Peer::tell`] encode a value, and pass it to the untyped
//! method.
//!
//! Without an order key, the value is encoded only once it is the next to be sent, so callers that wait hold no encoded
//! copy.
//!
//! That is what the `_lazily` methods are for. They take no key, so a value that has one is encoded at once, and goes
//! through the ordinary method.

use std::time::Duration;

use super::CallError;
use crate::message::{Message, Priority, Request, Ticket};
use crate::peer::Peer;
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
            None => self.request_lazily(R::CHANNEL, encode, timeout).await?,
            Some(_) => self.call(encode()?).await?,
        };
        Ok(reply.read::<R>()?)
    }

    /// Queues a typed message, which [`Router::on`](crate::Router::on) serves; see [`send`](Self::send).
    ///
    /// A later request can overtake it, unless you await the ticket or both have the same [key](crate::OrderKey).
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
            None => self.send_lazily(Priority::Normal, || Message::of(message)).await?,
            Some(_) => self.send(Message::of(message)?).await,
        };
        queued.map_err(|rejected| CallError::NotQueued(Box::new(rejected)))
    }
}
