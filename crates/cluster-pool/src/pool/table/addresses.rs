//! Maps addresses to nodes, for callers that know an address but no name. The link itself is in its peer's slot, like
//! any other.
//!
//! Callers for one address share a dial, as those for one name do.
//!
//! `get_or_create_at` calls [`Addresses::lease_or_dial`]. If that returns a permit, the caller runs the dial, and must
//! call [`Addresses::end_dial`] and resolve the [`Dial`] however it ends. Otherwise later callers would join a dial
//! that is over. An entry without a dial is only a cache, and may be dropped at any time.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_sites::planted;
use cluster_types::{Life, NodeId};
use dashmap::DashMap;

use super::permits::{Full, Limits, Permit, PermitOwner};
use super::slots::{Dial, Slots};
use crate::pool::lease::Lease;
use crate::pool::limit_counters::{Limit, LimitCounters};

/// Addresses remembered. Any other address is dialled again, and its node is then found to be linked already.
const ADDRESSES_MAX: usize = 4_096;

#[derive(Debug, Default)]
struct Entry {
    /// The process that answered there. The node's next one may be elsewhere, and another node may have the address.
    process: Option<(NodeId, Life)>,
    /// The dial in flight, which further callers join.
    dial: Option<Arc<Dial>>,
}

/// What a caller that wants a link to an address gets.
#[derive(Debug)]
pub(crate) enum AddressLookup {
    /// The existing link.
    Linked(Lease),
    /// The outcome of a dial. A permit means that the dial is new, and the caller must run it.
    Dial(Arc<Dial>, Option<Permit>),
}

/// All addresses. No shard is locked across an await. Code that holds an entry may lock a slot, never the other way
/// round.
#[derive(Debug, Default)]
pub(crate) struct Addresses(DashMap<SocketAddr, Entry>);

impl Addresses {
    /// Leases the link to the process that last answered at `addr`, or joins the dial in flight, or begins a new one.
    /// The entry stays locked meanwhile, so concurrent callers get the same dial. Fails if a new dial gets no permit.
    pub(crate) fn lease_or_dial(
        &self,
        addr: SocketAddr,
        slots: &Slots,
        limits: &Limits,
        limit_counters: &LimitCounters,
    ) -> Result<AddressLookup, Full> {
        // This must come before the entry is locked, because `make_room` locks every shard. The count is a statistic.
        limit_counters.note_many(Limit::Addresses, self.make_room());
        let mut entry = self.0.entry(addr).or_default();
        if let Some((node, life)) = &entry.process
            && let Some(lease) =
                slots.lease(node).filter(|lease| lease.life() == *life || planted!(ClientTrustsFormerAddress))
        {
            return Ok(AddressLookup::Linked(lease));
        }
        if let Some(dial) = &entry.dial {
            return Ok(AddressLookup::Dial(Arc::clone(dial), None));
        }
        let permit = limits.reserve(PermitOwner::At(addr))?;
        let dial = Arc::new(Dial::default());
        entry.dial = Some(Arc::clone(&dial));
        Ok(AddressLookup::Dial(dial, Some(permit)))
    }

    /// When there are too many addresses, forgets those that are not being dialled. Returns how many it forgot.
    fn make_room(&self) -> u64 {
        let before = self.0.len();
        if before >= ADDRESSES_MAX {
            self.0.retain(|_, entry| entry.dial.is_some());
        }
        before.saturating_sub(self.0.len()) as u64
    }

    /// Forgets the addresses of members that membership has reaped.
    pub(crate) fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool) {
        self.0.retain(|_, entry| {
            entry.dial.is_some() || !entry.process.as_ref().is_some_and(|(node, _)| is_reaped(node))
        });
    }

    /// Ends a dial; `found` is the process that answered, if any.
    pub(crate) fn end_dial(&self, addr: SocketAddr, found: Option<(NodeId, Life)>) {
        match found {
            Some(process) => drop(self.0.insert(addr, Entry { process: Some(process), ..Entry::default() })),
            None => drop(self.0.remove(&addr)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_are_forgotten_for_want_of_room_are_counted() {
        let (addresses, slots, limit_counters) = (Addresses::default(), Slots::default(), LimitCounters::default());
        let max = crate::pool::table::permits::Max { total: 8, per_peer: 8, per_client: 8, bulk_per_peer: 8 };
        let limits = Limits::new(max);
        let addr = |n: usize| SocketAddr::from(([10, 0, 0, 1], 1_000 + n as u16));
        let wanted = |n| addresses.lease_or_dial(addr(n), &slots, &limits, &limit_counters);
        let count = || limit_counters.read(0, Default::default()).addresses;
        // Two are being dialled: they are not forgotten.
        let dials: Vec<AddressLookup> = (0..2).map(|n| wanted(n).unwrap()).collect();
        (2..ADDRESSES_MAX).for_each(|n| addresses.end_dial(addr(n), Some(("a".parse().unwrap(), Life::new(1, 1)))));
        assert_eq!(count(), 0);
        let more = wanted(ADDRESSES_MAX).unwrap();
        assert_eq!(count(), ADDRESSES_MAX as u64 - 2);
        drop((dials, more));
    }
}
