//! Checks links out of the pool: the shared one of a peer, by name or by address, or a new one for a single caller.
//!
//! For a shared link, the table decides in one step whether the caller gets the present link, joins the dial in flight,
//! or starts a dial. If no permit is free, the link that has been idle longest is evicted first.
//!
//! The caller that starts a dial gets its permit or reservation from the table, and must spawn the dial before it
//! awaits anything: others may already be waiting for the outcome. `Shared::evicting` repeats a lookup after each
//! eviction, so a lookup that fails must leave nothing behind.
//!
//! A dial by name gets a reservation. A dial by address has no slot until the hello names the node, so it gets the
//! permit itself. Dropping either gives it back.
//!
//! Neither the dial nor `install` refuses a link while the pool drains, so the checks in this file decide who may dial
//! in each phase of `shutdown`. Within the workspace only clients use `get_or_create_at`, and they skip the phase that
//! drains only inbound.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_sites::planted;
use cluster_transport::LinkClass;
use cluster_types::NodeId;

use super::ConnectionPool;
use super::error::{DialError, PoolError};
use super::event::DialTarget;
use super::lease::Lease;
use super::stats::PeerCounter;
use super::table::addresses::AddressLookup;
use super::table::permits::PermitOwner;
use super::table::slots::SlotLookup;
use super::tasks::dial;
use super::tasks::install::install;
use crate::link::AnyGuard;

impl ConnectionPool {
    /// The data link to a peer. If there is none, it is dialled at `addr`. Concurrent callers share one dial and its
    /// outcome.
    ///
    /// # Errors
    /// The dial failed, there is no permit for it, or the pool is closing.
    ///
    /// # Cancel safety
    /// Safe: other callers that wait for the same dial still get its outcome.
    pub async fn get_or_create(&self, node: &NodeId, addr: SocketAddr) -> Result<Lease, PoolError> {
        // The usual case needs no write lock.
        if let Some(lease) = self.0.data.lease(node) {
            lease.note_reused();
            return Ok(lease);
        }
        if !self.may_dial() {
            return Err(PoolError::Closing);
        }
        let lookup = self.0.evicting(|| match self.0.data.lease_or_dial(node, &self.0.limits) {
            SlotLookup::Full(full) => Err(full),
            other => Ok(other),
        });
        let dial = match lookup.inspect_err(|_| self.note_full())? {
            SlotLookup::Linked(lease) => {
                lease.note_reused();
                return Ok(lease);
            }
            // Another caller has started this dial.
            SlotLookup::Dial(dial, None) => dial,
            SlotLookup::Dial(dial, Some(reservation)) => {
                let target = DialTarget { addr, node: Some(node.clone()) };
                let run =
                    dial::run(Arc::clone(&self.0), LinkClass::Data, target, Some((Arc::clone(&dial), reservation)));
                // A dial runs in a task of the pool, so that it goes on for the others if this caller is cancelled.
                if planted!(CallerCancelsDial) {
                    run.await;
                } else {
                    self.0.spawn(run);
                }
                dial
            }
            // Not reached: the closure above has turned this into an error.
            SlotLookup::Full(full) => return Err(full.into()),
        };
        let failed = |source| PoolError::Dial { node: node.clone(), addr, source };
        dial.outcome().await.map_err(failed)
    }

    /// The data link to the node at `addr`, for seeds and for clients that know hosts but not names. Once that node is
    /// known, this is the same link as that of [`get_or_create`](Self::get_or_create). After the node has restarted,
    /// the address is dialled again, because another node may have it.
    ///
    /// # Errors
    /// As for [`get_or_create`](Self::get_or_create).
    ///
    /// # Cancel safety
    /// Safe: other callers that wait for the same dial still get its outcome.
    pub async fn get_or_create_at(&self, addr: SocketAddr) -> Result<Lease, PoolError> {
        if self.0.shutdown.is_draining() {
            return Err(PoolError::Closing);
        }
        let shared = &self.0;
        let lease_or_dial =
            || shared.addresses.lease_or_dial(addr, &shared.data, &shared.limits, &shared.limit_counters);
        let dial = match shared.evicting(lease_or_dial).inspect_err(|_| self.note_full())? {
            AddressLookup::Linked(lease) => {
                lease.note_reused();
                return Ok(lease);
            }
            AddressLookup::Dial(dial, None) => dial,
            AddressLookup::Dial(dial, Some(permit)) => {
                self.0.spawn(dial::run_at(Arc::clone(&self.0), addr, Arc::clone(&dial), permit));
                dial
            }
        };
        dial.outcome().await.map_err(|source| match &*source {
            // Only the hello has shown which node answers, and this side is at its `max_per_peer` for that node.
            DialError::Full { current, max } => {
                self.note_full();
                PoolError::PoolFull { current: *current, max: *max }
            }
            _ => PoolError::DialAt { addr, source },
        })
    }

    pub(crate) fn may_dial(&self) -> bool {
        self.0.shutdown.may_dial()
    }

    /// A node has a new address: its next caller must not wait for a dial of the old one. That dial goes on for those
    /// who already wait for it, and its link competes for the slot like any other.
    pub(crate) fn note_moved(&self, node: &NodeId) {
        self.0.data.disown_dial(node);
    }

    /// A lease on the data link to a peer, if there is one.
    #[must_use]
    pub fn lease(&self, node: &NodeId) -> Option<Lease> {
        self.0.data.lease(node)
    }

    /// Dials a data connection for this caller alone, in addition to the shared one. It is closed when its last lease
    /// is dropped.
    ///
    /// # Errors
    /// The dial failed, there is no permit for it, or the pool is closing.
    ///
    /// # Cancel safety
    /// Safe: the dial is abandoned.
    pub async fn open_new(&self, node: &NodeId, addr: SocketAddr) -> Result<Lease, PoolError> {
        self.open_unshared(LinkClass::Private, PermitOwner::Node(node.clone()), node, addr).await
    }

    /// Like [`open_new`](Self::open_new), for one large transfer: with a flow-control window for long paths, and
    /// without delaying anything else. Such connections have a limit of their own.
    ///
    /// # Errors
    /// As for [`open_new`](Self::open_new).
    ///
    /// # Cancel safety
    /// Safe: the dial is abandoned.
    pub async fn open_bulk(&self, node: &NodeId, addr: SocketAddr) -> Result<Lease, PoolError> {
        self.open_unshared(LinkClass::Bulk, PermitOwner::Bulk(node.clone()), node, addr).await
    }

    /// Dials a link for one caller. It has no slot, so the link itself holds the permit. `install` starts its task.
    async fn open_unshared(
        &self,
        class: LinkClass,
        owner: PermitOwner,
        node: &NodeId,
        addr: SocketAddr,
    ) -> Result<Lease, PoolError> {
        if self.0.shutdown.is_draining() {
            return Err(PoolError::Closing);
        }
        let permit = self.0.evicting(|| self.0.limits.reserve(owner.clone()));
        let permit = permit.inspect_err(|_| self.note_full())?;
        let target = DialTarget { addr, node: Some(node.clone()) };
        self.0.counters.note(node, PeerCounter::Dialled);
        let link = dial::attempt(&self.0, class, &target).await.map_err(|error| {
            self.0.counters.note(node, PeerCounter::Failed);
            PoolError::Dial { node: node.clone(), addr, source: Arc::new(error) }
        })?;
        link.hold_permit(AnyGuard::new(permit));
        // Leased first: a link without a lease could be closed at once. `install` returns this same link, because it
        // has no slot in which it could lose to another. It waits only for control links, so the caller cannot be
        // cancelled before the link has its task.
        let lease = Lease::new(link.clone());
        install(&self.0, link, None).await;
        Ok(lease)
    }
}
