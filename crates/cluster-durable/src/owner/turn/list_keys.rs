//! Lists the keys of the whole group, with keyset pagination, for a caller that has asked any of its shards.
//!
//! A page must show all that was committed before the call, but a stale database server could answer. So the shard first
//! makes a commit that need change no key, as a read barrier: a server that has this commit also has all earlier ones,
//! of any shard.

use std::sync::Arc;

use bytes::Bytes;

use crate::encoding::format;
use crate::owner::context::GroupContext;
use crate::owner::shard::loaded::LoadedShard;
use crate::wire::Refusal;
use crate::wire::extension::KeyRange;

/// Final errors are `Rejected`, because the caller asks another owner after any other refusal.
pub(crate) async fn answer(group: &GroupContext, shard: &Arc<LoadedShard>, range: &KeyRange) -> Result<Bytes, Refusal> {
    range.check().map_err(Refusal::Rejected)?;
    let read = shard.stopping.run_until_cancelled(read(group, shard, range));
    let mut keys = read.await.ok_or_else(Refusal::shard_moved)??;
    // The store lists keys in order from `range.first()` on, and knows nothing of the prefix.
    keys.retain(|key| key.starts_with(&range.prefix));
    format::encode("the keys", &keys, usize::MAX).map_err(Refusal::Rejected)
}

async fn read(group: &GroupContext, shard: &Arc<LoadedShard>, range: &KeyRange) -> Result<Vec<String>, Refusal> {
    shard.check_commits()?;
    group.commit_queue.touch(shard)?.committed().await?;
    let _only_listing = group.key_listings.acquire().await;
    // `known` names the shard's last commit. The answer is `None` if the server lacks that, or knows a later owner.
    let keys = group.database.list(shard.known(), &range.first(), range.limit).await.map_err(Refusal::Again)?;
    keys.ok_or_else(Refusal::stale_answer)
}
