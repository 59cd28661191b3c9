//! Serves this node's share of a group.
//!
//! One of the `requests`, or a message in `delivery`, takes its key's turn (`locks`), finds its state (`states`), runs the
//! user's code (`handler`), and stages its effects in its shard's journal (`loaded`). Then the turn is free, and the reply waits for
//! the commit. Each of these loops makes one call to the store at a time, for all shards: `commits`, each `reader`, the `pager`
//! of messages, the `sweeper`, and the `poller`, which serves all groups.

mod calls;
mod commits;
mod committer;
mod database;
mod delivery;
mod handler;
mod hints;
mod inbox;
mod loaded;
mod locks;
mod monitor;
mod opening;
mod origin;
mod pager;
mod patience;
mod poller;
mod proof;
mod reader;
mod requests;
mod room;
mod states;
mod sweeper;
mod timekeeper;

use std::sync::Arc;

use bytes::Bytes;
use cluster_manager::{Cluster, HandlerError};
use cluster_shards::{Service, Shard, ShardError, Shards};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::entity::Entity;
use crate::extension::Extension;
use crate::scheduler::{Scheduler, Term};
use crate::settings::Settings;
use crate::wire::{Answer, Call, Operation};
use commits::Commits;
use committer::Committer;
use database::Database;
use delivery::Delivery;
use handler::Handler;
use hints::Hints;
use inbox::Inbox;
use loaded::{Loaded, Registry};
pub(crate) use opening::Opening;
use poller::Poller;
use requests::{IfUnchanged, Requests};
use states::States;

struct Owner<E> {
    inbox: Arc<Inbox>,
    registry: Arc<Registry>,
    requests: Requests<E>,
    _loops: DropGuard,
}

fn start<E: Entity>(
    cluster: &Cluster,
    shards: &Shards<Call<E>>,
    entity: E,
    (database, poller): (Database, Arc<Poller>),
    settings: Settings,
) -> Result<(), ShardError> {
    let (bug, monitor, database) = (settings.bug, Arc::clone(&database.monitor), Arc::new(database));
    let scheduler = Scheduler::new(settings.messages_at_once as usize, E::MESSAGE_TIMEOUT, Instant::now(), bug);
    let inbox = Inbox::new(Arc::clone(&database), scheduler);
    let registry = Registry::new(Arc::clone(&inbox));
    let hints = Hints::new(Arc::clone(&inbox), Arc::clone(&registry));
    let committer = Committer::new(Arc::clone(&database));
    let commits = Commits::new(Arc::clone(&committer), Arc::clone(&database), Arc::clone(&hints), bug);
    let is_decodable = |record: Option<&[u8]>| Handler::<E>::check(record).is_ok();
    let states = Arc::new(States::new(&database, Arc::clone(&committer), is_decodable, &settings));
    let group = monitor.group.as_str().into();
    let handler = Arc::new(Handler { entity, group, shards: shards.clone(), database: Arc::clone(&database), bug });
    let requests = Requests::new(
        Arc::clone(&handler),
        Arc::clone(&states),
        Arc::clone(&committer),
        Arc::clone(&monitor),
        &settings,
    );
    let ended = CancellationToken::new();
    let owner = Owner {
        inbox: Arc::clone(&inbox),
        registry: Arc::clone(&registry),
        requests,
        _loops: ended.clone().drop_guard(),
    };
    shards.serve(owner, settings.weight)?;

    let place = poller.add(&inbox);
    let delivery = Arc::new(Delivery { handler, states: Arc::clone(&states), inbox: Arc::clone(&inbox) });
    let readers = states.loops();
    let loops: [BoxFuture<'static, ()>; 7] = [
        Box::pin(commits.run()),
        Box::pin(hints.run(shards.clone())),
        Box::pin(delivery.run(Arc::clone(&registry), cluster.spawner())),
        Box::pin(pager::run(Arc::clone(&inbox), Arc::clone(&registry), settings.messages_per_second)),
        Box::pin(sweeper::run(database, registry, committer, (poller, place))),
        Box::pin(inbox.stop_when_draining()),
        Box::pin(monitor.run(move || states.cache_bytes())),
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
    type State = Arc<Loaded>;

    /// Every answer waits until the store has confirmed the token.
    const FAST_FAILOVER: bool = true;

    async fn load(&self, shard: &Shard, _passed: Option<Vec<u8>>) -> Result<Arc<Loaded>, HandlerError> {
        let found = self.inbox.database.fence(shard.index(), shard.token()).await.map_err(HandlerError::failed)?;
        Ok(self.registry.open(shard, found))
    }

    fn share(&self, loaded: &Arc<Loaded>, _: &Call<E>) -> Option<Arc<Loaded>> {
        Some(Arc::clone(loaded))
    }

    async fn handle(&self, _: &Shard, loaded: &mut Arc<Loaded>, mut call: Call<E>) -> Result<Answer, HandlerError> {
        let answer = |outcome| Answer { token: loaded.token(), clock: loaded.clock(), outcome };
        let mut if_unchanged = IfUnchanged::Record;
        match Extension::of(&call) {
            None => {}
            Some(Extension::Watch { key, unless }) => {
                (call.key, call.operation) = (key, Operation::Read { unless: Some(unless) });
                if_unchanged = IfUnchanged::Revision;
            }
            Some(Extension::Hints(hints)) => {
                self.inbox.update(|scheduler| hints.into_iter().for_each(|hint| scheduler.handle_hint(hint)));
                return Ok(answer(Ok(Bytes::new())));
            }
        }
        Ok(answer(self.requests.answer(loaded, (&call.key, &call.operation), call.patience_ms, if_unchanged).await))
    }

    async fn wind_down(&self, shard: &Shard) {
        self.registry.wind_down(Term { shard: shard.index(), token: shard.token() }).await;
    }
}
