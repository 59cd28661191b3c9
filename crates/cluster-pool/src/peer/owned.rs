//! Separates the right to close a peer from the right to use it. A cluster hands the same peer to many callers, none of
//! which may close it for the others.
//!
//! Closing fails new requests and streams. It does not end open streams, or requests without an order key that are in
//! flight. A clone of an [`OwnedPeer`] can close the peer too.

use std::ops::Deref;

use super::Peer;

/// A [`Peer`] that can be closed. [`Peer::new`] returns it to the creator, who gives clones of the `Peer` within to
/// other code, which cannot close it.
///
/// ```
/// use cluster_pool::peer::OwnedPeer;
/// use cluster_pool::Peer;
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

    /// Like [`close`](Self::close), but messages in flight get their outcomes for as long as their link lasts: for a
    /// node that is shutting down and still handles them. [`flushed`](Peer::flushed) waits for that. `close` ends the
    /// wait, and so does dropping the last handle.
    pub fn close_gracefully(&self) {
        self.0.shared().close_and_linger(true);
    }
}

impl Deref for OwnedPeer {
    type Target = Peer;

    fn deref(&self) -> &Peer {
        &self.0
    }
}
