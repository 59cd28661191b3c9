//! A member as a service of [tower](https://docs.rs/tower).

use std::future::Ready;
use std::task::{Context, Poll, ready};

use cluster_pool::service::{PeerService, Replying};
use cluster_pool::{PeerError, Reply, Request};
use cluster_types::NodeId;
use futures_util::TryFutureExt;
use futures_util::future::{Either, MapErr};
use tower_service::Service;

use super::Cluster;
use crate::error::MessageError;

/// A member that answers requests as a service, also after it was away. The service is ready when one more request may
/// be in flight to the member. While the member is not live, a call fails at once.
///
/// ```
/// use cluster_manager::{Channel, Cluster, MemberService, Request, Router, request_fn};
/// use std::time::Duration;
/// use tower::ServiceExt;
///
/// const ECHO: Channel = Channel(1);
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let router = Router::builder().on_request(ECHO, request_fn(|_from, body| async move { Ok(body) })).build()?;
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).router(router).start().await?;
///
/// let echo: MemberService = cluster.service(cluster.node()); // any member's name will do
/// let reply = echo.oneshot(Request::new(ECHO, "hello", Duration::from_secs(2))).await?;
/// assert_eq!(reply.body, "hello");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct MemberService {
    cluster: Cluster,
    node: NodeId,
    /// Set from readiness to the call.
    ready: Option<PeerService>,
}

impl Cluster {
    /// A member as a service. The layers of tower work with it as they are: timeouts, limits, load shedding, retries by
    /// [`MessageError::fate`](crate::MessageError::fate).
    #[must_use]
    pub fn service(&self, node: &NodeId) -> MemberService {
        MemberService { cluster: self.clone(), node: node.clone(), ready: None }
    }
}

/// Each clone reserves its own capacity.
impl Clone for MemberService {
    fn clone(&self) -> Self {
        self.cluster.service(&self.node)
    }
}

type Asked = MapErr<Replying<Reply, PeerError>, fn(PeerError) -> MessageError>;

impl Service<Request> for MemberService {
    type Response = Reply;
    type Error = MessageError;
    type Future = Either<Asked, Ready<Result<Reply, MessageError>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MessageError>> {
        if self.ready.is_none() {
            self.ready = self.cluster.peer(&self.node).ok().map(|peer| peer.service());
        }
        match &mut self.ready {
            Some(peer) => Poll::Ready(Ok(ready!(peer.poll_ready(cx))?)),
            // The call returns the reason: callers discard a service whose `poll_ready` fails.
            None => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if let Some(own) = self.cluster.0.peers.own(&self.node) {
            let asked: Replying<Reply, PeerError> = Box::pin(async move { own.call(request).await });
            return Either::Left(asked.map_err(MessageError::from));
        }
        let peer = self.ready.take().map_or_else(|| Ok(self.cluster.peer(&self.node)?.service()), Ok);
        match peer {
            Ok(mut peer) => Either::Left(peer.call(request).map_err(MessageError::from)),
            Err(error) => Either::Right(std::future::ready(Err(error))),
        }
    }
}
