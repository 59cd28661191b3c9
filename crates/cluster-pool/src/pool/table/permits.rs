//! Limits how many data connections there may be, in all and for each owner.
//!
//! A permit is taken before any I/O, so that concurrent dials cannot exceed a limit, and returns itself when it is
//! dropped. Nothing waits for one.
//!
//! Every [`Limits::reserve`] runs inside `Shared::evicting`, which makes room if it can. If [`Permit::pass_to`] fails,
//! the new link is closed, and its callers get [`PoolError::PoolFull`].
//!
//! The permit of a shared link is kept in its slot, and that of any other link in the link. The counts are locked last
//! of all locks, so nothing here may call into a slot. A [`Permit`] locks them in its drop, and must not be dropped
//! while they are held.
//!
//! Members and clients each have a total of their own, so that no number of clients can keep a member out.
//!
//! Each permit counts against one of the totals, and against the limit of exactly one [`PermitOwner`]. A new kind of
//! owner also needs a field in [`Max`], and a name in `tasks/accept.rs`, which tells a refused peer which limit it has
//! reached.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use cluster_identity::Fingerprint;
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;

use crate::pool::error::PoolError;

/// Why there is no permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full {
    /// The permits that are taken under the limit that was reached.
    pub(crate) current: usize,
    pub(crate) max: usize,
    pub(crate) of: Holders,
}

/// Whose permits a limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holders {
    /// Those of one [`PermitOwner`].
    Peer,
    Members,
    Clients,
}

impl From<Full> for PoolError {
    fn from(Full { current, max, .. }: Full) -> Self {
        Self::PoolFull { current, max }
    }
}

/// Who a permit belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PermitOwner {
    /// A member.
    Node(NodeId),
    /// A large transfer, from or to a member.
    Bulk(NodeId),
    /// A client: all processes that present that certificate.
    Client(Fingerprint),
    /// The node that will answer at an address that is being dialled.
    At(SocketAddr),
}

impl PermitOwner {
    /// The total that its permits count against. Only members answer a dial.
    const fn holders(&self) -> Holders {
        if matches!(self, Self::Client(_)) { Holders::Clients } else { Holders::Members }
    }
}

/// The limits, from the `max_` fields of `PoolConfig`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Max {
    pub(crate) total: usize,
    pub(crate) per_peer: usize,
    pub(crate) per_client: usize,
    pub(crate) bulk_per_peer: usize,
}

impl Max {
    const fn of(&self, owner: &PermitOwner) -> usize {
        match owner {
            PermitOwner::Node(_) => self.per_peer,
            PermitOwner::Client(_) => self.per_client,
            PermitOwner::Bulk(_) => self.bulk_per_peer,
            // The node is not known yet. Its limit is checked when the permit is passed to it.
            PermitOwner::At(_) => usize::MAX,
        }
    }
}

#[derive(Debug, Default)]
struct Counts {
    members: usize,
    clients: usize,
    by_owner: BTreeMap<PermitOwner, usize>,
}

impl Counts {
    fn total_for(&mut self, owner: &PermitOwner) -> &mut usize {
        if owner.holders() == Holders::Clients { &mut self.clients } else { &mut self.members }
    }

    fn of(&self, owner: &PermitOwner) -> usize {
        self.by_owner.get(owner).copied().unwrap_or(0)
    }

    fn add(&mut self, owner: &PermitOwner) {
        *self.total_for(owner) += 1;
        *self.by_owner.entry(owner.clone()).or_insert(0) += 1;
    }

    /// Subtracts one from the owner's count and its total. An owner without permits has no entry.
    fn take(&mut self, owner: &PermitOwner) {
        *self.total_for(owner) -= 1;
        if let Some(count) = self.by_owner.get_mut(owner) {
            *count -= 1;
            if *count == 0 {
                self.by_owner.remove(owner);
            }
        }
    }
}

#[derive(Debug)]
struct Inner {
    max: Max,
    /// Locked for an addition or two, never across an await.
    counts: Mutex<Counts>,
}

/// The permits of one pool. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Limits(Arc<Inner>);

/// A permit that is taken until this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limits: Limits,
    owner: PermitOwner,
}

impl Limits {
    pub(crate) fn new(max: Max) -> Self {
        Self(Arc::new(Inner { max, counts: Mutex::default() }))
    }

    /// Takes a permit for one more connection. The error says which limit is reached: the owner's is checked
    /// first, then the total.
    pub(crate) fn reserve(&self, owner: PermitOwner) -> Result<Permit, Full> {
        let mut counts = self.0.counts.lock();
        let (of_owner, max) = (counts.of(&owner), self.0.max.of(&owner));
        if of_owner >= max {
            return Err(Full { current: of_owner, max, of: Holders::Peer });
        }
        let total = *counts.total_for(&owner);
        if total >= self.0.max.total {
            return Err(Full { current: total, max: self.0.max.total, of: owner.holders() });
        }
        counts.add(&owner);
        Ok(Permit { limits: self.clone(), owner })
    }

    /// The number of permits taken.
    pub(crate) fn taken(&self) -> usize {
        let counts = self.0.counts.lock();
        counts.members + counts.clients
    }
}

impl Permit {
    /// Transfers the permit to another owner, if that owner may have one more. Otherwise the permit is given back,
    /// after the lock is released: a parameter is dropped later than the local variables.
    pub(crate) fn pass_to(mut self, owner: PermitOwner) -> Result<Self, Full> {
        let mut counts = self.limits.0.counts.lock();
        let (of_owner, max) = (counts.of(&owner), self.limits.0.max.of(&owner));
        if of_owner >= max {
            return Err(Full { current: of_owner, max, of: Holders::Peer });
        }
        counts.take(&self.owner);
        counts.add(&owner);
        drop(counts);
        self.owner = owner;
        Ok(self)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.limits.0.counts.lock().take(&self.owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn node(i: usize) -> PermitOwner {
        PermitOwner::Node(format!("n{i}").parse().unwrap())
    }

    fn limits(total: usize, per_peer: usize) -> Limits {
        Limits::new(Max { total, per_peer, per_client: 5, bulk_per_peer: 1 })
    }

    #[test]
    fn a_slot_reserved_for_an_address_passes_to_the_node_that_answers() {
        let limits = limits(3, 1);
        let at = PermitOwner::At("127.0.0.1:9".parse().unwrap());
        let first = limits.reserve(at.clone()).unwrap().pass_to(node(1)).unwrap();
        let second = limits.reserve(at.clone()).unwrap();
        assert_eq!(second.pass_to(node(1)).unwrap_err(), Full { current: 1, max: 1, of: Holders::Peer });
        assert_eq!(limits.taken(), 1, "what is not passed on is given back");
        drop(first);
        assert_eq!(limits.taken(), 0);
        let clients: Vec<_> =
            (0..3).map(|_| limits.reserve(PermitOwner::Client(Fingerprint::from_bytes([1; 32])))).collect();
        assert!(clients.iter().all(Result::is_ok), "a client has a limit of its own");
        let another = PermitOwner::Client(Fingerprint::from_bytes([2; 32]));
        assert_eq!(limits.reserve(another).unwrap_err(), Full { current: 3, max: 3, of: Holders::Clients });
        assert!(limits.reserve(at).is_ok(), "clients take no place from members");
    }

    #[test]
    fn the_peers_own_limit_is_named_before_that_of_all() {
        let limits = limits(3, 2);
        let held = [limits.reserve(node(0)).unwrap(), limits.reserve(node(0)).unwrap()];
        assert_eq!(limits.reserve(node(0)).unwrap_err(), Full { current: 2, max: 2, of: Holders::Peer });
        let third = limits.reserve(node(1)).unwrap();
        assert_eq!(limits.reserve(node(2)).unwrap_err(), Full { current: 3, max: 3, of: Holders::Members });
        drop(third);
        assert!(limits.reserve(node(2)).is_ok());
        drop(held);
        assert_eq!(limits.taken(), 0);
    }

    proptest! {
        /// For any order of taking and returning permits, the counts are right and no limit is exceeded.
        #[test]
        fn counts_are_right_after_any_interleaving(ops in prop::collection::vec((0usize..4, any::<bool>()), 1..200)) {
            let limits = limits(6, 3);
            let mut held: Vec<(usize, Permit)> = Vec::new();
            for (peer, take) in ops {
                let of_peer = held.iter().filter(|(p, _)| *p == peer).count();
                if take {
                    let permit = limits.reserve(node(peer));
                    prop_assert_eq!(permit.is_ok(), of_peer < 3 && held.len() < 6);
                    held.extend(permit.ok().map(|permit| (peer, permit)));
                } else if let Some(at) = held.iter().position(|(p, _)| *p == peer) {
                    held.swap_remove(at);
                }
                prop_assert_eq!(limits.taken(), held.len());
            }
        }
    }
}
