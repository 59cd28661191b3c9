//! The allowlist of the members to which a *replica*, a node whose shards the store grants, may pass a group's
//! requests.
//!
//! A *row* is a process's entry in the store's membership table. A *term* is this node's ownership of one shard under
//! one fencing token.
//!
//! Membership is no proof: a *stranger* has the join token and serves the same group, but from another database,
//! such as a copy. A process is *trusted* once this node has seen it write its row. Each replica also *vouches* for
//! such servers by gossip, so that a replica without its store learns of new servers from those that it trusts.
//!
//! Trust belongs to a *life*, the id of one run of a process, and never to a name, which a stranger can take over.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_manager::{MemberInfo, NodeId};

use crate::owner::database::identity::StoreIdentity;

pub(super) struct Allowlist {
    /// Gossips whom this node vouches for, and reads whom the others do.
    identity: Arc<StoreIdentity>,
    /// The lives of the trusted servers in the rows that this node has read last.
    registered: BTreeSet<u64>,
    /// The lives of all trusted members, including those whose rows have gone.
    trusted: BTreeSet<u64>,
}

impl Allowlist {
    pub(super) const fn new(identity: Arc<StoreIdentity>) -> Self {
        Self { identity, registered: BTreeSet::new(), trusted: BTreeSet::new() }
    }

    /// Takes the lives of the servers that were seen to write their rows, and forgets former members.
    pub(super) fn update(&mut self, registered: BTreeSet<u64>, members: &[MemberInfo]) {
        self.registered = registered;
        let lives = members.iter().map(|member| member.life.get());
        self.trusted = lives.filter(|life| self.registered.contains(life) || self.trusted.contains(life)).collect();
        self.identity.vouch_for(&self.registered | &self.trusted);
    }

    /// Tells the members that only call which servers use another database.
    pub(super) fn announce_strangers(&self, strangers: &[MemberInfo]) {
        self.identity.announce_strangers(strangers.iter().map(|member| member.life.get()).collect());
    }

    /// Trusts the processes that a trusted member vouches for. This is for the time in which the rows cannot be read.
    pub(super) fn add_vouched(&mut self) {
        self.trusted.extend(self.identity.vouched_by(&self.trusted));
    }

    /// Whether the store has replaced the group. The servers of its successor share this database, but not the group's id.
    pub(super) fn is_replaced(&self) -> bool {
        self.identity.is_replaced()
    }

    pub(super) fn trusts(&self, member: &MemberInfo) -> bool {
        self.trusted.contains(&member.life.get())
    }

    /// Once this node's terms have expired, its rows are too old to say which of the trusted members serve.
    pub(super) fn servers(&self, members: &[MemberInfo], are_terms_valid: bool) -> BTreeSet<NodeId> {
        let lives = if are_terms_valid { &self.registered } else { &self.trusted };
        members.iter().filter(|member| lives.contains(&member.life.get())).map(|member| member.node.clone()).collect()
    }
}
