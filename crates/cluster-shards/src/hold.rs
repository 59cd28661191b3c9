//! Keeps a node from calling a group's servers before it knows which of them share its store.

use std::sync::Arc;

use crate::group::Group;

/// Holds a group's requests back while the node prepares to serve it. Once this is dropped, the filter decides again.
#[derive(Debug)]
#[must_use]
pub struct RequestHold(pub(crate) Option<Arc<Group>>);

impl RequestHold {
    /// Lets the hold last until an arbiter names the servers.
    pub fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for RequestHold {
    fn drop(&mut self) {
        if let Some(group) = &self.0 {
            group.release_requests();
        }
    }
}
