//! Starts nodes: either one by one, joining through others, or all at once as an established cluster.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use cluster_gossip::{Prejoined, SharedNodeRegistry, Swim};
use cluster_manager::JoinSeed;
use cluster_manager::internal::Engine;
use cluster_types::{Claim, Metadata, NodeId, Seed, State};

use super::carry::Alarm;
use super::cpu::Cpu;
use super::node::Node;
use super::seal::WorldSeal;
use super::seed_watch::SeedWatch;
use super::{EngineWorld, claim_of};
use crate::bounds::assert_size;
use crate::world::{ORIGIN_UNIX_MS, addr_of, cluster_name, name_of};

impl EngineWorld {
    /// Starts `count` nodes. All but the first join through the first.
    ///
    /// # Panics
    /// If `count` is over 100,000.
    pub fn start_cluster(&mut self, count: usize) {
        assert_size(count);
        for i in 0..count {
            self.start(i, if i == 0 { &[] } else { &[0] });
        }
    }

    /// Starts node `i`, which must be the next number, or restarts a crashed node with a new life. It joins through
    /// `seeds`.
    pub fn start(&mut self, i: usize, seeds: &[usize]) {
        let name = name_of(i);
        self.start_named(i, name, seeds);
    }

    /// Like [`start`](Self::start), but also through the members of its former process, as a state file keeps them.
    pub(super) fn start_remembering(&mut self, i: usize, seeds: &[usize]) {
        let has_file = self.nodes.get(i).is_some_and(|former| !former.is_wiped);
        let is_kept = |j: &usize| has_file && *j != i && self.state(i, *j).is_some_and(|state| state != State::Left);
        let remembered = (0..self.nodes.len()).filter(is_kept).filter(|j| !seeds.contains(j));
        let seeds = Vec::from_iter(seeds.iter().copied().chain(remembered));
        self.start(i, &seeds);
        SeedWatch::start(self, i, seeds);
    }

    /// Starts node `i`, which must be the next number, at the address of a node that has ended.
    pub fn start_in_place_of(&mut self, i: usize, place: usize, seeds: &[usize]) {
        self.start_at(i, name_of(i), addr_of(place), seeds, Metadata::default());
    }

    /// Like [`start`](Self::start), with metadata.
    pub fn start_with_meta(&mut self, i: usize, metadata: Metadata, seeds: &[usize]) {
        self.start_at(i, name_of(i), addr_of(i), seeds, metadata);
    }

    /// Like [`start`](Self::start), with any name, even one that is already in use.
    pub fn start_named(&mut self, i: usize, name: NodeId, seeds: &[usize]) {
        self.start_at(i, name, addr_of(i), seeds, Metadata::default());
    }

    fn start_at(&mut self, i: usize, name: NodeId, addr: SocketAddr, seeds: &[usize], metadata: Metadata) {
        let (boot_ms, seed) = (self.boot_ms(), self.seed_of(i));
        let own = Claim { addr, facts: self.versions.facts_of(i), ..claim_of(i, name.clone(), boot_ms, seed) };
        let life = own.life;
        let (config, now) = (self.config.swim.clone(), self.now);
        let swim = Swim::new(config, &cluster_name(), own, metadata, ORIGIN_UNIX_MS, seed, now);
        let seal = self.seal_of(&name);
        let swim = swim.with_seal(Arc::clone(&seal) as _);
        let registry = Some(SharedNodeRegistry::new(name.clone()));
        let began = self.trace.len();
        let number = self.numbers.give(&name);
        let mut node = Node::new((name, number), (Engine::over(swim, seed, now), seal), registry, now);
        node.began = began;
        node.cpu = self.cores.map(Cpu::new);
        self.leases.set_up(now, i, &mut node.engine);
        self.by_addr.insert(addr, i);
        self.lives.resize_with(self.lives.len().max(i + 1), Vec::new);
        self.lives[i].push(life);
        if i < self.nodes.len() {
            self.nodes[i] = node;
            self.alarms[i] = Alarm::default();
        } else {
            assert_eq!(i, self.nodes.len(), "nodes are numbered from 0 without gaps");
            self.nodes.push(node);
            self.alarms.push(Alarm::default());
        }
        let seeds: Vec<JoinSeed> = seeds.iter().map(|&s| JoinSeed::Addr(addr_of(s))).collect();
        if !seeds.is_empty() {
            self.nodes[i].engine.join(self.now, seeds, true);
        }
        self.dispatch(i);
    }

    /// Starts `count` nodes that already know each other and are linked, for worlds in which joining would take longer
    /// than what is measured. These nodes have no registries: the trace shows suspicions, failures, leaves and returns
    /// as the cores state them.
    ///
    /// # Panics
    /// If the world already has nodes, or `count` is over 100,000.
    pub fn start_joined(&mut self, count: usize) {
        assert!(self.nodes.is_empty(), "a joined cluster needs an empty world");
        assert_size(count);
        let boot_ms = self.boot_ms();
        let claim = |i| Claim { facts: self.versions.facts_of(i), ..claim_of(i, name_of(i), boot_ms, self.seed_of(i)) };
        let claims: Vec<Claim> = (0..count).map(claim).collect();
        let all = Prejoined::new(self.config.swim.clone(), &cluster_name(), &claims, self.seed, self.now);
        let mut by_name = HashMap::new();
        for (i, claim) in claims.into_iter().enumerate() {
            let seed = self.seed_of(i);
            by_name.insert(claim.node.clone(), i);
            let (name, addr) = (claim.node.clone(), claim.addr);
            let seal = self.seal_of(&name);
            let swim = all.core_of(claim, ORIGIN_UNIX_MS, seed, self.now).with_seal(Arc::clone(&seal) as _);
            self.by_addr.insert(addr, i);
            let name = (name.clone(), self.numbers.give(&name));
            let engine = Engine::over(swim, seed, self.now);
            self.nodes.push(Node::new(name, (engine, seal), None, self.now));
            self.nodes[i].cpu = self.cores.map(Cpu::new);
            self.alarms.push(Alarm::default());
        }
        for i in 0..count {
            self.nodes[i].engine.handle_timeout(self.now);
            for (neighbour, _) in self.nodes[i].engine.swim().wanted_links() {
                let at = by_name[&neighbour];
                let peer = self.nodes[at].peer_info();
                self.raise_link(i, peer, at);
            }
            self.dispatch(i);
        }
    }

    fn seal_of(&self, name: &NodeId) -> Arc<WorldSeal> {
        Arc::new(WorldSeal::new(name.clone(), self.seed.derive("seals", 0)))
    }

    fn boot_ms(&self) -> u64 {
        ORIGIN_UNIX_MS + u64::try_from(self.now.since_origin().as_millis()).unwrap_or(0)
    }

    fn seed_of(&self, i: usize) -> Seed {
        self.seed.derive("node", i as u64).derive("boot", self.boot_ms())
    }
}
