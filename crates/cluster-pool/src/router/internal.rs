//! The methods of [`Router`] that are no part of its API.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Life, NodeId};

use super::Router;
use crate::flow::client_hold::ClientHold;

/// What sibling crates need of [`Router`].
pub trait RouterInternals {
    /// Whether an admin interface answers requests here.
    #[must_use]
    fn has_admin_handlers(&self) -> bool;

    /// Passes what has the `ADMIN_HEADER` to the present handlers of `admin` from now on.
    ///
    /// Operators' tools set that header. It selects a second table of handlers, and never falls back to the
    /// application's. This replaces that table with a copy, which the `on_` methods and `remove` do not touch. Any
    /// member can set the header, and so can any client on the channels that `admin` has opened to clients.
    fn set_admin_handlers(&self, admin: &Self);

    /// What holds back the clients of the node that owns this router.
    #[must_use]
    fn client_hold(&self) -> Arc<ClientHold>;

    /// Drops the replies that are kept for the next link of members' processes which have ended.
    fn drop_replies(&self, has_ended: impl Fn(&NodeId, Life) -> bool);

    /// Frees what is kept about members that have been reaped. A sender repeats a message for `repeats_for` at most.
    fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool, repeats_for: Duration);
}

impl RouterInternals for Router {
    fn has_admin_handlers(&self) -> bool {
        self.0.requests.has_admin()
    }

    fn set_admin_handlers(&self, admin: &Self) {
        self.0.messages.set_admin(&admin.0.messages);
        self.0.requests.set_admin(&admin.0.requests);
        self.0.streams.set_admin(&admin.0.streams);
        self.0.open_channels.set_admin(&admin.0.open_channels);
    }

    fn client_hold(&self) -> Arc<ClientHold> {
        Arc::clone(&self.2.client_hold)
    }

    fn drop_replies(&self, has_ended: impl Fn(&NodeId, Life) -> bool) {
        self.0.lane_order.drop_replies(has_ended);
    }

    fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool, repeats_for: Duration) {
        self.drop_replies(|node, _| is_reaped(node));
        self.0.lane_order.forget(is_reaped, repeats_for);
        self.0.read_budget.prune();
        self.0.unpacked_budget.prune();
    }
}
