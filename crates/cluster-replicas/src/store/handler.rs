//! Wraps the application's handler in the checks of the layout.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::{Context, HandlerError, RequestHandler};

use super::state::State;
use crate::protocol::fence::{Fence, HEADER, Refusal};

pub(super) struct Fenced {
    pub(super) state: Arc<State>,
    pub(super) inner: Arc<dyn RequestHandler>,
}

#[async_trait]
impl RequestHandler for Fenced {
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
        let reply = self.inner.handle_request(context, body).await?;
        let after = self.state.keeper.read().check_after(fence);
        Ok(match after {
            Ok(()) => fence.seal(Ok(reply)),
            Err(refusal) => self.refuse(context, fence, refusal),
        })
    }
}

impl Fenced {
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

impl fmt::Debug for Fenced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Fenced").field(&self.inner).finish()
    }
}
