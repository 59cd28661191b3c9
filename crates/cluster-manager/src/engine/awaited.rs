//! Which of its seeds a node that is still alone waits for. Its own address is no seed. For an address that is probably
//! nobody else's it waits ten seconds, and for any other, for ever.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cluster_types::NodeId;

use crate::joining::address::OwnAddrs;
use crate::joining::join::JoinSeed;

/// The number of seeds that are remembered as leading to this node. It waits for any others.
const MIRRORS_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) own: OwnAddrs,
    /// The addresses of members that had left before this node last ended.
    pub(super) left_addrs: Vec<SocketAddr>,
    /// Members from the state file whose address this node has now. They are somewhere else.
    pub(super) displaced: Vec<NodeId>,
    /// Seeds that have led to this node through a translation, which may lead others to other nodes.
    mirrors: BTreeSet<JoinSeed>,
}

impl Awaited {
    pub(super) fn new(own: SocketAddr) -> Self {
        let own = OwnAddrs::new(own, vec![own], |_| true);
        Self { own, left_addrs: Vec::new(), displaced: Vec::new(), mirrors: BTreeSet::new() }
    }

    /// Whether no other node can answer at an address where this one has.
    pub(super) fn is_only_its(&self, addr: SocketAddr) -> bool {
        self.own.contains(addr) || addr.ip().is_loopback()
    }

    pub(super) fn note_mirrors(&mut self, seeds: Vec<JoinSeed>) {
        let room = MIRRORS_MAX - self.mirrors.len();
        self.mirrors.extend(seeds.into_iter().take(room));
    }

    /// Whether the node waits for this seed for a while only.
    pub(super) fn is_optional(&self, seed: &JoinSeed) -> bool {
        self.is_doubtful(seed) || matches!(seed, JoinSeed::Addr(addr) if self.left_addrs.contains(addr))
    }

    /// Whether a seed seems to be this node, but may be another.
    pub(super) fn is_doubtful(&self, seed: &JoinSeed) -> bool {
        self.mirrors.contains(seed) || matches!(seed, JoinSeed::Addr(addr) if self.own.is_advertised(*addr))
    }

    /// The first such seed.
    pub(super) fn doubtful(&self, seeds: &[JoinSeed]) -> Option<String> {
        seeds.iter().find(|seed| self.is_doubtful(seed)).map(ToString::to_string)
    }
}
