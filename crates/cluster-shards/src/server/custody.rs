//! Accounts for each shard's state, so that none is dropped in silence.

use std::sync::Arc;

use crate::group::Group;

/// Lives for as long as this node has a state. Unless it is released, the state counts as dropped.
pub(super) struct Custody {
    group: Arc<Group>,
    shard: u32,
    is_released: bool,
}

impl Custody {
    pub(super) fn new(group: &Arc<Group>, shard: u32) -> Self {
        group.host.update_stats(|stats| stats.states_held += 1);
        Self { group: Arc::clone(group), shard, is_released: false }
    }

    pub(super) fn release(&mut self) {
        self.is_released = true;
    }
}

impl Drop for Custody {
    fn drop(&mut self) {
        self.group.host.update_stats(|stats| {
            stats.states_held -= 1;
            stats.states_dropped += u64::from(!self.is_released);
        });
    }
}

/// What a `save` has returned, until it is loaded or another member has it.
pub(super) struct Saved {
    pub(super) bytes: Vec<u8>,
    /// How many loads have failed with it on any member.
    pub(super) failures: u8,
    custody: Custody,
}

impl Saved {
    pub(super) const fn new(bytes: Vec<u8>, failures: u8, custody: Custody) -> Self {
        Self { bytes, failures, custody }
    }

    pub(super) fn release(mut self) {
        self.custody.release();
    }
}

impl Drop for Saved {
    fn drop(&mut self) {
        if let Custody { group, shard, is_released: false } = &self.custody {
            tracing::warn!(node = %group.own, group = group.name, shard, "a shard's saved state is dropped");
        }
    }
}
