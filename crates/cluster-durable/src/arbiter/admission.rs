//! Whether this process may serve, judged by the rows and by whom it reaches. It does no I/O.
//!
//! A process waits until it reaches all servers of its cluster, and is then one of them. It gives way once it has been on
//! the losing side of a partition for P. Since those that wait have no say, shards do not go back and forth.

use std::collections::BTreeSet;

use super::description::Description;
use super::peers::{Peer, Peers};
use super::sides::{self, are_apart};

/// What membership and the links know of the way to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Works,
    Broken,
    /// It is no member here.
    Unknown,
}

pub(super) enum Admission<'a> {
    Admitted,
    /// An older process is about to be the first server.
    Behind,
    /// These servers and this process do not reach each other.
    Apart(Vec<&'a Peer>),
    /// All servers seem to have ended, and their rows have yet to be evicted.
    Orphaned(&'a Peer),
}

/// The rows from one process's point of view.
pub(super) struct View<'a> {
    pub(super) own: &'a Description,
    pub(super) since: u64,
    pub(super) peers: &'a Peers,
    pub(super) path: &'a dyn Fn(&Description) -> Path,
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
            |peer: &&Peer| (self.path)(&peer.description) != Path::Works || are_apart(self.own, &peer.description);
        let apart = Vec::from_iter(self.live_servers().filter(is_apart));
        if !apart.is_empty() {
            return Admission::Apart(apart);
        }
        if self.live_servers().next().is_some() {
            return Admission::Admitted;
        }
        if let Some(server) = self.own_cluster().find(|peer| peer.description.is_server) {
            return Admission::Orphaned(server);
        }
        let has_elder = self.own_cluster().any(|peer| peer.since < self.since && !peer.is_late);
        if has_elder { Admission::Behind } else { Admission::Admitted }
    }

    /// What a server says in its row. A newcomer that is still dialling is not worth a change.
    pub(super) fn unreached(&self) -> BTreeSet<u64> {
        let is_unreached = |peer: &&Peer| match (self.path)(&peer.description) {
            Path::Works => false,
            Path::Broken => true,
            Path::Unknown => peer.description.is_server,
        };
        self.own_cluster().filter(|peer| !peer.is_late).filter(is_unreached).map(|peer| peer.description.life).collect()
    }

    pub(super) fn is_on_losing_side(&self) -> bool {
        let mut servers = Vec::from_iter(self.live_servers().map(|peer| (peer.since, &peer.description)));
        servers.sort_by_key(|(since, _)| *since);
        let place = servers.partition_point(|(since, _)| *since < self.since);
        servers.insert(place, (self.since, self.own));
        !sides::choose(&Vec::from_iter(servers.into_iter().map(|(_, description)| description)))[place]
    }

    /// The oldest other process that has a group, unless this one has it and is older. Its cluster keeps the group.
    pub(super) fn first_user(&self, group: u32) -> Option<&'a Peer> {
        let is_ahead = |peer: &&Peer| peer.since < self.since || !self.own.groups.contains(&group);
        let users = self.peers.running().filter(|peer| peer.description.groups.contains(&group));
        users.filter(is_ahead).min_by_key(|peer| peer.since)
    }
}
