//! The server's side of its clients' lifelines.
//!
//! The pool's owner has the TCP port. The pool announces it in its hello, and admits the keys of a client's connection
//! before it sends the welcome. So a client that has a link can hold its lifeline at once, and needs no request for it.

use std::sync::Weak;

use cluster_identity::Role;
use cluster_lifeline::Keys;
use cluster_transport::Connection;

use super::event::ClientLifelines;
use super::shared::Shared;
use crate::link::lifeline::keys_of;

/// Dismisses the keys of a client's connection when it is dropped.
pub(super) struct AdmittedKeys {
    port: Weak<dyn ClientLifelines>,
    keys: Keys,
}

impl Drop for AdmittedKeys {
    fn drop(&mut self) {
        if let Some(port) = self.port.upgrade() {
            port.dismiss_client(&self.keys);
        }
    }
}

impl Shared {
    pub(super) fn offers_lifelines(&self) -> bool {
        self.client_lifelines.get().and_then(Weak::upgrade).is_some_and(|port| port.is_listening())
    }

    /// `None` if the peer is a member, or there is no port.
    pub(super) fn admit_lifeline(&self, connection: &dyn Connection) -> Option<AdmittedKeys> {
        let port = self.client_lifelines.get()?;
        let listener = port.upgrade().filter(|_| matches!(connection.remote_identity().role, Role::Client(_)))?;
        let keys = keys_of(connection)?;
        listener.admit_client(&keys);
        Some(AdmittedKeys { port: Weak::clone(port), keys })
    }
}
