//! The handlers by channel. They can be added and removed while the router serves.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, PoisonError, RwLock};

use crate::messaging::Channel;

/// The channel already has a handler of this kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{channel} has a handler already: each channel has one for messages, one for requests and one for streams")]
pub struct ChannelTaken {
    /// The channel.
    pub channel: Channel,
}

/// The handlers of one kind.
#[derive(Debug)]
pub(super) struct Handlers<H: ?Sized>(
    /// Locked to look up, add or remove a handler.
    RwLock<BTreeMap<Channel, Arc<H>>>,
);

impl<H: ?Sized> Default for Handlers<H> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<H: ?Sized> Handlers<H> {
    pub(super) fn get(&self, channel: Channel) -> Option<Arc<H>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(&channel).cloned()
    }

    pub(super) fn has(&self, channel: Channel) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains_key(&channel)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    pub(super) fn add(&self, channel: Channel, handler: Arc<H>) -> Result<(), ChannelTaken> {
        match self.0.write().unwrap_or_else(PoisonError::into_inner).entry(channel) {
            Entry::Vacant(vacant) => {
                vacant.insert(handler);
                Ok(())
            }
            Entry::Occupied(_) => Err(ChannelTaken { channel }),
        }
    }

    /// Work in progress is finished.
    pub(super) fn remove(&self, channel: Channel) -> bool {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(&channel).is_some()
    }
}
