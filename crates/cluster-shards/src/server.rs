//! Serves this node's share of a group.
//!
//! All work waits for a permit before it begins, because work that has begun cannot be taken back:
//!
//! | work | waits for | without a permit |
//! |---|---|---|
//! | a request | its shard's turn, and room among the node's handlers (`admission`) | it is refused while its caller still waits |
//! | a request that has broken its shard repeatedly | the end of its `quarantine` | it is refused at once |
//! | a load | room among the node's loads (`loads`) | its timeout has not begun |
//! | a move | its successor's `probation`, and the permit for its load | the owner goes on serving |
//!
//! The `supervisor` runs a `keeper` for each shard that this node wants or holds. They share `slots` with the handlers here.

mod admission;
mod custody;
mod handover;
mod instance;
mod keeper;
mod lifecycle;
mod loads;
mod probation;
mod quarantine;
mod slots;
mod supervisor;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_manager::internal::shards::Arbiter;
use cluster_manager::pool::internal::answerer;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{ChannelTaken, Cluster, Context, HandlerError, stream_fn};
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;

use crate::group::Group;
use crate::service::Service;
use crate::wire::{self, Answer, Purpose, Routed, Suspect};
use instance::Reply;
use slots::Slots;
use supervisor::Supervisor;

pub(crate) fn start<S: Service>(
    cluster: &Cluster,
    group: Arc<Group>,
    following: Arc<DropGuard>,
    arbiter: Option<Arc<dyn Arbiter>>,
    service: S,
    weight: u32,
) -> Result<(), ChannelTaken> {
    if cluster.router().handles_streams(group.channel) {
        return Err(ChannelTaken { channel: group.channel });
    }
    let slots = Arc::new(Slots::<S>::new(Arc::clone(&group), arbiter));
    let streamed = Arc::clone(&slots);
    let asked = Arc::clone(&slots);
    let take_stream = stream_fn(move |from: Context, stream| {
        let slots = Arc::clone(&streamed);
        async move {
            // An offer waits for its permit, and then for the owner's `save`.
            let limit = S::TIMEOUT.saturating_add(slots.group.pause_budget);
            let outcome = timeout(limit, serve_stream(&slots, &from, stream)).await;
            if let Err(error) = outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                tracing::debug!(group = slots.group.name, from = %from.node(), %error, "an offer or a probe was not taken");
            }
        }
    });
    cluster
        .router()
        .on_request(group.channel, answerer(move |from: Context, routed| answer(Arc::clone(&asked), from, routed)))?;
    cluster.router().on_stream(group.channel, take_stream)?;
    // A request that waits for its shard must end with its caller. The shard itself finishes one that has begun.
    cluster.router().cancel_on_drop(group.channel);
    group.weight.store(weight, Ordering::Relaxed);
    group.host.set_fast_failover(S::FAST_FAILOVER);
    let work = group.host.delay_shutdown(Supervisor::new(slots).run(Arc::new(service)));
    cluster.spawner().spawn(Box::pin(async move {
        work.await;
        drop(following);
    }));
    Ok(())
}

async fn answer<S: Service>(
    slots: Arc<Slots<S>>,
    from: Context,
    routed: Routed<S::Request>,
) -> Result<Answer<Reply<S>>, HandlerError> {
    require_member(&from)?;
    accept(&slots.group, &routed)?;
    let id = wire::read_header(from.headers());
    let suspect = Suspect::of(from.headers());
    let mut request = Some(routed.request);
    let mut closed = None;
    while let Some(instance) = slots.instance(routed.shard, closed.as_ref(), &from, id.is_some()).await {
        // Only now, because a copy of it may have broken the last instance.
        suspect.map_or(Ok(()), |suspect| admit_suspect(&slots, routed.shard, suspect))?;
        if let Some(reply) = instance.handle(&slots.admission, &from, id, &mut request).await? {
            if let Some(suspect) = suspect {
                slots.quarantine.lock().handle_success((routed.shard, suspect));
            }
            return Ok(Answer::Done(reply));
        }
        closed = Some(instance);
    }
    Ok(elsewhere(&slots.group, routed.shard))
}

fn admit_suspect<S: Service>(slots: &Slots<S>, shard: u32, suspect: Suspect) -> Result<(), HandlerError> {
    let Some(pause) = slots.quarantine.lock().pause(Instant::now(), (shard, suspect)) else { return Ok(()) };
    slots.group.host.update_stats(|stats| stats.requests_refused += 1);
    Err(HandlerError::Overloaded(format!(
        "requests like this one keep failing, and each makes shard {shard} load again, so they are refused for another \
         {pause:.1?}: fix what makes the handler fail, or let it reject them"
    )))
}

/// A service cannot see who asks, and a client's certificate may be meant only for watching the cluster.
fn require_member(from: &Context) -> Result<(), HandlerError> {
    if from.is_client() {
        return Err(HandlerError::rejected("only members can use shards: send the request to a handler of one"));
    }
    Ok(())
}

fn accept<R>(group: &Group, routed: &Routed<R>) -> Result<(), HandlerError> {
    if routed.fingerprint != group.fingerprint || routed.shard >= group.count {
        let words = format!(
            "this channel serves {:?} with {} shards: each group needs a channel of its own",
            group.name, group.count
        );
        return Err(HandlerError::mismatch(words));
    }
    if routed.is_rescue {
        group.table.lock().stand_in(routed.shard);
        group.changed.notify_one();
    }
    Ok(())
}

fn elsewhere<T>(group: &Group, shard: u32) -> Answer<T> {
    Answer::Elsewhere(group.table.lock().expected(shard).filter(|owner| ***owner != group.own).map(ToString::to_string))
}

async fn serve_stream<S: Service>(slots: &Slots<S>, from: &Context, stream: LinkStream) -> io::Result<()> {
    require_member(from).map_err(io::Error::other)?;
    let group = &slots.group;
    match wire::read_header(from.headers()).ok_or_else(|| io::Error::other("the stream names no known purpose"))? {
        Purpose::Offer { is_urgent, failures } => {
            handover::receive(slots, from.node(), is_urgent, failures, stream).await
        }
        Purpose::Locate(routed) => {
            accept(group, &routed).map_err(io::Error::other)?;
            let is_served = slots.instance(routed.shard, None, from, false).await.is_some();
            wire::answer_probe(stream, if is_served { Answer::Done(()) } else { elsewhere(group, routed.shard) }).await
        }
        Purpose::Trace { shard, id } => {
            let instance = slots.get(shard).and_then(|slot| slot.state.lock().instance().cloned());
            wire::answer_probe(stream, instance.map(|instance| instance.waits().ahead_of(id)).unwrap_or_default()).await
        }
    }
}
