//! The shard of a key. Stores hold data by shard, so this can never change.

use cluster_types::Seed;

/// 64-bit FNV-1a, mixed by SplitMix64.
#[must_use]
pub fn hash(bytes: &[u8]) -> u64 {
    let fold = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    Seed::new(bytes.iter().fold(0xcbf2_9ce4_8422_2325, fold)).draw(0)
}

/// The shard of a key, among `count` shards. 0 counts as 1.
#[must_use]
pub fn shard_of(key: &[u8], count: u32) -> u32 {
    (hash(key) % u64::from(count.max(1))) as u32
}
