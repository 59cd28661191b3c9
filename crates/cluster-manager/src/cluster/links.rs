//! The links to other members: borrowing, listing and closing them.

use cluster_pool::Peer;
use cluster_pool::link::Link;
use cluster_pool::peer::PeerReport;
use cluster_pool::pool::{Lease, PoolError};
use cluster_pool::transport::{CloseCode, LinkClass};
use cluster_types::NodeId;

use super::Cluster;

/// # Links
impl Cluster {
    /// Leases the data link to a member; dials it if there is none.
    ///
    /// A new link discovers its path's MTU. That sends about 70 kB each way with jumbo frames, and 145 kB on loopback.
    /// Lower the setting `mtu_max` if links are short-lived.
    ///
    /// # Errors
    /// See [`PoolError`]; a node that is not a live member is not dialled.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn link(&self, node: &NodeId) -> Result<Lease, PoolError> {
        let member = self.member(node.as_str()).filter(|member| member.state.is_live());
        let member = member.ok_or_else(|| PoolError::NotAMember { node: node.clone() })?;
        self.0.held.pool.get_or_create(node, member.addr).await
    }

    /// Closes this node's links to a member; returns whether there were any. They are dialled again when needed. For
    /// tests, and for a fresh start when a path has changed. Streams and requests on them are aborted.
    pub fn close_links(&self, node: &NodeId) -> bool {
        let classes = [LinkClass::Control, LinkClass::Data, LinkClass::Private, LinkClass::Bulk];
        let links = classes.into_iter().flat_map(|class| self.links().of_class(class));
        let mut has_closed = false;
        for link in links.filter(|link| link.remote().node == *node) {
            link.close(CloseCode::DONE);
            has_closed = true;
        }
        has_closed
    }

    /// The links to the other members, and the state of each.
    #[must_use]
    pub const fn links(&self) -> Links<'_> {
        Links { cluster: self }
    }
}

/// A node's links to the other members. [`Cluster::links`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct Links<'a> {
    cluster: &'a Cluster,
}

impl Links<'_> {
    /// The state of the link to each member that was contacted, and the reason for it.
    #[must_use]
    pub fn peers(self) -> Vec<PeerReport> {
        self.cluster.0.held.peers.all().iter().map(Peer::explain).collect()
    }

    /// The current links of a class, one per member.
    #[must_use]
    pub fn of_class(self, class: LinkClass) -> Vec<Link> {
        self.cluster.0.held.pool.links(class)
    }

    /// The number of links of a class that have not ended; see
    /// [`open_links`](cluster_pool::ConnectionPool::open_links).
    #[must_use]
    pub fn open(self, class: LinkClass) -> usize {
        self.cluster.0.held.pool.open_links(class)
    }
}
