//! The way of a request to its shard's owner.

mod search;
mod suspects;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_manager::pool::internal::deadline_after;
use cluster_manager::pool::internal::limiter::{Limiter, Permit};
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Fate, MessageError, NodeId, Request, TypedRequest};
use cluster_sites::planted;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cycles::{HANDLER, Handler};
use crate::error::ShardError;
use crate::group::Group;
use crate::wire::{self, Answer, Edge, Routed};
use search::{Outage, Search, next_pause};
use suspects::{Suspects, suspect_of};

/// An eighth of what may be in flight to one member, so that a shard that hangs leaves room for the others.
const IN_FLIGHT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What a request counts beside its body, as in the pool's budgets.
const REQUEST_OVERHEAD: usize = 1024;

pub(crate) struct Caller {
    group: Arc<Group>,
    /// By shard, made on first use.
    queues: Box<[OnceLock<Queue>]>,
    searches: mpsc::Sender<Search>,
}

/// What this node's requests to one shard wait for.
struct Queue {
    in_flight: Arc<Limiter>,
    outage: Mutex<Option<Outage>>,
    suspects: Mutex<Suspects>,
}

impl Caller {
    /// The future looks for the owners of shards that requests wait for.
    pub(crate) fn new(group: Arc<Group>) -> (Self, impl Future<Output = ()>) {
        // Never full: a shard has one search at a time.
        let (searches, requested) = mpsc::channel(group.count as usize);
        let searching = search::run_all(Arc::clone(&group), requested);
        let queues = (0..group.count).map(|_| OnceLock::new()).collect();
        (Self { group, queues, searches }, searching)
    }

    fn queue(&self, shard: u32) -> &Queue {
        self.queues[shard as usize].get_or_init(|| Queue {
            in_flight: Limiter::new(IN_FLIGHT_BYTES_MAX),
            outage: Mutex::default(),
            suspects: Mutex::default(),
        })
    }

    /// `key` is the hash of the request's key.
    pub(crate) async fn ask<R: TypedRequest + Sync>(
        &self,
        shard: u32,
        key: Option<u64>,
        request: R,
        timeout: Duration,
    ) -> Result<R::Reply, ShardError> {
        let mut now = Instant::now();
        let deadline = deadline_after(now, timeout);
        // A last attempt without time for its answer would turn "not handled" into "unknown".
        let last_attempt = deadline - (deadline - now).min(self.group.pause_budget) / 8;
        let mut routed = Routed { fingerprint: self.group.fingerprint, shard, is_rescue: false, request };
        let mut outage = self.outage(shard, None);
        let mut pause = Duration::ZERO;
        let reason = loop {
            if let Some(outage) = outage {
                // Boxed, so that the usual request carries no timer.
                let wait = Box::pin(async {
                    timeout_at(last_attempt, async { tokio::join!(biased; outage.ended(), sleep(pause)) }).await
                });
                if wait.await.is_err() {
                    break outage.reason();
                }
                now = Instant::now();
            }
            let missed = match self.attempt(&mut routed, key, now, deadline).await? {
                Ok(reply) => return Ok(reply),
                Err(missed) => missed,
            };
            now = Instant::now();
            if now >= last_attempt {
                break missed;
            }
            outage = self.outage(shard, Some(missed));
            pause = next_pause(pause);
        };
        let reason = self.group.table.lock().obstacle(shard).unwrap_or(reason);
        Err(ShardError::Unavailable { group: self.group.name.clone(), shard, timeout, reason })
    }

    /// The outage that a shard is in. A request that has missed the owner begins one.
    fn outage(&self, shard: u32, missed: Option<String>) -> Option<Outage> {
        let mut outage = self.queue(shard).outage.lock();
        outage.take_if(|outage| outage.has_ended());
        if outage.is_none() {
            let (search, begun) = Search::new(shard, missed?);
            // If the node has stopped, the outage ends at once.
            let _ = self.searches.try_send(search);
            *outage = Some(begun);
        }
        outage.clone()
    }

    /// The inner error says why the request was not handled this time.
    async fn attempt<R: TypedRequest + Sync>(
        &self,
        routed: &mut Routed<R>,
        key: Option<u64>,
        now: Instant,
        deadline: Instant,
    ) -> Result<Result<R::Reply, String>, MessageError> {
        let group = &self.group;
        let shard = routed.shard;
        let cluster = group.cluster.upgrade().ok_or(MessageError::ShuttingDown)?;
        let Some(route) = group.table.lock().route(shard) else { return Ok(Err("no owner is known".into())) };
        routed.is_rescue = route.is_rescue;
        let mut request = Request::of(routed, deadline - now)?;
        let Queue { in_flight, suspects, .. } = self.queue(shard);
        let weight = request.body.len() + REQUEST_OVERHEAD;
        let handler = HANDLER.try_with(Handler::clone);
        let _edge;
        let _permit;
        if let Ok(handler) = &handler {
            // It does not wait here, where no search for a cycle would find it.
            let id = handler.next_id(group);
            request.headers = wire::header(&id);
            _edge =
                handler.waits.add_outgoing(Edge { id, node: route.to.to_string(), channel: group.channel.0, shard });
        } else if let Some(permit) = in_flight.try_acquire(weight) {
            _permit = permit;
        } else {
            // A caller that waits holds no second copy.
            drop(request);
            _permit = self.admit(shard, &route.to, weight, deadline - (deadline - now) / 4).await?;
            if !group.table.lock().is_counted(&route.to) {
                return Ok(Err(format!("{} is no longer a server of the group", route.to)));
            }
            request = Request::of(routed, deadline - Instant::now())?;
        }
        let suspect = suspects.lock().find(|| suspect_of(key, &routed.request, &request.body));
        if let Some(suspect) = suspect {
            suspect.mark(&mut request.headers);
        }
        request.channel = group.channel;
        let outcome = tokio::select! {
            biased;
            outcome = cluster.call(&route.to, request) => outcome,
            // The last survivor declares nobody failed, so only the timeout would end its calls to an evicted member.
            () = group.until_uncounted(&route.to), if route.is_restricted => {
                return Err(PeerError::Timeout { node: NodeId::clone(&route.to), timeout: now.elapsed() }.into());
            }
        };
        let error = match outcome {
            Err(error) => error,
            Ok(reply) => {
                return match reply.read::<Routed<R>>() {
                    Ok(Answer::Done(reply)) => {
                        if let Some(suspect) = suspect {
                            suspects.lock().remove(suspect);
                        }
                        Ok(Ok(reply))
                    }
                    Ok(Answer::Elsewhere(owner)) => Ok(Err(search::redirect(group, shard, &route.to, owner))),
                    Err(source) => Err(MessageError::Unreadable { node: NodeId::clone(&route.to), source }),
                };
            }
        };
        let is_rejected = matches!(error, MessageError::Peer(PeerError::Refused { code: CloseCode::REFUSED, .. }));
        if let Some(suspect) = suspect.filter(|_| is_rejected) {
            suspects.lock().remove(suspect);
        }
        let may_have_broken_shard =
            matches!(error, MessageError::Peer(PeerError::HandlerFailed { .. } | PeerError::Timeout { .. }));
        if may_have_broken_shard {
            let body = if key.is_none() { Request::of(routed, Duration::ZERO)?.body } else { Default::default() };
            suspects.lock().add(suspect_of(key, &routed.request, &body));
        }
        let is_absent = search::note_error(group, shard, &route.to, &error);
        if is_absent || (error.fate() == Fate::MaybeDelivered && planted!(RepeatsUnknown)) {
            return Ok(Err(error.to_string()));
        }
        Err(error)
    }

    async fn admit(&self, shard: u32, to: &NodeId, weight: usize, deadline: Instant) -> Result<Permit, PeerError> {
        self.queue(shard).in_flight.acquire(deadline, || weight, |_| false).await.map_err(|_denied| {
            let words = format!("{IN_FLIGHT_BYTES_MAX} bytes of requests to shard {shard} are in flight");
            PeerError::Refused { node: to.clone(), code: CloseCode::OVERLOADED, words }
        })
    }
}
