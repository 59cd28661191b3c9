//! Lists the keys of the whole group, for a caller that has asked any of its shards.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::encoding::format;
use crate::owner::database::Database;
use crate::owner::shard::commit_queue::CommitQueue;
use crate::owner::shard::loaded::{LoadedShard, moved};
use crate::wire::Refusal;
use crate::wire::extension::KeyRange;

pub(crate) struct Lister {
    database: Arc<Database>,
    committer: Arc<CommitQueue>,
    /// One call at a time, so that lists leave the other connections to requests.
    calls: Semaphore,
}

impl Lister {
    pub(crate) const fn new(database: Arc<Database>, committer: Arc<CommitQueue>) -> Self {
        Self { database, committer, calls: Semaphore::const_new(1) }
    }

    pub(crate) async fn answer(&self, loaded: &Arc<LoadedShard>, range: &KeyRange) -> Result<Bytes, Refusal> {
        range.check().map_err(Refusal::Rejected)?;
        self.database.require_services("lists of keys").map_err(|lack| Refusal::Rejected(lack.into_reason()))?;
        let mut keys = loaded.stopping.run_until_cancelled(self.read(loaded, range)).await.ok_or_else(moved)??;
        keys.retain(|key| key.starts_with(&range.prefix));
        format::encode("the keys", &keys, usize::MAX).map_err(Refusal::Rejected)
    }

    async fn read(&self, loaded: &Arc<LoadedShard>, range: &KeyRange) -> Result<Vec<String>, Refusal> {
        // A server that has this commit also has all earlier ones, of any shard.
        loaded.check_commits()?;
        self.committer.touch(loaded)?.committed().await?;
        let _only_call = self.calls.acquire().await;
        let keys = self.database.list(loaded.known(), &range.first(), range.limit).await.map_err(Refusal::Again)?;
        keys.ok_or_else(|| Refusal::Again("the store's answer was out of date".into()))
    }
}
