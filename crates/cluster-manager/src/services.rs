//! What a node offers its application beside membership: peers, member keys, leaders and key placement.

pub(crate) mod keys;
pub(crate) mod leading;
pub(crate) mod peers;
pub(crate) mod placement;
pub(crate) mod shards;
