//! The serving side: this node's share of a group. Each key is an actor, and its changes reach the store by group commit.
//!
//! ```text
//! caller ──▶ admission ──▶ turn ──▶ shard ──▶ commit ──▶ database ──▶ store
//!            locks and     runs the journal   one call   timeouts,      │
//!            budgets       handler            for all    staleness      │
//!                           ▲  ▲                                        │
//!                operator ──┘  └── messages, as the scheduler says ◀────┘
//! ```
//!
//! `admission`, `health`, `shard`, `scheduler` and `database` define the state, which the `context` gathers. `term`,
//! `turn`, `commit`, `messages`, `operator`, `replacement` and `yielding` do the work, and each takes that context.
//!
//! This file only wires them up: a new background loop goes into `start`, and a new kind of call into `Owner::answer`.
//!
//! A *group* is the keys of one entity type, divided into shards. A *request* has a caller that waits for the answer. A
//! *message* was left in the store by a handler, and has no caller. A *turn* is one key's handling of either.

mod admission;
pub(crate) mod commit;
pub(crate) mod context;
pub(crate) mod database;
mod health;
pub(crate) mod messages;
mod operator;
mod replacement;
mod scheduler;
mod shard;
mod term;
mod turn;
mod yielding;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::internal::layers::Layers;
use cluster_manager::internal::shards::Arbiter;
use cluster_manager::{Cluster, HandlerError};
use cluster_shards::internal::ShardsInternals;
use cluster_shards::{Service, Shard, ShardError};
use futures_util::future::BoxFuture;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::readiness::UsableStore;
use crate::wire::extension::Extension;
use crate::wire::{Answer, Ask, Call, Operation, Refusal};
use commit::hints::Hints;
use commit::sweeper;
use commit::writer::CommitWriter;
use context::GroupContext;
use messages::poller::Poller;
use messages::{delivery, fetcher, survey};
use operator::inspector::Inspector;
use operator::retry_or_drop;
use shard::loaded::LoadedShard;
use turn::list_keys;
use turn::read::IfUnchanged;

/// The service that `cluster-shards` calls.
struct Owner {
    group: Arc<GroupContext>,
    /// Ends the background loops with the service.
    _loops: DropGuard,
    /// Counts the store for readiness, unless an arbiter does.
    _usable: Option<UsableStore>,
}

/// Serves a group until the node stops. The `arbiter` grants each shard to one node at a time. Without it, the
/// cluster's voters do. The `poller` looks for the due messages of all groups in the same store.
pub(crate) fn start(
    cluster: &Cluster,
    group: &Arc<GroupContext>,
    poller: Arc<Poller>,
    arbiter: Option<Arc<dyn Arbiter>>,
    usable: Option<UsableStore>,
) -> Result<(), ShardError> {
    let context = || Arc::clone(group);
    let hints = Arc::new(Hints::new(context()));
    let writer = CommitWriter::new(context(), Arc::clone(&hints));
    let ended = CancellationToken::new();
    let owner = Owner { group: context(), _loops: ended.clone().drop_guard(), _usable: usable };
    group.address.shards.serve_under(arbiter, owner, group.settings.weight)?;

    let inspector = Arc::new(Inspector::new(cluster, context()));
    Layers::of(cluster).add(&inspector);
    let index = poller.add(group);
    let monitored = context();
    let loops: [BoxFuture<'static, ()>; 11] = [
        Box::pin(writer.run()),
        Box::pin(hints.run()),
        Box::pin(delivery::run(context(), cluster.spawner())),
        Box::pin(fetcher::run(context())),
        Box::pin(survey::run(context())),
        Box::pin(sweeper::run(context(), move |round| round % poller.groups() == index)),
        Box::pin(delivery::stop_when_draining(context())),
        Box::pin(async move { monitored.monitor.run(|| monitored.cache.lock().bytes()).await }),
        Box::pin(inspector.run()),
        Box::pin(replacement::run(context())),
        Box::pin(yielding::run(context(), cluster.config().swim.budget.total())),
    ];
    for work in loops.into_iter().chain(group.readers.loops()) {
        let ended = ended.clone();
        cluster.spawner().spawn(Box::pin(async move {
            ended.run_until_cancelled(work).await;
        }));
    }
    Ok(())
}

impl Owner {
    /// The rare calls are boxed, so that they do not enlarge the future of every request.
    async fn answer(&self, shard: &Arc<LoadedShard>, mut call: Call) -> Result<Bytes, Refusal> {
        let group = &*self.group;
        let mut if_unchanged = IfUnchanged::Record;
        // The bytes of a `Call` cannot change, so each further kind of call travels inside one, as an `Extension`.
        match Extension::of(&call) {
            None => {}
            Some(Extension::Watch { key, unless }) => {
                call = Call { key, operation: Operation::Read { unless: Some(unless) }, ..call };
                if_unchanged = IfUnchanged::Revision;
            }
            Some(Extension::Ask { key, id, attempt, version, request, unread }) => {
                call = Call { key, operation: Operation::Ask(Ask { id, attempt, version, request, unread }), ..call };
            }
            Some(Extension::Hints(hints)) => {
                group.scheduler.update(|scheduler| hints.into_iter().for_each(|hint| scheduler.handle_hint(hint)));
                return Ok(Bytes::new());
            }
            Some(Extension::Keys(range)) => return Box::pin(list_keys::answer(group, shard, &range)).await,
            Some(Extension::Errors(messages)) => return retry_or_drop::last_errors(group, shard, messages),
            Some(Extension::Mend(mend)) => return Box::pin(retry_or_drop::answer(group, shard, &mend)).await,
        }
        turn::answer(group, shard, &call, if_unchanged).await
    }
}

impl Service for Owner {
    type Request = Call;
    type State = Arc<LoadedShard>;

    /// A second owner does no harm, because every answer waits until the store has confirmed the fencing token.
    const FAST_FAILOVER: bool = true;

    async fn load(&self, shard: &Shard, _passed: Option<Vec<u8>>) -> Result<Self::State, HandlerError> {
        term::begin(&self.group, shard).await.map_err(HandlerError::failed)
    }

    /// The calls of a shard run concurrently, since each key has a lock of its own.
    fn share(&self, shard: &Self::State, _: &Call) -> Option<Self::State> {
        Some(Arc::clone(shard))
    }

    async fn handle(&self, _: &Shard, shard: &mut Self::State, call: Call) -> Result<Answer, HandlerError> {
        let outcome = self.answer(shard, call).await;
        Ok(Answer { token: shard.token(), clock: shard.clock(), outcome })
    }

    fn wind_down_time_max(&self) -> Duration {
        self.group.settings.message_drain_time
    }

    async fn wind_down(&self, shard: &Shard) {
        term::wind_down(&self.group, shard).await;
    }

    async fn finish_shard_tasks(&self, shard: &Shard) {
        term::await_cleared_marks(&self.group, shard).await;
    }
}
