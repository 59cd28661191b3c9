//! Serves this node's share of a group: it keeps a future for each shard that it wants or holds, and announces the result.

mod instance;
mod keeper;
mod slots;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::shards::Announcement;
use cluster_manager::{ChannelTaken, Cluster, Context, HandlerError, LinkStream, TypedRequest, stream_fn};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;

use crate::assignment::VERSION;
use crate::group::Group;
use crate::service::Service;
use crate::wire::{self, Answer, Offer, Routed};
use instance::Reply;
use keeper::Keeper;
use slots::Slots;

/// How many shards leave this node at a time. Each has its state in memory twice.
const MOVES_MAX: usize = 16;

/// The longest that a request waits here for a shard that arrives or leaves, before its caller looks again.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// After its last shard, a node that shuts down redirects requests until its announcement has spread.
const LINGER: Duration = Duration::from_millis(300);

pub(crate) fn start<S: Service>(
    cluster: &Cluster,
    group: Arc<Group>,
    following: Arc<DropGuard>,
    service: S,
) -> Result<(), ChannelTaken> {
    if cluster.router().handles_streams(S::Request::CHANNEL) {
        return Err(ChannelTaken { channel: S::Request::CHANNEL });
    }
    let slots = Arc::new(Slots::<S>::new(Arc::clone(&group)));
    let offered = Arc::clone(&slots);
    let asked = Arc::clone(&slots);
    let take_offer = stream_fn(move |from: Context, stream| {
        let slots = Arc::clone(&offered);
        async move {
            let outcome = timeout(S::TIMEOUT, receive(&slots, stream)).await;
            tracing::debug!(group = slots.group.name, from = %from.node(), ?outcome, "a shard was offered");
        }
    });
    cluster.router().answer(move |from: Context, routed| answer(Arc::clone(&asked), from, routed))?;
    cluster.router().on_stream(S::Request::CHANNEL, take_offer)?;
    let work = group.host.delay_shutdown(supervise(slots, Arc::new(service)));
    cluster.spawner().spawn(Box::pin(async move {
        work.await;
        drop(following);
    }));
    Ok(())
}

/// Runs until a shutdown has moved all shards, or the node has stopped.
async fn supervise<S: Service>(slots: Arc<Slots<S>>, service: Arc<S>) {
    let group = &slots.group;
    let moves = Semaphore::new(MOVES_MAX);
    let mut keepers = FuturesUnordered::new();
    let mut is_draining = false;
    let mut revision = None;
    let mut had_quorum = Instant::now();
    let mut logged = None;
    let mut said = Announcement::default();
    said.version = VERSION;
    said.count = group.count;
    while !(is_draining && keepers.is_empty()) {
        tokio::select! {
            biased;
            () = group.host.draining(), if !is_draining => {
                is_draining = true;
                revision = None;
            }
            Some(()) = keepers.next() => continue,
            () = group.changed.notified() => {}
        }
        let latest = group.table().revision();
        if revision.replace(latest) != revision {
            let added = slots.plan(is_draining).into_iter();
            keepers.extend(added.map(|slot| Keeper { slots: &slots, slot, service: &service, moves: &moves }.run()));
        }
        said.weight = if is_draining { 0 } else { group.weight.load(Ordering::Relaxed) };
        let mut stuck = slots.describe(&mut said);
        // A shard that waits for its first lease has no failure to report.
        if keepers.is_empty() || group.host.has_quorum() {
            had_quorum = Instant::now();
        } else if had_quorum.elapsed() >= group.pause_budget {
            stuck = Some("no majority of the voters grants it leases: see its health".into());
        }
        if let Some(problem) = stuck.as_ref().filter(|_| stuck != logged) {
            tracing::warn!(node = %group.own, group = group.name, problem, "shards are stuck");
        }
        logged.clone_from(&stuck);
        said.problem = said.problem.or(stuck);
        group.host.announce(Some(&said));
    }
    group.host.announce(None);
    tokio::time::sleep(LINGER).await;
}

async fn answer<S: Service>(
    slots: Arc<Slots<S>>,
    from: Context,
    routed: Routed<S::Request>,
) -> Result<Answer<Reply<S>>, HandlerError> {
    let group = &slots.group;
    if routed.fingerprint != group.fingerprint || routed.shard >= group.count {
        let words = format!(
            "this channel serves {:?} with {} shards: each group needs a channel of its own",
            group.name, group.count
        );
        return Err(HandlerError::mismatch(words));
    }
    if routed.is_rescue {
        group.table().stand_in(routed.shard);
        group.changed.notify_one();
    }
    let patience = || from.time_left().map_or(WAIT_MAX, |left| WAIT_MAX.min(left / 2));
    if let Some(instance) = slots.instance(routed.shard, patience).await
        && let Some(outcome) = instance.handle(routed.request).await
    {
        return outcome.map(Answer::Done);
    }
    let owner = group.table().expected(routed.shard).filter(|owner| ***owner != group.own).map(ToString::to_string);
    Ok(Answer::Elsewhere(owner))
}

/// Takes a shard's state from its owner. Dropping the stream refuses the offer, which is then repeated.
async fn receive<S: Service>(slots: &Slots<S>, mut stream: LinkStream) -> io::Result<()> {
    let offer = Offer::read(&mut stream).await?;
    let slot =
        slots.get(offer.shard).filter(|slot| offer.fingerprint == slots.group.fingerprint && slot.state().is_wanted);
    let slot = slot.ok_or_else(|| io::Error::other("it is not assigned to this node yet"))?;
    if slot.state().is_backing_off {
        return Err(io::Error::other("this node has just failed to serve it"));
    }
    if !slots.group.host.has_quorum() {
        return Err(io::Error::other("this node reaches no majority of the voters"));
    }
    wire::confirm(&mut stream).await?;
    let state = wire::read_state(&mut stream).await?;
    slot.note_passed(offer.token, state, slots.group.pause_budget / 2);
    wire::confirm(&mut stream).await?;
    stream.shutdown().await
}
