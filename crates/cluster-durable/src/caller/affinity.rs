//! Keeps a member that only calls a group with the servers of one database. It has none of its own to judge by.
//!
//! Replicas *vouch* for the processes that they have seen write to their database, and those that are connected in this
//! way form a *side*. A caller joins a side if it is the only one, and stays for as long as any of its servers is a
//! member. It never moves on to a side that its own has called *strangers*. If it has to choose, it calls nobody.
//! Once those sides have called each other strangers, that lasts until a restart, since the copy may be the one to stay.
//!
//! Servers with voters vouch for nobody. They get requests unless they are called strangers.
//! A *life* is the id of one run of a process.

use std::collections::BTreeSet;

use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::shards::ShardHost;
use cluster_manager::keys::KeyEntry;
use cluster_manager::{Cluster, NodeId};
use cluster_shards::internal::ServerFilter;
use cluster_sites::planted;

use crate::wire::appendix::Appendix;

pub(crate) const OTHER_DATABASE: ProblemKind = ProblemKind::new("durable_other_database");

#[derive(Debug)]
pub(crate) struct Affinity {
    group: String,
    /// The lives of this caller's side.
    own: BTreeSet<u64>,
    strangers: BTreeSet<u64>,
    /// Whether it has met the servers of two databases while it had no side.
    has_met_rivals: bool,
    /// Such a node does not catch up before all have come, but it may call before that.
    expects_members: bool,
    problem: ProblemSlot,
}

struct Server {
    name: NodeId,
    life: u64,
    said: Appendix,
}

impl Affinity {
    pub(crate) fn new(cluster: &Cluster, group: &str) -> Self {
        let problem = cluster.problem_slot(OTHER_DATABASE);
        Self {
            group: group.to_owned(),
            own: BTreeSet::new(),
            strangers: BTreeSet::new(),
            has_met_rivals: false,
            expects_members: cluster.config().expect.is_some(),
            problem,
        }
    }

    /// Follows both sides through their rollouts. A side that is absent is remembered, since it may only be cut off.
    fn follow_sides(&mut self, servers: &[Server]) {
        if let Some(side) = side_of(&self.own, servers) {
            self.own = side;
        }
        for server in servers.iter().filter(|server| self.own.contains(&server.life)) {
            self.strangers.extend(&server.said.strangers);
        }
        if let Some(side) = side_of(&self.strangers, servers) {
            self.strangers = &side - &self.own;
        }
    }

    fn has_side(&self, servers: &[Server]) -> bool {
        servers.iter().any(|server| self.own.contains(&server.life))
    }

    fn join_only_side(&mut self, candidates: &[&Server], servers: &[Server]) {
        let side = candidates.first().and_then(|first| side_of(&[first.life].into(), servers));
        if let Some(side) = side.filter(|side| candidates.iter().all(|server| side.contains(&server.life))) {
            self.own = side;
        }
    }

    fn show(&self, excluded: &[&Server]) {
        if excluded.is_empty() {
            return self.problem.clear();
        }
        let names = Vec::from_iter(excluded.iter().map(|server| server.name.as_str())).join(", ");
        let text = format!(
            "this node passes no requests to {names}, because the servers of the group {:?} are not known to share a database: \
             stop those that use a copy or have lost their database; if the group has moved to a copy, restart this node",
            self.group
        );
        self.problem.set(Severity::Warning, text);
    }

    fn show_rivals(&self, servers: &[&Server]) {
        let names = Vec::from_iter(servers.iter().map(|server| server.name.as_str())).join(", ");
        let text = format!(
            "this node passes no requests to the group {:?}, because {names} have served it from different databases: \
             stop those that use a copy, and then restart this node",
            self.group
        );
        self.problem.set(Severity::Warning, text);
    }
}

impl ServerFilter for Affinity {
    fn servers(&mut self, host: &ShardHost, is_caught_up: bool) -> Option<BTreeSet<NodeId>> {
        if self.has_met_rivals {
            return Some(BTreeSet::new());
        }
        let servers = Vec::from_iter(host.stores().into_iter().map(Server::of));
        self.follow_sides(&servers);
        let may_choose = is_caught_up || self.expects_members;
        if may_choose && !self.has_side(&servers) {
            let others = servers.iter().filter(|server| !self.strangers.contains(&server.life));
            let candidates = Vec::from_iter(others.filter(|server| server.vouches()));
            self.join_only_side(&candidates, &servers);
            if !self.has_side(&servers) && has_rivals(&candidates) {
                self.has_met_rivals = true;
                self.show_rivals(&candidates);
                return Some(BTreeSet::new());
            }
        }
        let is_allowed = |server: &&Server| {
            let is_on_other_side = server.vouches() && !self.own.contains(&server.life);
            !self.strangers.contains(&server.life) && !is_on_other_side
        };
        let (allowed, excluded): (Vec<_>, Vec<_>) = servers.iter().partition(is_allowed);
        if may_choose {
            self.show(&excluded);
        }
        let allows_all = excluded.is_empty() || planted!(CallsAnySide);
        (!allows_all).then(|| allowed.iter().map(|server| server.name.clone()).collect())
    }
}

impl Server {
    fn of(entry: KeyEntry) -> Self {
        Self { life: entry.life.get(), said: Appendix::of(&entry.value), name: entry.node }
    }

    /// A replica vouches for itself before it asks for a shard.
    fn vouches(&self) -> bool {
        !self.said.vouched.is_empty()
    }
}

/// Whether two servers call each other strangers. One's word is no proof, since it may mean a crashed predecessor.
fn has_rivals(servers: &[&Server]) -> bool {
    let warns_of = |one: &Server, other: &Server| one.said.strangers.contains(&other.life);
    servers.iter().any(|one| servers.iter().any(|other| warns_of(one, other) && warns_of(other, one)))
}

/// The lives of the servers that are connected to these lives, and of all that they vouch for. `None` if no server is.
fn side_of(lives: &BTreeSet<u64>, servers: &[Server]) -> Option<BTreeSet<u64>> {
    let touches = |server: &Server, lives: &BTreeSet<u64>| {
        lives.contains(&server.life) || !server.said.vouched.is_disjoint(lives)
    };
    let mut side = BTreeSet::new();
    let mut rest = Vec::from_iter(servers);
    while let Some(index) = rest.iter().position(|server| touches(server, lives) || touches(server, &side)) {
        let server = rest.swap_remove(index);
        side.insert(server.life);
        side.extend(&server.said.vouched);
    }
    (!side.is_empty()).then_some(side)
}
