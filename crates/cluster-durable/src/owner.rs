//! Serves this node's share of a group.
//!
//! One of the `requests`, or a message in `delivery`, takes its key's turn (`locks`), finds its state (`states`), runs the
//! user's code (`handler`), and stages its effects in its shard's journal (`loaded`). Then the turn is free, and the reply waits for
//! the commit. Each of these loops makes one call to the store at a time, for all shards: `commits`, each `reader`, the `pager`
//! of messages, the `sweeper`, and the `poller`, which serves all groups. The `inspector` answers operators.

pub(crate) mod admission;
pub(crate) mod commit;
pub(crate) mod database;
pub(crate) mod health;
pub(crate) mod messages;
pub(crate) mod operator;
pub(crate) mod scheduler;
pub(crate) mod shard;
pub(crate) mod turn;

use std::sync::Arc;

use bytes::Bytes;
use cluster_manager::layers::Layers;
use cluster_manager::shards::Arbiter;
use cluster_manager::{Cluster, HandlerError};
use cluster_shards::{Service, Shard, ShardError, Shards};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::caller::address::Address;
use crate::entity::Entity;
use crate::settings::Settings;
use crate::wire::extension::Extension;
use crate::wire::{Answer, Call, Operation};
use commit::hints::Hints;
#[cfg(feature = "tool")]
pub(crate) use commit::sweeper::INTERVAL as SWEEP_INTERVAL;
use commit::writer::CommitWriter;
use database::Database;
use database::routes::Routes;
use messages::delivery::Delivery;
use messages::poller::Poller;
use operator::inspector::Inspector;
use operator::retry_or_drop::MessageAdmin;
use scheduler::handle::SchedulerHandle;
use scheduler::{Scheduler, Term};
use shard::commit_queue::CommitQueue;
use shard::loaded::{LoadedShard, LoadedShards};
use turn::handler::Handler;
use turn::key_access::States;
use turn::list_keys::Lister;
use turn::request::{IfUnchanged, Requests};

struct Owner<E> {
    inbox: Arc<SchedulerHandle>,
    registry: Arc<LoadedShards>,
    requests: Requests<E>,
    lister: Lister,
    mender: MessageAdmin<E>,
    _loops: DropGuard,
}

pub(crate) fn start<E: Entity>(
    cluster: &Cluster,
    (shards, arbiter): (&Shards<Call<E>>, Option<Arc<dyn Arbiter>>),
    (entity, address): (E, Arc<Address>),
    (database, poller): (Database, Arc<Poller>),
    settings: Settings,
) -> Result<(), ShardError> {
    let (monitor, database) = (Arc::clone(&database.monitor), Arc::new(database));
    let scheduler = Scheduler::new(settings.messages_at_once as usize, E::MESSAGE_TIMEOUT, Instant::now());
    let inbox = SchedulerHandle::new(Arc::clone(&database), scheduler);
    let registry = LoadedShards::new(Arc::clone(&inbox));
    let inspector = Inspector::new::<E>(Arc::clone(&address), Arc::clone(&inbox), Arc::clone(&registry));
    let routes = Routes::new(address, Arc::clone(&database));
    let hints = Hints::new(Arc::clone(&inbox), Arc::clone(&registry), Arc::clone(&routes));
    let committer = CommitQueue::new(Arc::clone(&database));
    let commits =
        CommitWriter::new(Arc::clone(&committer), Arc::clone(&inbox), Arc::clone(&hints), Arc::clone(&routes));
    let is_decodable = |record: Option<&[u8]>| crate::entity::runner::check_state::<E>(record).is_ok();
    let states = Arc::new(States::new(&inbox, Arc::clone(&committer), is_decodable, &settings));
    let handler = Arc::new(Handler { entity, routes, database: Arc::clone(&database) });
    let requests = Requests::new(
        Arc::clone(&handler),
        Arc::clone(&states),
        Arc::clone(&committer),
        Arc::clone(&monitor),
        &settings,
    );
    let delivery = Arc::new(Delivery { handler, states: Arc::clone(&states), inbox: Arc::clone(&inbox) });
    let ended = CancellationToken::new();
    let owner = Owner {
        inbox: Arc::clone(&inbox),
        registry: Arc::clone(&registry),
        requests,
        lister: Lister::new(Arc::clone(&database), Arc::clone(&committer)),
        mender: MessageAdmin { delivery: Arc::clone(&delivery), committer: Arc::clone(&committer) },
        _loops: ended.clone().drop_guard(),
    };
    shards.serve_under(arbiter, owner, settings.weight)?;

    Layers::of(cluster).add(&inspector);
    let place = poller.add(&inbox);
    let readers = states.loops();
    let loops: [BoxFuture<'static, ()>; 8] = [
        Box::pin(commits.run()),
        Box::pin(hints.run()),
        Box::pin(delivery.run(Arc::clone(&registry), cluster.spawner())),
        Box::pin(messages::fetcher::run(Arc::clone(&inbox), Arc::clone(&registry), settings.messages_per_second)),
        Box::pin(commit::sweeper::run(database, registry, committer, (poller, place))),
        Box::pin(inbox.stop_when_draining()),
        Box::pin(monitor.run(move || states.cache_bytes())),
        Box::pin(async move { inspector.census.run().await }),
    ];
    for work in loops.into_iter().chain(readers) {
        let ended = ended.clone();
        cluster.spawner().spawn(Box::pin(async move {
            ended.run_until_cancelled(work).await;
        }));
    }
    Ok(())
}

impl<E: Entity> Service for Owner<E> {
    type Request = Call<E>;
    type State = Arc<LoadedShard>;

    /// Every answer waits until the store has confirmed the token.
    const FAST_FAILOVER: bool = true;

    async fn load(&self, shard: &Shard, _passed: Option<Vec<u8>>) -> Result<Arc<LoadedShard>, HandlerError> {
        let found = self.inbox.database.fence(shard.index(), shard.token()).await.map_err(HandlerError::failed)?;
        Ok(self.registry.open(shard, found))
    }

    fn share(&self, loaded: &Arc<LoadedShard>, _: &Call<E>) -> Option<Arc<LoadedShard>> {
        Some(Arc::clone(loaded))
    }

    async fn handle(
        &self,
        _: &Shard,
        loaded: &mut Arc<LoadedShard>,
        mut call: Call<E>,
    ) -> Result<Answer, HandlerError> {
        let answer = |outcome| Answer { token: loaded.token(), clock: loaded.clock(), outcome };
        let mut if_unchanged = IfUnchanged::Record;
        match Extension::of(&call) {
            None => {}
            Some(Extension::Watch { key, unless }) => {
                (call.key, call.operation) = (key, Operation::Read { unless: Some(unless) });
                if_unchanged = IfUnchanged::Revision;
            }
            Some(Extension::Ask { key, id, attempt, version, request, unread }) => {
                (call.key, call.operation) = (key, Operation::Ask { id, attempt, version, request, unread });
            }
            Some(Extension::Hints(hints)) => {
                self.inbox.update(|scheduler| hints.into_iter().for_each(|hint| scheduler.handle_hint(hint)));
                return Ok(answer(Ok(Bytes::new())));
            }
            Some(Extension::Keys(range)) => return Ok(answer(Box::pin(self.lister.answer(loaded, &range)).await)),
            Some(Extension::Errors(messages)) => return Ok(answer(self.mender.errors(loaded, messages))),
            Some(Extension::Mend(mend)) => return Ok(answer(Box::pin(self.mender.answer(loaded, &mend)).await)),
        }
        Ok(answer(self.requests.answer(loaded, (&call.key, &call.operation), call.patience_ms, if_unchanged).await))
    }

    async fn wind_down(&self, shard: &Shard) {
        self.registry.wind_down(Term { shard: shard.index(), token: shard.token() }).await;
    }
}
