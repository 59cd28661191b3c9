//! One request to several replicas, which returns with the first good replies while the other requests go on.
//!
//! While the caller waits, its task drives all requests. Those that are left then become *stragglers*, each in a task
//! that ends at the request's timeout.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_pool::identity::internal::display_chain;
use cluster_pool::internal::ClientInternals;
use cluster_pool::{ConnectionManager, Reply, Request, Spawner, TypedRequest};
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use tokio::sync::oneshot;

use super::traits::Messenger;
use super::{Cluster, WeakCluster};
use crate::error::MessageError;

/// How many bytes the stragglers to one replica may hold.
const STRAGGLER_BYTES_MAX: usize = 32 << 20;

/// What a straggler holds besides its body and headers: its task, and its place among the peer's requests.
const STRAGGLER_OVERHEAD: usize = 4_096;

type Outcome<T> = (NodeId, Result<T, MessageError>);

/// Sends a request to several replicas, and returns as soon as enough of them have replied. Cheap to clone.
///
/// The other requests go on until their timeout, so that a slower replica gets every write too. Those to one replica may
/// hold 32 MiB, where each counts 4 KiB more than its length. Further ones are cancelled when their call returns, and end
/// as [`MessageError::Abandoned`].
///
/// ```
/// use cluster_manager::{Channel, Cluster, TypedRequest};
/// use std::time::Duration;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Get(String);
///
/// impl TypedRequest for Get {
///     const CHANNEL: Channel = Channel(1);
///     type Reply = u64;
/// }
///
/// /// The highest version that two of the three caches of a key have.
/// async fn read(cluster: &Cluster, key: &str) -> Result<Option<u64>, Box<dyn std::error::Error + Send + Sync>> {
///     let placement = cluster.placement(|_member| 1);
///     let (owners, get) = (placement.owners(key, 3), Get(key.to_owned()));
///     let quorum = cluster.quorum_caller().ask(owners, 2, &get, Duration::from_secs(1)).await?;
///     Ok(quorum.replies.into_iter().map(|(_node, version)| version).max())
/// }
/// ```
#[derive(Debug, Clone)]
#[doc(alias = "quorum", alias = "hinted handoff")]
pub struct QuorumCaller {
    route: Route,
    spawner: Arc<dyn Spawner>,
    stragglers: Arc<Stragglers>,
}

#[derive(Debug, Clone)]
enum Route {
    Node(WeakCluster),
    Messenger(Arc<dyn Messenger>),
    Client(ConnectionManager),
}

/// One request of a call that needs two quorums.
pub struct Ask<T> {
    /// The replica. Several requests may go to one.
    pub node: NodeId,
    /// The quorums to which a good reply counts.
    pub counts_in: [bool; 2],
    /// Sends the request when it is first polled.
    pub outcome: BoxFuture<'static, Result<T, MessageError>>,
}

impl<T> fmt::Debug for Ask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask").field("node", &self.node).field("counts_in", &self.counts_in).finish_non_exhaustive()
    }
}

/// The result of a quorum call that has succeeded.
#[derive(Debug)]
#[non_exhaustive]
pub struct QuorumReplies<T> {
    /// The first good replies, as many as were needed, in the order in which they arrived.
    pub replies: Vec<(NodeId, T)>,
    /// The outcomes of all other requests.
    pub others: OtherOutcomes<T>,
}

/// Too many replicas have failed for a quorum. The others may have handled the request, or may still do so.
#[derive(thiserror::Error)]
#[error("no quorum: {needed} good replies were needed, but {reason}")]
#[non_exhaustive]
pub struct NoQuorum<T> {
    /// How many good replies were needed.
    pub needed: usize,
    /// The good replies so far.
    pub replies: Vec<(NodeId, T)>,
    /// The outcomes of all other requests.
    pub others: OtherOutcomes<T>,
    reason: String,
    is_outdated: bool,
}

/// Whether the call has ended because a replica has a newer layout.
#[must_use]
pub const fn is_outdated<T>(failure: &NoQuorum<T>) -> bool {
    failure.is_outdated
}

impl<T> fmt::Debug for NoQuorum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NoQuorum").field("needed", &self.needed).field("reason", &self.reason).finish_non_exhaustive()
    }
}

/// One outcome for each replica whose reply is not in the quorum: first those that have ended, and then the others as they
/// end. Keep a hint for each error. Dropping this cancels no request.
#[derive(Debug)]
pub struct OtherOutcomes<T> {
    ended: VecDeque<Outcome<T>>,
    running: Vec<(NodeId, oneshot::Receiver<Result<T, MessageError>>)>,
}

/// No outcome is ever pinned.
impl<T> Unpin for OtherOutcomes<T> {}

impl<T> OtherOutcomes<T> {
    /// The next outcome; `None` after the last.
    ///
    /// # Cancel safety
    /// Safe: no outcome is lost.
    pub async fn next(&mut self) -> Option<(NodeId, Result<T, MessageError>)> {
        StreamExt::next(self).await
    }
}

impl<T> Stream for OtherOutcomes<T> {
    type Item = (NodeId, Result<T, MessageError>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(outcome) = self.ended.pop_front() {
            return Poll::Ready(Some(outcome));
        }
        for position in 0..self.running.len() {
            if let Poll::Ready(reported) = self.running[position].1.poll_unpin(cx) {
                let (node, _) = self.running.remove(position);
                // Without a report, its task has ended with its runtime.
                let outcome = reported.unwrap_or_else(|_| Err(MessageError::Abandoned { node: node.clone() }));
                return Poll::Ready(Some((node, outcome)));
            }
        }
        if self.running.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    }
}

/// # Calling replicas
impl Cluster {
    /// A handle for requests to several replicas that return with the first good replies. It does not keep the node
    /// alive, so a handler may hold it.
    #[must_use]
    pub fn quorum_caller(&self) -> QuorumCaller {
        let stragglers = Arc::clone(&self.0.stragglers);
        QuorumCaller { route: Route::Node(self.downgrade()), spawner: self.spawner(), stragglers }
    }
}

impl QuorumCaller {
    /// Calls through any messenger, such as a mock. The requests that are left when a call returns run on `spawner`,
    /// such as [`RuntimeSpawner::current`](cluster_pool::transport::RuntimeSpawner::current). A node's own is [`Cluster::quorum_caller`].
    #[must_use]
    pub fn new(messenger: Arc<dyn Messenger>, spawner: Arc<dyn Spawner>) -> Self {
        Self { route: Route::Messenger(messenger), spawner, stragglers: Arc::default() }
    }

    /// Asks all `replicas` at once, and returns with the first `needed` replies. This node may be among them, and a name
    /// that is repeated counts once.
    ///
    /// # Errors
    /// As soon as too many requests have failed, which is after `timeout` at the latest. If there are fewer replicas than
    /// needed, nothing is sent.
    ///
    /// # Cancel safety
    /// Safe: all requests are given up, as [`Cluster::ask`] says. Some may be handled all the same.
    pub async fn ask<'a, R: TypedRequest + Sync>(
        &self,
        replicas: impl IntoIterator<Item = &'a NodeId>,
        needed: usize,
        request: &R,
        timeout: Duration,
    ) -> Result<QuorumReplies<R::Reply>, NoQuorum<R::Reply>> {
        self.ask_counting(replicas, needed, request, timeout, |_| true).await
    }

    /// As [`ask`](Self::ask), but only replies count for which `is_good` is true. The rest are among the
    /// [other outcomes](OtherOutcomes).
    ///
    /// # Errors
    /// As for [`ask`](Self::ask).
    ///
    /// # Cancel safety
    /// As for [`ask`](Self::ask).
    pub async fn ask_counting<'a, R: TypedRequest + Sync>(
        &self,
        replicas: impl IntoIterator<Item = &'a NodeId>,
        needed: usize,
        request: &R,
        timeout: Duration,
        is_good: impl Fn(&R::Reply) -> bool,
    ) -> Result<QuorumReplies<R::Reply>, NoQuorum<R::Reply>> {
        let request = Request::of(request, timeout);
        let len = request.as_ref().map_or(0, len_of);
        let begin = |node: &NodeId| {
            let (call, node) = (request.clone().map(|request| self.route.call(node, request)), node.clone());
            async move { call?.await?.read::<R>().map_err(|source| MessageError::Unreadable { node, source }) }.boxed()
        };
        self.collect(Call::new(replicas, needed, begin)?, len, is_good).await
    }

    /// As [`ask`](Self::ask), with a request of bytes, which may have headers.
    ///
    /// # Errors
    /// As for [`ask`](Self::ask).
    ///
    /// # Cancel safety
    /// As for [`ask`](Self::ask).
    pub async fn call<'a>(
        &self,
        replicas: impl IntoIterator<Item = &'a NodeId>,
        needed: usize,
        request: Request,
    ) -> Result<QuorumReplies<Reply>, NoQuorum<Reply>> {
        let call = Call::new(replicas, needed, |node| self.route.call(node, request.clone()))?;
        self.collect(call, len_of(&request), |_| true).await
    }

    async fn collect<T: Send + 'static>(
        &self,
        mut call: Call<T>,
        len: usize,
        is_good: impl Fn(&T) -> bool,
    ) -> Result<QuorumReplies<T>, NoQuorum<T>> {
        std::future::poll_fn(|cx| call.poll(cx, &is_good)).await;
        let Call { needed, missing, running, good: replies, others, is_outdated } = call;
        let reason = (missing != [0, 0]).then(|| reasons(&others));
        let mut others = OtherOutcomes { ended: others.into(), running: Vec::new() };
        for Ask { node, outcome: request, .. } in running {
            let Some(room) = self.stragglers.admit(&node, len + STRAGGLER_OVERHEAD) else {
                others.ended.push_back((node.clone(), Err(MessageError::Abandoned { node })));
                continue;
            };
            let (report, reported) = oneshot::channel();
            others.running.push((node, reported));
            self.spawner.spawn(Box::pin(async move {
                let outcome = request.await;
                drop(room);
                // The caller may have dropped the other outcomes.
                drop(report.send(outcome));
            }));
        }
        match reason {
            None => Ok(QuorumReplies { replies, others }),
            Some(reason) => {
                let needed = needed[usize::from(missing[0] == 0)];
                Err(NoQuorum { needed, replies, others, reason, is_outdated })
            }
        }
    }
}

/// Runs requests of `len` bytes each until both quorums have what they need. A replica that has a newer layout ends
/// the call at once.
///
/// # Errors
/// As for `ask`.
pub fn gather<T: Send + 'static>(
    caller: &QuorumCaller,
    asks: Vec<Ask<T>>,
    needed: [usize; 2],
    len: usize,
) -> impl Future<Output = Result<QuorumReplies<T>, NoQuorum<T>>> {
    caller.collect(Call::of(asks, needed), len, |_| true)
}

fn len_of(request: &Request) -> usize {
    request.body.len() + request.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

fn reasons<T>(failed: &[Outcome<T>]) -> String {
    let reason = |(node, outcome): &Outcome<T>| match outcome {
        Ok(_) => format!("{node}: its reply does not count"),
        Err(error) => format!("{node}: {}", display_chain(error)),
    };
    format!("too many replicas have failed ({})", Vec::from_iter(failed.iter().map(reason)).join("; "))
}

impl Route {
    fn call(&self, node: &NodeId, request: Request) -> BoxFuture<'static, Result<Reply, MessageError>> {
        match self {
            Self::Node(own) => match own.upgrade() {
                Some(own) => own.call_owned(node, request),
                None => Box::pin(std::future::ready(Err(MessageError::ShuttingDown))),
            },
            Self::Messenger(messenger) => {
                let (messenger, node) = (Arc::clone(messenger), node.clone());
                Box::pin(async move { messenger.call(&node, request).await })
            }
            Self::Client(client) => {
                let (client, node) = (client.clone(), node.clone());
                Box::pin(async move { Ok(client.call_node(&node, request).await?) })
            }
        }
    }
}

/// A call whose caller waits.
struct Call<T> {
    needed: [usize; 2],
    /// The good replies that each quorum still lacks.
    missing: [usize; 2],
    running: Vec<Ask<T>>,
    good: Vec<(NodeId, T)>,
    others: Vec<Outcome<T>>,
    is_outdated: bool,
}

impl<T> Call<T> {
    fn new<'a>(
        replicas: impl IntoIterator<Item = &'a NodeId>,
        needed: usize,
        begin: impl Fn(&NodeId) -> BoxFuture<'static, Result<T, MessageError>>,
    ) -> Result<Self, NoQuorum<T>> {
        let replicas = std::collections::BTreeSet::from_iter(replicas);
        if replicas.len() < needed {
            let others = OtherOutcomes { ended: VecDeque::new(), running: Vec::new() };
            let reason = match replicas.len() {
                1 => "there is only 1 replica to ask".to_owned(),
                count => format!("there are only {count} replicas to ask"),
            };
            return Err(NoQuorum { needed, replies: Vec::new(), others, reason, is_outdated: false });
        }
        let ask = |node: &NodeId| Ask { node: node.clone(), counts_in: [true, false], outcome: begin(node) };
        Ok(Self::of(replicas.into_iter().map(ask).collect(), [needed, 0]))
    }

    const fn of(running: Vec<Ask<T>>, needed: [usize; 2]) -> Self {
        Self { needed, missing: needed, running, good: Vec::new(), others: Vec::new(), is_outdated: false }
    }

    /// Ready once there is a quorum, or can be none. It polls every request, so each begins in the caller's task. It then
    /// has its place among the requests with its order key, and inherits the deadline of the caller's own request.
    fn poll(&mut self, cx: &mut Context<'_>, is_good: impl Fn(&T) -> bool) -> Poll<()> {
        self.running.retain_mut(|ask| {
            let Poll::Ready(outcome) = ask.outcome.poll_unpin(cx) else { return true };
            match outcome {
                Ok(reply) if self.missing != [0, 0] && is_good(&reply) => {
                    self.missing = [0, 1].map(|n| self.missing[n].saturating_sub(ask.counts_in[n].into()));
                    self.good.push((ask.node.clone(), reply));
                }
                other => {
                    self.is_outdated |= matches!(other, Err(MessageError::Unconfirmed { is_outdated: true, .. }));
                    self.others.push((ask.node.clone(), other));
                }
            }
            false
        });
        let is_out_of_reach = |n: usize| self.running.iter().filter(|ask| ask.counts_in[n]).count() < self.missing[n];
        let has_ended = self.missing == [0, 0] || self.is_outdated || is_out_of_reach(0) || is_out_of_reach(1);
        if has_ended { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Bounds the memory of the stragglers to each replica.
#[derive(Debug, Default)]
pub(crate) struct Stragglers {
    /// Only the replicas that have any. Locked to add or to subtract.
    backlogs: Mutex<BTreeMap<NodeId, Backlog>>,
    abandoned: AtomicU64,
}

#[derive(Debug, Default)]
struct Backlog {
    bytes: usize,
    has_warned: bool,
}

/// Returns a straggler's bytes when it is dropped.
struct Room {
    stragglers: Arc<Stragglers>,
    node: NodeId,
    bytes: usize,
}

impl Stragglers {
    /// How many were cancelled for lack of room.
    pub(crate) fn abandoned(&self) -> u64 {
        self.abandoned.load(Ordering::Relaxed)
    }

    /// There is always room for one, however long.
    fn admit(self: &Arc<Self>, node: &NodeId, bytes: usize) -> Option<Room> {
        let mut backlogs = self.backlogs.lock();
        let backlog = backlogs.entry(node.clone()).or_default();
        if backlog.bytes == 0 || backlog.bytes + bytes <= STRAGGLER_BYTES_MAX {
            backlog.bytes += bytes;
            return Some(Room { stragglers: Arc::clone(self), node: node.clone(), bytes });
        }
        let has_warned = std::mem::replace(&mut backlog.has_warned, true);
        drop(backlogs);
        self.abandoned.fetch_add(1, Ordering::Relaxed);
        if !has_warned {
            tracing::warn!(peer = %node, "a replica is 32 MiB behind the quorum calls: further requests to it are cancelled when their call returns");
        }
        None
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        let mut backlogs = self.stragglers.backlogs.lock();
        if let Some(backlog) = backlogs.get_mut(&self.node) {
            backlog.bytes -= self.bytes;
            if backlog.bytes == 0 {
                backlogs.remove(&self.node);
            }
        }
    }
}

/// What `cluster-replicas` needs of [`QuorumCaller`].
pub trait QuorumCallerInternals {
    /// Calls through a client. A request goes to the node that it names, or fails.
    #[must_use]
    fn of_client(client: &ConnectionManager) -> Self;

    /// Sends one request by this caller's route.
    fn call_one(&self, node: &NodeId, request: Request) -> BoxFuture<'static, Result<Reply, MessageError>>;
}

impl QuorumCallerInternals for QuorumCaller {
    fn of_client(client: &ConnectionManager) -> Self {
        Self { route: Route::Client(client.clone()), spawner: Arc::clone(client.spawner()), stragglers: Arc::default() }
    }

    fn call_one(&self, node: &NodeId, request: Request) -> BoxFuture<'static, Result<Reply, MessageError>> {
        self.route.call(node, request)
    }
}
