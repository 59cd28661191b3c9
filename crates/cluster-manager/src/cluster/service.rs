//! A member as a service of [tower](https://docs.rs/tower).

use std::fmt;
use std::future::Ready;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster_pool::peer::{PeerError, PeerState};
use cluster_pool::service::PeerService;
use cluster_pool::{Peer, Reply, Request};
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use futures_util::TryFutureExt;
use futures_util::future::{BoxFuture, Either, MapErr};
use tower_service::Service;

use super::Cluster;
use crate::error::MessageError;

/// A member that answers requests as a service, also after it was away. The service is ready when one more request may
/// be in flight to the member. While the member is not live, a call fails at once; behind a load balancer, use
/// [`wait_for_ready`](Self::wait_for_ready).
///
/// ```
/// use cluster_manager::calls::MemberService;
/// use cluster_manager::{request_fn, Channel, Cluster, Request, Router};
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
pub struct MemberService {
    cluster: Cluster,
    node: NodeId,
    /// Set from readiness to the call.
    ready: Option<(Peer, PeerService)>,
    waits: bool,
    /// Set while the service is not ready because of the member. Never locked: the mutex makes this type `Sync`.
    absence: Option<Mutex<BoxFuture<'static, ()>>>,
}

impl fmt::Debug for MemberService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberService").field("node", &self.node).field("waits", &self.waits).finish_non_exhaustive()
    }
}

/// # Calling through tower
impl Cluster {
    /// A member as a service. The layers of tower work with it as they are: timeouts, limits, load shedding, retries by
    /// [`MessageError::fate`](crate::MessageError::fate).
    #[must_use]
    pub fn service(&self, node: &NodeId) -> MemberService {
        MemberService { cluster: self.clone(), node: node.clone(), ready: None, waits: false, absence: None }
    }
}

impl MemberService {
    /// Makes the service not ready while the member is not live or its circuit breaker is open, instead of failing
    /// calls at once. A load balancer such as tower's `Balance` needs this: it avoids only services that are not
    /// ready, and a member that fails at once looks like the least loaded. Put a timeout around the wait.
    #[must_use]
    pub fn wait_for_ready(self) -> Self {
        Self { waits: true, ..self }
    }

    fn poll_present(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.absence.is_none() && self.waits && absence(&self.cluster, &self.node).is_some() {
            self.absence = Some(Mutex::new(Box::pin(until_present(self.cluster.clone(), self.node.clone()))));
        }
        if let Some(absence) = &mut self.absence {
            // Gives back the reserved place.
            self.ready = None;
            ready!(absence.get_mut().as_mut().poll(cx));
            self.absence = None;
        }
        Poll::Ready(())
    }

    /// The peer of a member that has failed stays closed, also when the member is back.
    fn take_ready(&mut self) -> Result<(Peer, PeerService), MessageError> {
        if let Some(open) = self.ready.take().filter(|(peer, _)| !peer.is_closed()) {
            return Ok(open);
        }
        let peer = self.cluster.0.held.peers.get(&self.node)?;
        Ok((peer.clone(), peer.service()))
    }
}

/// Why a call would fail at once.
enum Absence {
    NotLive,
    BreakerOpen,
}

/// The end of a breaker's pause is not an event, so it is looked for this often.
const BREAKER_LOOK: Duration = Duration::from_millis(100);

fn absence(cluster: &Cluster, node: &NodeId) -> Option<Absence> {
    match cluster.0.held.peers.get(node) {
        Err(MessageError::NotAMember { .. }) => Some(Absence::NotLive),
        Err(_itself_or_ending) => None,
        Ok(_) if !cluster.member(node.as_str()).is_some_and(|member| member.state.is_live()) => Some(Absence::NotLive),
        Ok(peer) => (peer.state() == PeerState::BreakerOpen).then_some(Absence::BreakerOpen),
    }
}

/// Also returns when this node ends: the call then says so.
async fn until_present(cluster: Cluster, node: NodeId) {
    let mut events = cluster.subscribe();
    loop {
        match absence(&cluster, &node) {
            Some(Absence::NotLive) if events.recv().await.is_some() => {}
            Some(Absence::BreakerOpen) => tokio::time::sleep(BREAKER_LOOK).await,
            _ => return,
        }
    }
}

/// Each clone reserves its own capacity.
impl Clone for MemberService {
    fn clone(&self) -> Self {
        Self { waits: self.waits, ..self.cluster.service(&self.node) }
    }
}

type Asked = MapErr<BoxFuture<'static, Result<Reply, PeerError>>, fn(PeerError) -> MessageError>;

impl Service<Request> for MemberService {
    type Response = Reply;
    type Error = MessageError;
    type Future = Either<Asked, Ready<Result<Reply, MessageError>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), MessageError>> {
        ready!(self.poll_present(cx));
        self.ready = self.take_ready().ok();
        match &mut self.ready {
            Some((_, service)) => Poll::Ready(Ok(ready!(service.poll_ready(cx))?)),
            // The call returns the reason: callers discard a service whose `poll_ready` fails.
            None => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request) -> Self::Future {
        if let Some(own) = self.cluster.0.held.peers.own(&self.node) {
            let asked: BoxFuture<'static, Result<Reply, PeerError>> = Box::pin(async move { own.call(request).await });
            return Either::Left(asked.map_err(MessageError::from));
        }
        match self.take_ready() {
            Ok((_, mut service)) => Either::Left(service.call(request).map_err(MessageError::from)),
            Err(error) => Either::Right(std::future::ready(Err(error))),
        }
    }
}
