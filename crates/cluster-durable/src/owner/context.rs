//! The context object of a group that this node serves: all the state that its requests, messages and loops share.
//!
//! Each part locks itself, and none refers back to the context. State that only one loop uses stays in that loop.

use std::sync::Arc;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::admission::byte_budget::ByteBudget;
use super::database::Database;
use super::database::reader::Readers;
use super::database::routes::Routes;
use super::health::monitor::Monitor;
use super::scheduler::Scheduler;
use super::scheduler::handle::SchedulerHandle;
use super::shard::cache::Cache;
use super::shard::commit_queue::CommitQueue;
use super::shard::registry::LoadedShards;
use crate::caller::address::{Address, Directory};
use crate::entity::erased::ErasedEntity;
use crate::settings::Settings;

const WORKING_MEMORY_MAX: usize = 64 * 1024 * 1024;

/// This is half of the calls that one caller may have in flight to a member, so that requests still get through. That
/// limit is eight times `IN_FLIGHT_BYTES_MAX` in `cluster-shards`, at 1 KiB a call.
const WATCHERS_MAX: usize = 16_384;

pub(crate) struct GroupContext {
    /// The group's name, its entity's constants, and the way to its other owners.
    pub(super) address: Arc<Address>,
    /// The user's handler.
    pub(super) entity: Box<dyn ErasedEntity>,
    pub(super) settings: Settings,
    /// Takes problems and counts, for health, the metrics and the log.
    pub(super) monitor: Arc<Monitor>,
    /// Makes the calls to the store.
    pub(super) database: Arc<Database>,
    /// Read states and receipts from the store in batches.
    pub(super) readers: Readers,
    /// Finds the other groups that messages are sent to.
    pub(super) routes: Routes,
    /// Decides which messages are read and run.
    pub(super) scheduler: SchedulerHandle,
    pub(super) shards: LoadedShards,
    pub(super) cache: Mutex<Cache>,
    pub(super) commit_queue: CommitQueue,
    /// Bounds the states that handlers work on, and the answers that wait for their commit.
    pub(super) working_memory: Arc<ByteBudget>,
    /// Bounds the reads that wait for a change.
    pub(super) watchers: Semaphore,
    /// Allows one listing of keys at a time, which leaves the store's other connections to requests.
    pub(super) key_listings: Semaphore,
}

impl GroupContext {
    pub(crate) fn new(
        address: Arc<Address>,
        entity: Box<dyn ErasedEntity>,
        settings: Settings,
        database: Database,
        directory: Arc<Directory>,
    ) -> Self {
        let database = Arc::new(database);
        let slots = settings.messages_at_once as usize;
        Self {
            monitor: database.monitor(),
            readers: Readers::new(&database),
            routes: Routes::new(Arc::clone(&address), directory, Arc::clone(&database)),
            scheduler: SchedulerHandle::new(Scheduler::new(slots, address.entity.message_timeout, Instant::now())),
            shards: LoadedShards::default(),
            cache: Mutex::new(Cache::new(settings.cache_bytes)),
            commit_queue: CommitQueue::new(),
            working_memory: ByteBudget::new(WORKING_MEMORY_MAX),
            watchers: Semaphore::new(WATCHERS_MAX),
            key_listings: Semaphore::new(1),
            address,
            entity,
            settings,
            database,
        }
    }
}
