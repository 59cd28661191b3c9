//! A peer as its creator holds it.

use std::ops::Deref;

use super::Peer;

/// A [`Peer`] that can be closed. [`Peer::new`] returns it to the creator, who gives clones of the `Peer` within to
/// other code, which cannot close it.
///
/// ```
/// use cluster_pool::{OwnedPeer, Peer};
///
/// /// For all code that sends to that node.
/// fn for_others(peer: &OwnedPeer) -> Peer {
///     Peer::clone(peer)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct OwnedPeer(pub(crate) Peer);

impl OwnedPeer {
    /// Closes the peer for all its handles: queued messages are reported as not sent, those in flight as maybe
    /// delivered. The link stays in the pool. A second call does nothing.
    pub fn close(&self) {
        self.0.shared().close();
    }
}

impl Deref for OwnedPeer {
    type Target = Peer;

    fn deref(&self) -> &Peer {
        &self.0
    }
}
