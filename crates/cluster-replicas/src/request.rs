//! The way of a read or a write: one fenced request to each owner, and a new attempt whenever the layout has moved on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::calls::QuorumReplies;
use cluster_manager::internal::{Ask, QuorumCallerInternals, gather, is_outdated};
use cluster_manager::pool::internal::deadline_after;
use cluster_manager::{Headers, MessageError, NodeId, Reply, Request, TypedRequest};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::ReplicaError;
use crate::fetch::why_none;
use crate::node::{Node, Role};
use crate::protocol::fence::{Fence, HEADER, Refusal};
use crate::protocol::layout::{Access, Layout};
use crate::protocol::ring::Slot;

/// A store that is behind needs one round trip and one write to its disk.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

pub(crate) async fn at_quorum<R: TypedRequest + Sync>(
    node: &Arc<Node>,
    access: Access,
    hash: u64,
    request: &R,
    timeout: Duration,
) -> Result<QuorumReplies<R::Reply>, ReplicaError> {
    let deadline = deadline_after(Instant::now(), timeout);
    let mut request = Request::of(request, timeout)?;
    if let Role::Client(_) = node.role {
        request.order_key = None;
    }
    let error = loop {
        // The rare paths are boxed, so that the usual request carries no timers.
        let Some(layout) = node.layout() else {
            if !Box::pin(await_layout(node, deadline)).await {
                break ReplicaError::NoLayout { timeout, reason: why_none(node) };
            }
            request.timeout = deadline.saturating_duration_since(Instant::now());
            continue;
        };
        let route = layout.route(hash, access);
        let attempt = Arc::new(Attempt { node: Arc::clone(node), request: request.clone(), deadline });
        let ask = |(owner, counts_in): (&Slot, _)| {
            let outcome = attempt.ask::<R>(owner.name.clone(), Fence::new(&layout, owner.disk, hash));
            Ask { node: owner.name.clone(), counts_in, outcome: Box::pin(outcome) }
        };
        let asks = route.targets.into_iter().map(ask).collect();
        let failure = match gather(&node.caller, asks, route.needed, request.body.len()).await {
            Ok(replies) => return Ok(replies),
            Err(failure) => failure,
        };
        if !Box::pin(may_begin_again(node, &layout, is_outdated(&failure), deadline)).await {
            break ReplicaError::NoQuorum { version: layout.version(), reason: failure.to_string() };
        }
        request.timeout = deadline.saturating_duration_since(Instant::now());
    };
    node.counts.failed.fetch_add(1, Ordering::Relaxed);
    Err(if node.stopped.is_cancelled() { ReplicaError::Stopped } else { error })
}

/// Returns whether a layout has come in time.
async fn await_layout(node: &Node, deadline: Instant) -> bool {
    let found = async {
        while node.layout().is_none() && !node.stopped.is_cancelled() {
            node.catch_up(0).await;
        }
    };
    timeout_at(deadline, found).await.is_ok() && node.layout().is_some()
}

/// Any failure may be due to an outdated layout, whose stores have all been turned off. The search goes on after the
/// deadline, for the next request.
async fn may_begin_again(node: &Node, layout: &Layout, is_outdated: bool, deadline: Instant) -> bool {
    let _in_time = timeout_at(deadline, node.catch_up(layout.version())).await;
    (is_outdated || node.version() > layout.version()) && Instant::now() < deadline && !node.stopped.is_cancelled()
}

/// What the requests to all owners under one version of the layout share.
struct Attempt {
    node: Arc<Node>,
    request: Request,
    deadline: Instant,
}

impl Attempt {
    /// The future is kept small, because it is copied to the heap for every request.
    fn ask<R: TypedRequest>(
        self: &Arc<Self>,
        owner: NodeId,
        fence: Fence,
    ) -> impl Future<Output = Result<R::Reply, MessageError>> + use<R> {
        let call = self.node.caller.call_one(&owner, fenced(fence, self.request.clone()));
        let attempt = Arc::clone(self);
        async move {
            let reply = match confirm(&attempt.node, &owner, fence, call.await?) {
                Ok(reply) => reply,
                Err(refusal) => Box::pin(attempt.repeat(&owner, fence, refusal)).await?,
            };
            reply.read::<R>().map_err(|source| MessageError::Unreadable { node: owner, source })
        }
    }

    /// Repeats the request while the owner's refusal is one that passes.
    async fn repeat(&self, owner: &NodeId, fence: Fence, mut refusal: Refusal) -> Result<Reply, MessageError> {
        let mut pause = PAUSE_MIN;
        loop {
            // Under a newer layout, the caller may not need this owner at all.
            let is_outdated = refusal == Refusal::Ahead || self.node.version() > fence.version;
            if is_outdated || !refusal.passes() || Instant::now() + 2 * pause >= self.deadline {
                return Err(MessageError::Unconfirmed { node: owner.clone(), reason: refusal.reason(), is_outdated });
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            let mut request = self.request.clone();
            request.timeout = self.deadline.saturating_duration_since(Instant::now());
            refusal = match send_fenced(&self.node, owner, fence, request).await? {
                Ok(reply) => return Ok(reply),
                Err(refusal) => refusal,
            };
        }
    }
}

/// Sends a request once. A reply is returned only if it confirms the fence.
pub(crate) async fn send_fenced(
    node: &Node,
    owner: &NodeId,
    fence: Fence,
    request: Request,
) -> Result<Result<Reply, Refusal>, MessageError> {
    let reply = node.caller.call_one(owner, fenced(fence, request)).await?;
    Ok(confirm(node, owner, fence, reply))
}

fn fenced(fence: Fence, request: Request) -> Request {
    request.with_headers(Headers::from_iter([(HEADER, fence.encode().as_flattened())]))
}

fn confirm(node: &Node, owner: &NodeId, fence: Fence, mut reply: Reply) -> Result<Reply, Refusal> {
    let outcome = fence.unseal(&mut reply.body);
    if outcome == Err(Refusal::Ahead) && node.version() <= fence.version {
        node.want_fetch(Some(owner));
    }
    outcome.map(|()| reply)
}
