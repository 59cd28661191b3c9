//! Runs handlers on another spawner than the links, as `RouterBuilder::run_on` asks, so that application code delays no
//! packets even if it blocks.
//!
//! [`Spawned`] wraps a handler and is one itself. It spawns each call, and passes the result, a panic or a cancellation
//! across.
//!
//! A task-local does not follow a future into another task, so the context is set again there. A new handler trait
//! needs an implementation here that goes through `Spawned::run`.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_transport::Spawner;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::panics::catch_panics;
use super::traits::{Handled, HandlerError, MessageHandler, RequestHandler, StreamHandler};
use crate::link::LinkStream;
use crate::message::Received;

/// A handler that runs on another spawner. Cancelling it here cancels it there.
pub(crate) struct Spawned<H: ?Sized> {
    handler: Arc<H>,
    spawner: Arc<dyn Spawner>,
}

impl<H: ?Sized> Spawned<H> {
    pub(crate) const fn new(handler: Arc<H>, spawner: Arc<dyn Spawner>) -> Self {
        Self { handler, spawner }
    }

    /// Returns `None` if the spawner's runtime is gone. A panic there is raised again here with the same message.
    async fn run<T: Send + 'static>(
        &self,
        context: &Context,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let work = context.clone().run(work);
        let (done, outcome) = oneshot::channel();
        let given_up = CancellationToken::new();
        let _guard = given_up.clone().drop_guard();
        self.spawner.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = given_up.cancelled() => {}
                // The closure ignores how long each poll has held its thread, because a handler may block on this
                // runtime. Sending fails only if the caller has just gone.
                result = catch_panics(work, |_held| {}) => drop(done.send(result)),
            }
        }));
        match outcome.await.ok()? {
            Ok(result) => Some(result),
            Err(words) => std::panic::resume_unwind(Box::new(words)),
        }
    }
}

impl<H: fmt::Debug + ?Sized> fmt::Debug for Spawned<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Spawned").field(&&*self.handler).finish()
    }
}

/// The error if the other runtime has ended. It is `Failed`, because the handler may have begun.
fn gone() -> HandlerError {
    HandlerError::failed("the application has ended")
}

#[async_trait]
impl MessageHandler for Spawned<dyn MessageHandler> {
    async fn handle_message(&self, context: &Context, message: Received) -> Result<(), HandlerError> {
        let (handler, cloned) = (Arc::clone(&self.handler), context.clone());
        let work = async move { handler.handle_message(&cloned, message).await };
        self.run(context, work).await.unwrap_or(Err(gone()))
    }
}

#[async_trait]
impl RequestHandler for Spawned<dyn RequestHandler> {
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        let (handler, cloned) = (Arc::clone(&self.handler), context.clone());
        let work = async move {
            // The request may have waited long for the other runtime.
            if cloned.is_abandoned() {
                return Err(HandlerError::rejected("its caller has gone"));
            }
            handler.handle_request(&cloned, body).await
        };
        self.run(context, work).await.unwrap_or(Err(gone()))
    }
}

#[async_trait]
impl StreamHandler for Spawned<dyn StreamHandler> {
    async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        let (handler, cloned) = (Arc::clone(&self.handler), context.clone());
        // If the runtime is gone, the stream is dropped with the task, which resets it.
        let _ended = self.run(context, async move { handler.handle_stream(&cloned, stream).await }).await;
    }
}
