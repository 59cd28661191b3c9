//! Peers and handlers as [tower](https://docs.rs/tower) services, for use with its layers.
//!
//! [`PeerService`] is the calling side. [`service_handler`] and [`load_shedding_handler`] are the serving side.
//!
//! Tower asks a service whether it is ready before it gives it a request. On the calling side, readiness is a permit of
//! the peer's `requests_max`. On the serving side, the error decides whether the caller may retry: `Rejected` promises
//! that nothing was done, so it is returned only before the service is called. `Failed` says that the
//! request may have had an effect.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::internal::display_chain;
use cluster_types::internal::sync::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::PollSemaphore;
use tower_service::Service;

use crate::handler::context::Context;
use crate::handler::traits::{Handled, HandlerError, RequestHandler};
use crate::message::Request;
use crate::peer::{Peer, PeerError, Reply};

/// A [`Peer`] as a service for requests. It is ready when one more request may be
/// [in flight](crate::PeerConfig::requests_max), and then reserves a permit for it. A request whose order key is busy
/// returns that permit, and waits for another when its turn has come.
///
/// [`PeerError::fate`] tells whether a failed request is safe to repeat.
pub struct PeerService {
    peer: Peer,
    permits: PollSemaphore,
    /// Held from readiness until the call.
    permit: Option<OwnedSemaphorePermit>,
}

impl Peer {
    /// This peer as a tower service.
    #[must_use]
    pub fn service(&self) -> PeerService {
        PeerService { peer: self.clone(), permits: PollSemaphore::new(self.request_permits()), permit: None }
    }
}

impl fmt::Debug for PeerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PeerService").field(&self.peer).finish()
    }
}

/// A clone reserves its own permits.
impl Clone for PeerService {
    fn clone(&self) -> Self {
        self.peer.service()
    }
}

impl Service<Request> for PeerService {
    type Response = Reply;
    type Error = PeerError;
    type Future = Pin<Box<dyn Future<Output = Result<Reply, PeerError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), PeerError>> {
        if self.permit.is_none() {
            // The semaphore is never closed.
            self.permit = ready!(self.permits.poll_acquire(cx));
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let (peer, permit) = (self.peer.clone(), self.permit.take());
        // This is `Peer::call`, except that a permit spares it the wait for `requests_max`. It may still wait for its
        // bytes, and keeps the permit meanwhile. The timeout begins at the future's first poll, so the wait in
        // `poll_ready` has no limit.
        Box::pin(async move { peer.call_with_permit(request, permit).await })
    }
}

/// A request as a service receives it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Inbound {
    /// The sender, the deadline and the headers.
    pub context: Context,
    /// The request's body.
    pub body: Bytes,
}

impl Inbound {
    /// A request, for a test of a service.
    pub fn new(context: Context, body: impl Into<Bytes>) -> Self {
        Self { context, body: body.into() }
    }
}

/// Serves a channel's requests with a service. Each request uses a clone of it and waits until that is ready. If the
/// clone fails to become ready, the request is answered with [`HandlerError::Rejected`].
///
/// A [`HandlerError`] from the call is passed on. Any other error is [`HandlerError::Failed`], even the `Overloaded` of
/// tower's `load_shed`: it may come from a call that the service made after it had done something. To shed load so that
/// callers may retry, use [`load_shedding_handler`].
pub fn service_handler<S>(service: S) -> Arc<dyn RequestHandler>
where
    S: Service<Inbound, Response = Bytes> + Clone + Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    S::Future: Send,
{
    Arc::new(Serves { service: Mutex::new(service), sheds_load: false })
}

/// As [`service_handler`], but a request for which the service is not ready at once is answered with
/// [`HandlerError::Rejected`]. The service has not seen it, so the caller may send it elsewhere.
pub fn load_shedding_handler<S>(service: S) -> Arc<dyn RequestHandler>
where
    S: Service<Inbound, Response = Bytes> + Clone + Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    S::Future: Send,
{
    Arc::new(Serves { service: Mutex::new(service), sheds_load: true })
}

const CALLER_GONE: &str = "its caller has gone";

/// A tower service as a handler of requests.
struct Serves<S> {
    /// Locked only to clone it.
    service: Mutex<S>,
    /// Whether a request is rejected if the service is not ready, instead of waiting.
    sheds_load: bool,
}

impl<S> fmt::Debug for Serves<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Serves")
    }
}

#[async_trait]
impl<S> RequestHandler for Serves<S>
where
    S: Service<Inbound, Response = Bytes> + Clone + Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    S::Future: Send,
{
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        let mut service = self.service.lock().clone();
        let ready = poll_fn(|cx| match service.poll_ready(cx) {
            Poll::Pending if self.sheds_load => Poll::Ready(Err(HandlerError::rejected("the service is overloaded"))),
            polled => polled.map_err(|error| HandlerError::rejected(display_chain(&*error.into()))),
        });
        // A task that has used up its budget in tokio's cooperative scheduling would find every service busy.
        let ready = tokio::task::unconstrained(ready);
        tokio::select! {
            biased;
            ready = ready => ready?,
            () = async { context.cancellation().cancelled().await } => {
                return Err(HandlerError::rejected(CALLER_GONE));
            }
        }
        // The service has not seen the request, so it must not begin it now.
        if context.is_abandoned() {
            return Err(HandlerError::rejected(CALLER_GONE));
        }
        let answered = service.call(Inbound { context: context.clone(), body }).await;
        answered.map_err(|error| {
            let error = error.into();
            // An error from a handler is passed on unchanged.
            match error.downcast::<HandlerError>() {
                Ok(error) => *error,
                Err(other) => HandlerError::failed(display_chain(&*other)),
            }
        })
    }
}
