//! The table of a client's hosts, which makes all its decisions. Pure: it takes events and the time, and puts out the
//! dials and look-ups to begin.
//!
//! Calls begin all upkeep, so an idle client is silent. Tasks finish it, so nothing is lost when a caller gives up.
//!
//! `host` is one row, `sources` adds and removes rows, and `choice` picks one for a call.
//!
//! # Terms
//!
//! - A *host* is one address. It is *configured* if a name in the settings resolves to it.
//! - A client may *follow* a list of a cluster's members. A host is then *listed* if it is among them, *departed* if it
//!   was, and otherwise *unlisted*. A *process* is a node's name with its *life*, which changes at each restart.
//! - The *subset* is the hosts that the client keeps to, if its pool cannot hold connections to all.
//! - A host is *avoided* for a while after failures, and *stalled* if its open calls get no answers.
//! - Dials are numbered as they end, so that a call can tell which have failed since it began.
//!
//! `Loss` names planted bugs, which are off outside tests.

mod choice;
mod host;
mod sources;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cluster_types::{Instant, Life, NodeId, Seed};

use super::config::Rules;
use super::error::HostFailure;
use super::health::{CallOutcome, CallStart};
use super::report::{AvoidReason, HostHealth};
use crate::planted::Loss;
use crate::pool::PoolError;
use crate::wire::hello::ConnectionLimit;
pub(super) use choice::{Choice, Chosen};
pub(super) use host::HostId;
use host::{Host, LinkState, Listing};
pub(super) use sources::Found;
use sources::LookUp;
pub use sources::MemberHost;

/// What the table asks its owner to do.
#[derive(Debug)]
pub(super) enum Output {
    /// Report to [`HostTable::handle_dialled`].
    Dial((HostId, SocketAddr)),
    /// Report to [`HostTable::handle_looked_up`].
    LookUp,
    /// The reason to avoid a host has changed.
    Changed(Box<HostHealth>),
}

#[derive(Debug)]
pub(super) struct HostTable {
    rules: Rules,
    seed: Seed,
    hosts: Vec<Host>,
    /// The processes of the members that are followed, once they are known.
    members: Option<BTreeSet<(NodeId, Life)>>,
    look_up: LookUp,
    hosts_added: u64,
    dials_ended: u64,
    /// Counts the choices, for round robin and as the index of random draws.
    choices: u64,
    outputs: Vec<Output>,
}

impl HostTable {
    pub(super) fn new(now: Instant, rules: Rules, seed: Seed, found: Found) -> Self {
        let mut table = Self {
            rules,
            seed,
            hosts: Vec::new(),
            members: None,
            look_up: LookUp::Running,
            hosts_added: 0,
            dials_ended: 0,
            choices: 0,
            outputs: Vec::new(),
        };
        table.handle_looked_up(now, found);
        table
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    pub(super) fn report(&self, now: Instant) -> Vec<HostHealth> {
        self.hosts.iter().map(|host| host.report(now)).collect()
    }

    pub(super) fn failures(&self) -> Vec<HostFailure> {
        self.hosts.iter().filter(|host| host.dial_error.is_some() || host.is_in_subset).map(Host::failure).collect()
    }

    pub(super) fn note_limit(&mut self, id: HostId, limit: Option<ConnectionLimit>) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.id == id) {
            host.limit = limit;
        }
    }

    pub(super) fn handle_dialled(&mut self, now: Instant, id: HostId, result: Result<(NodeId, Life), PoolError>) {
        self.dials_ended += 1;
        let dial = self.dials_ended;
        self.change(now, id, |host, rules| host.handle_dialled(now, dial, result, rules));
        self.choose_subset();
    }

    pub(super) fn handle_link_end(&mut self, now: Instant, id: HostId) {
        self.change(now, id, |host, rules| host.handle_link_end(now, rules));
    }

    /// The caller to whom [`choose`](Self::choose) gave this host no longer needs it.
    pub(super) fn handle_returned(&mut self, now: Instant, id: HostId) {
        self.change(now, id, |host, _| host.users -= 1);
    }

    /// Returns `None` if the host has left the table. Otherwise the caller must report the outcome.
    pub(super) fn begin_call(&mut self, now: Instant, id: HostId) -> Option<CallStart> {
        self.change(now, id, |host, rules| {
            let start = host.health.begin_call(now, host.calls, rules);
            host.calls += 1;
            start
        })
    }

    pub(super) fn handle_outcome(&mut self, now: Instant, id: HostId, start: CallStart, outcome: CallOutcome) {
        let has_succeeded = outcome == CallOutcome::Succeeded;
        let is_healthy = |host: &Host| host.link == LinkState::Connected && host.reason().is_none();
        let had_healthy_host = self.hosts.iter().any(is_healthy);
        let has_recovered = self.change(now, id, |host, rules| {
            let had_failed = host.health.failures() > 0;
            host.calls -= 1;
            host.health.handle_outcome(now, start, outcome, rules);
            if has_succeeded && host.link == LinkState::Connected {
                host.backoff.reset();
            }
            had_failed && host.health.failures() == 0
        });
        // After a fault of all hosts, the first to recover would otherwise get all the load, and fail again.
        if has_recovered == Some(true) && !had_healthy_host && !self.rules.has(Loss::ClientLoadsOneHost) {
            self.hosts.iter_mut().for_each(|host| host.health.allow_trial(now));
        }
    }

    /// Returns whether the node is known.
    pub(super) fn handle_marked(&mut self, now: Instant, node: &NodeId) -> bool {
        let ids = Vec::from_iter(self.hosts.iter().filter(|host| host.node() == Some(node)).map(|host| host.id));
        for id in &ids {
            self.change(now, *id, |host, rules| host.health.avoid(now, AvoidReason::Marked, rules));
        }
        !ids.is_empty()
    }

    pub(super) fn contains(&self, id: HostId) -> bool {
        self.host(id).is_some()
    }

    fn host(&self, id: HostId) -> Option<&Host> {
        self.hosts.iter().find(|host| host.id == id)
    }

    /// Changes a host, unless it has left the table.
    fn change<T>(&mut self, now: Instant, id: HostId, change: impl FnOnce(&mut Host, &Rules) -> T) -> Option<T> {
        let host = self.hosts.iter_mut().find(|host| host.id == id)?;
        let result = change(host, &self.rules);
        self.outputs.extend(change_to_log(host, now));
        Some(result)
    }

    /// Marks as many hosts as the pool may have connections. An unreachable one makes way for the next.
    fn choose_subset(&mut self) {
        let mut ranked = Vec::from_iter(&mut self.hosts);
        ranked.sort_by_key(|host| (host.is_unreachable(), host.listing != Listing::Listed, host.subset_rank));
        for (rank, host) in ranked.into_iter().enumerate() {
            host.is_in_subset = rank < self.rules.connections_max;
        }
    }
}

/// An output, if the reason to avoid the host differs from the one that was last logged.
fn change_to_log(host: &mut Host, now: Instant) -> Option<Output> {
    let reason = host.reason();
    (std::mem::replace(&mut host.logged, reason) != reason).then(|| Output::Changed(Box::new(host.report(now))))
}
