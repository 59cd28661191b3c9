//! How long the path to a peer is. A link that began behind another program's flow has measured only that flow's queue,
//! so the older links to the same address are asked too.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::sync::Mutex;

/// The links between members, by the address at which they began.
#[derive(Debug, Default)]
pub(in crate::quic) struct RoundTrips(Mutex<BTreeMap<SocketAddr, Vec<quinn::Connection>>>);

/// Keeps a link among the [`RoundTrips`].
#[derive(Debug)]
pub(in crate::quic) struct RoundTripGuard {
    all: Arc<RoundTrips>,
    addr: SocketAddr,
    id: usize,
}

impl RoundTrips {
    pub(in crate::quic) fn enter(self: &Arc<Self>, link: &quinn::Connection) -> RoundTripGuard {
        let addr = link.remote_address();
        self.0.lock().entry(addr).or_default().push(link.clone());
        RoundTripGuard { all: Arc::clone(self), addr, id: link.stable_id() }
    }

    /// The least round trip of this link, and of the others that lead to its peer's address.
    pub(super) fn least(&self, link: &quinn::Connection) -> Duration {
        let addr = link.remote_address();
        let others = self.0.lock().get(&addr).cloned().unwrap_or_default();
        let min_rtt = |link: &quinn::Connection| link.stats().path.min_rtt;
        others.iter().filter(|other| other.remote_address() == addr).map(min_rtt).fold(min_rtt(link), Duration::min)
    }
}

impl Drop for RoundTripGuard {
    fn drop(&mut self) {
        if let Entry::Occupied(mut links) = self.all.0.lock().entry(self.addr) {
            links.get_mut().retain(|link| link.stable_id() != self.id);
            if links.get().is_empty() {
                links.remove();
            }
        }
    }
}
