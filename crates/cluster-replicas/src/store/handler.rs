//! Wraps the application's handler in the checks of the layout.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::pool::internal::answer_with;
use cluster_manager::pool::router::RequestHandler;
use cluster_manager::{Context, HandlerError, TypedRequest};

use super::state::State;
use crate::protocol::fence::{Fence, HEADER, Refusal};

pub(super) struct Fenced<R, F> {
    state: Arc<State>,
    handle: F,
    request: PhantomData<fn(R)>,
}

#[async_trait]
impl<R, F, D> RequestHandler for Fenced<R, F>
where
    R: TypedRequest,
    F: Fn(Context, R) -> D + Send + Sync + 'static,
    D: Future<Output = Result<R::Reply, HandlerError>> + Send,
{
    async fn handle_request(&self, context: &Context, body: Bytes) -> Result<Bytes, HandlerError> {
        let Some(fence) = context.headers().get(HEADER).and_then(Fence::decode) else {
            return Err(HandlerError::rejected(
                "the request names no layout: send it with `Replicas::read` or `write`",
            ));
        };
        let before = self.state.keeper.read().check_before(fence);
        if let Err(refusal) = before {
            return Ok(self.refuse(context, fence, refusal));
        }
        let reply = answer_with(&self.handle, context, body).await?;
        let after = self.state.keeper.read().check_after(fence);
        Ok(match after {
            Ok(()) => fence.seal(Ok(reply)),
            Err(refusal) => self.refuse(context, fence, refusal),
        })
    }
}

impl<R, F> Fenced<R, F> {
    pub(super) const fn new(state: Arc<State>, handle: F) -> Self {
        Self { state, handle, request: PhantomData }
    }

    /// A refusal is a reply, because a client would avoid a store whose handlers fail.
    fn refuse(&self, context: &Context, fence: Fence, refusal: Refusal) -> Bytes {
        let node = &self.state.node;
        node.counts.refused.fetch_add(1, Ordering::Relaxed);
        if refusal == Refusal::Behind && node.version() < fence.version {
            node.want_fetch((!context.is_client()).then(|| context.node()));
        }
        fence.seal(Err(refusal))
    }
}

impl<R, F> fmt::Debug for Fenced<R, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fenced").finish_non_exhaustive()
    }
}
