//! The benchmark's service: the counters on PostgreSQL, with a record of when their loads ran.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::{Channel, ChannelTaken, Cluster, Context, HandlerError, TypedRequest};
use cluster_shards::{Service, Shard};
use counter::store::Counts;
use counter::{Add, Counters};
use serde::{Deserialize, Serialize};

use super::pooled::Pooled;

/// Shards, each with the [`wall_time`] of a load that succeeded.
type Loads = Vec<(u32, Range<Duration>)>;

/// Asks a server for its loads.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ListLoads;

impl TypedRequest for ListLoads {
    const CHANNEL: Channel = Channel(4);
    type Reply = Loads;
}

pub(super) struct Timed {
    counters: Counters<Pooled>,
    loads: Arc<Mutex<Loads>>,
}

impl Timed {
    pub(super) fn new(cluster: &Cluster, store: Pooled) -> Result<Self, ChannelTaken> {
        let loads = Arc::<Mutex<Loads>>::default();
        let listed = Arc::clone(&loads);
        cluster.router().answer(move |_: Context, _: ListLoads| {
            std::future::ready(Ok(listed.lock().unwrap_or_else(PoisonError::into_inner).clone()))
        })?;
        Ok(Self { counters: Counters(store), loads })
    }
}

impl Service for Timed {
    type Request = Add;
    type State = Counts;
    const FAST_FAILOVER: bool = true;

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<Counts, HandlerError> {
        let began = wall_time();
        let counts = self.counters.load(shard, passed).await?;
        self.loads.lock().unwrap_or_else(PoisonError::into_inner).push((shard.index(), began..wall_time()));
        Ok(counts)
    }

    async fn handle(&self, shard: &Shard, counts: &mut Counts, add: Add) -> Result<u64, HandlerError> {
        self.counters.handle(shard, counts, add).await
    }

    async fn save(&self, shard: &Shard, counts: Counts) -> Result<Option<Vec<u8>>, HandlerError> {
        self.counters.save(shard, counts).await
    }
}

/// The clock that all processes of this machine share.
pub(super) fn wall_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
