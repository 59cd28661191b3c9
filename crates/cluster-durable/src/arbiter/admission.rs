//! Decides without I/O whether this process may serve, from the store's rows and from the paths to their processes.
//!
//! A *row* is a process's entry in the store's membership table. A *path* is the direct connection to a process, and a
//! *life* is the id of one run of it.
//!
//! A new row *waits* until its process reaches all servers of its cluster, and one of them has dialled it. It is then
//! admitted as a *server*.
//!
//! A row is *late* once it has missed three heartbeats. Only servers that are not late have a say in a partition. So
//! the side that has lost cannot win later by growing, and shards do not go back and forth.

use std::collections::BTreeSet;

use super::description::Description;
use super::paths::{Path, Paths};
use super::peers::{Peer, Peers};
use super::sides::{self, are_apart};

pub(super) enum Admission<'a> {
    Admitted,
    /// An older process is about to be the first server.
    Behind,
    /// These servers and this process do not reach each other.
    Apart(Vec<&'a Peer>),
    /// One of these servers has yet to reach this process at the address that it advertises.
    Undialled(Vec<&'a Peer>),
    /// All servers seem to have ended, and their rows have yet to be evicted.
    Orphaned(&'a Peer),
}

/// Whether others reach this process at the address that it advertises.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialability {
    Unknown,
    Failed,
    /// A server has reached it there, or it has been a server itself.
    Settled,
}

/// The rows from one process's point of view.
pub(super) struct View<'a> {
    pub(super) own: &'a Description,
    /// The store's revision at which this process's row was created. A lower one means an older row.
    pub(super) since: u64,
    pub(super) peers: &'a Peers,
    pub(super) paths: &'a Paths,
    pub(super) dialability: Dialability,
}

impl<'a> View<'a> {
    /// The other processes of this cluster.
    pub(super) fn own_cluster(&self) -> impl Iterator<Item = &'a Peer> + Clone + use<'a> {
        let own = self.own;
        self.peers.running().filter(move |peer| peer.description.is_same_cluster(own))
    }

    fn live_servers(&self) -> impl Iterator<Item = &'a Peer> + Clone + use<'a> {
        self.own_cluster().filter(|peer| peer.description.is_server && !peer.is_late)
    }

    pub(super) fn admission(&self) -> Admission<'a> {
        let is_apart =
            |peer: &&Peer| self.paths.to(&peer.description) != Path::Works || are_apart(self.own, &peer.description);
        let apart = Vec::from_iter(self.live_servers().filter(is_apart));
        if !apart.is_empty() {
            return Admission::Apart(apart);
        }
        let can_dial = |peer: &&Peer| peer.description.life != self.own.life;
        let diallers = Vec::from_iter(self.live_servers().filter(can_dial));
        if self.dialability != Dialability::Settled && !diallers.is_empty() {
            return Admission::Undialled(diallers);
        }
        if self.live_servers().next().is_some() {
            return Admission::Admitted;
        }
        if let Some(server) = self.own_cluster().find(|peer| peer.description.is_server) {
            return Admission::Orphaned(server);
        }
        let has_older_peer = self.own_cluster().any(|peer| peer.since < self.since && !peer.is_late);
        if has_older_peer { Admission::Behind } else { Admission::Admitted }
    }

    /// The lives of the processes that this server lists as unreached in its row.
    pub(super) fn unreached(&self) -> BTreeSet<u64> {
        let is_unreached = |peer: &&Peer| match self.paths.to(&peer.description) {
            Path::Works => false,
            Path::Broken => true,
            // A newcomer that is still dialling is not worth a change of the row.
            Path::Unknown => peer.description.is_server,
        };
        self.own_cluster().filter(|peer| !peer.is_late).filter(is_unreached).map(|peer| peer.description.life).collect()
    }

    /// Whether this server must give way, so that the remaining servers all reach each other.
    pub(super) fn is_on_losing_side(&self) -> bool {
        let mut servers = Vec::from_iter(self.live_servers().map(|peer| (peer.since, &peer.description)));
        servers.sort_by_key(|(since, _)| *since);
        let own_index = servers.partition_point(|(since, _)| *since < self.since);
        servers.insert(own_index, (self.since, self.own));
        !sides::choose(&Vec::from_iter(servers.into_iter().map(|(_, description)| description)))[own_index]
    }

    /// The oldest other process that has a group, unless this process has the group and is older. If two clusters want
    /// one group, the first user's cluster keeps it.
    pub(super) fn first_user(&self, group: u32) -> Option<&'a Peer> {
        let is_ahead = |peer: &&Peer| peer.since < self.since || !self.own.groups.contains(&group);
        let users = self.peers.running().filter(|peer| peer.description.groups.contains(&group));
        users.filter(is_ahead).min_by_key(|peer| peer.since)
    }
}
