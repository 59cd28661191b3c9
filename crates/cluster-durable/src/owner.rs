//! Serves this node's share of a group.
//!
//! A request or a message takes its key's turn (`keys`), runs the user's code (`handler`), and stages its effects in its
//! shard's journal (`loaded`). Then the turn is free, and the reply waits for the commit. Four loops use the store, each
//! with one call at a time for all shards: the `committer`, the `reader`, the `delivery` of messages and the `sweeper`.

mod committer;
mod database;
mod delivery;
mod handler;
mod keys;
mod loaded;
mod locks;
mod monitor;
mod opening;
mod origin;
mod proof;
mod reader;
mod scans;
mod sweeper;

use std::sync::Arc;

use cluster_manager::{Cluster, HandlerError};
use cluster_shards::{Service, Shard, ShardError, Shards};
use futures_util::future::BoxFuture;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::entity::Entity;
use crate::settings::Settings;
use crate::wire::{Answer, Call};
use committer::Committer;
use database::Database;
use delivery::Delivery;
use handler::Handler;
use keys::Keys;
use loaded::{Loaded, Registry};
pub(crate) use opening::Opening;
use reader::Reader;

struct Owner<E> {
    database: Arc<Database>,
    registry: Arc<Registry>,
    keys: Arc<Keys<E>>,
    _loops: DropGuard,
}

fn start<E: Entity>(
    cluster: &Cluster,
    shards: &Shards<Call<E>>,
    entity: E,
    database: Database,
    settings: Settings,
) -> Result<(), ShardError> {
    let monitor = Arc::clone(&database.monitor);
    let database = Arc::new(database);
    let registry = Arc::new(Registry::default());
    let committer = Arc::new(Committer::new(Arc::clone(&database), settings.bug));
    let (reader, reading) = Reader::new(Arc::clone(&database));
    let handler = Handler { entity, group: monitor.group.as_str().into(), shards: shards.clone(), bug: settings.bug };
    let keys = Arc::new(Keys::new(handler, reader, Arc::clone(&committer), Arc::clone(&monitor), &settings));
    let delivery = Delivery::new(Arc::clone(&keys), Arc::clone(&database), Arc::clone(&registry), &settings);
    let cached = Arc::clone(&keys);
    let loops: [BoxFuture<'static, ()>; 5] = [
        Box::pin(sweeper::run(Arc::clone(&database), Arc::clone(&registry), Arc::clone(&committer))),
        Box::pin(committer.run()),
        Box::pin(reading),
        Box::pin(delivery.run()),
        Box::pin(monitor.run(move || cached.cache_bytes())),
    ];
    let ended = CancellationToken::new();
    shards.serve(Owner { database, registry, keys, _loops: ended.clone().drop_guard() }, settings.weight)?;
    for work in loops {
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
        let head = self.database.fence(shard.index(), shard.token()).await.map_err(HandlerError::failed)?;
        if self.registry.take_acknowledged(shard.index()) > head.sequence {
            self.database.report_lost_commits();
        }
        Ok(self.registry.open(shard, head, self.database.monitor.wall_clock_ms()))
    }

    fn share(&self, loaded: &Arc<Loaded>, _: &Call<E>) -> Option<Arc<Loaded>> {
        Some(Arc::clone(loaded))
    }

    async fn handle(&self, _: &Shard, loaded: &mut Arc<Loaded>, call: Call<E>) -> Result<Answer, HandlerError> {
        let outcome = self.keys.answer(loaded, call).await;
        Ok(Answer { token: loaded.token(), clock: loaded.clock(), outcome })
    }
}
