//! The routing table: the handlers of one kind, by channel. They can be added and removed while the router serves.
//!
//! Operators' tools have a second table, which a header selects, so they take no channel from the application. It is
//! only ever replaced as a whole, and an empty one switches the tools off. Any member or client can set the header, so
//! a handler there that is open to clients must check its sender itself, as `admin/links.rs` of
//! `cluster-admin` does.
//!
//! The router has one [`Handlers`] each for messages, requests and streams. A look-up clones the handler's `Arc`, so no
//! lock is held while a handler runs. Only `get`, `takes` and the methods with `admin` in their names concern the
//! second table.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use cluster_types::internal::sync::RwLock;

use crate::message::{Channel, Headers};

/// Marks what operators' tools send. It has channels of its own, so it never reaches an application's handler or inbox.
pub const ADMIN_HEADER: &str = "cluster-admin";

/// The channel already has a handler of this kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{channel} has a handler already: each channel has one for messages, one for requests and one for streams")]
pub struct ChannelTaken {
    /// The channel.
    pub channel: Channel,
}

/// The handlers of one kind.
#[derive(Debug)]
pub(super) struct Handlers<H: ?Sized> {
    /// Locked to look up, add or remove a handler.
    application: RwLock<BTreeMap<Channel, Arc<H>>>,
    /// The same for what has the [`ADMIN_HEADER`].
    admin: RwLock<BTreeMap<Channel, Arc<H>>>,
}

impl<H: ?Sized> Default for Handlers<H> {
    fn default() -> Self {
        Self { application: RwLock::default(), admin: RwLock::default() }
    }
}

impl<H: ?Sized> Handlers<H> {
    pub(super) fn get(&self, channel: Channel, headers: &Headers) -> Option<Arc<H>> {
        let handlers = if headers.get(ADMIN_HEADER).is_some() { &self.admin } else { &self.application };
        handlers.read().get(&channel).cloned()
    }

    /// Whether a message is handled or refused here, instead of going to an inbox.
    pub(super) fn takes(&self, channel: Channel, headers: &Headers) -> bool {
        self.has(channel) || headers.get(ADMIN_HEADER).is_some()
    }

    pub(super) fn has_admin(&self) -> bool {
        !self.admin.read().is_empty()
    }

    /// Replaces the operators' handlers with a copy of the ordinary handlers of `other`.
    pub(super) fn set_admin(&self, other: &Self) {
        let handlers = other.application.read().clone();
        *self.admin.write() = handlers;
    }

    pub(super) fn has(&self, channel: Channel) -> bool {
        self.application.read().contains_key(&channel)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.application.read().is_empty()
    }

    pub(super) fn add(&self, channel: Channel, handler: Arc<H>) -> Result<(), ChannelTaken> {
        match self.application.write().entry(channel) {
            Entry::Vacant(vacant) => {
                vacant.insert(handler);
                Ok(())
            }
            Entry::Occupied(_) => Err(ChannelTaken { channel }),
        }
    }

    /// Returns whether the channel had a handler. Calls of it that have begun go on.
    pub(super) fn remove(&self, channel: Channel) -> bool {
        self.application.write().remove(&channel).is_some()
    }
}
