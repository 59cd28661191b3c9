//! The table of a client's hosts, which makes all its decisions. It is pure: it takes events and the time, and puts out
//! the dials and look-ups to begin. `driver` owns it, and carries out [`HostTable::take_outputs`] after every event.
//!
//! There is no timer. Only a call or a new member begins a dial, and only a call a look-up, so an idle client is silent.
//! The driver's tasks finish them, so nothing is lost when a caller gives up.
//!
//! This file has the events of dials and links, and `outcomes` those of calls. `host` is one row, `sources` adds and
//! removes rows, and `choice` picks one for a call. A row may be removed while a dial or a call is running, so every
//! event must tolerate an unknown [`HostId`]. [`HostTable::change`] does that, and also has the change logged.

mod choice;
mod host;
mod outcomes;
mod sources;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cluster_types::{Instant, Life, NodeId, Seed};

use super::config::Rules;
use super::error::{ClientError, HostFailure};
use super::report::{AvoidReason, HostHealth};
use crate::pool::PoolError;
pub(super) use choice::{Choice, Chosen};
pub(super) use host::HostId;
use host::{Host, Listing};
pub(super) use outcomes::{Aim, OpenCall};
pub(super) use sources::Found;
use sources::LookUp;
pub use sources::MemberHost;

/// What the table asks its owner to do.
#[derive(Debug)]
pub(super) enum Output {
    /// Dial this address, and report the result to [`HostTable::handle_dialled`].
    Dial((HostId, SocketAddr)),
    /// Resolve the configured names, and report the result to [`HostTable::handle_looked_up`].
    LookUp,
    /// Log that the reason to avoid this host has changed.
    Changed(Box<HostHealth>),
}

#[derive(Debug)]
pub(super) struct HostTable {
    rules: Rules,
    seed: Seed,
    hosts: Vec<Host>,
    /// The processes of the members that are followed, once they are known.
    members: Option<BTreeSet<(NodeId, Life)>>,
    /// The members that the last list has left out on purpose.
    rejected: BTreeSet<NodeId>,
    look_up: LookUp,
    /// When the last look-up ended.
    looked_up_at: Instant,
    /// When a look-up last removed a configured address without adding one.
    address_lost_at: Option<Instant>,
    /// The last [`HostId`] given out.
    hosts_added: u64,
    /// The number of the last dial that has ended.
    dials_ended: u64,
    /// Counts the choices, for round robin and as the index of random draws.
    choices: u64,
    /// Where round robin begins, so that clients that make few calls do not all load the first host.
    first_turn: u64,
    outputs: Vec<Output>,
}

impl HostTable {
    /// A table with the hosts that the first look-up has found.
    pub(super) fn new(now: Instant, rules: Rules, seed: Seed, found: Found) -> Self {
        let mut table = Self {
            rules,
            seed,
            hosts: Vec::new(),
            members: None,
            rejected: BTreeSet::new(),
            look_up: LookUp::Running,
            looked_up_at: now,
            address_lost_at: None,
            hosts_added: 0,
            dials_ended: 0,
            choices: 0,
            first_turn: seed.derive("first turn", 0).below(0, u32::MAX.into()),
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

    /// Why there is no connection, for an error message. A host of the subset without a failed dial is listed as not
    /// answering.
    pub(super) fn failures(&self) -> Vec<HostFailure> {
        let has_failed = |host: &&Host| host.dial_error.is_some() || host.is_in_subset && !host.is_barred();
        self.hosts.iter().filter(has_failed).map(Host::failure).collect()
    }

    /// The error of a call that has tried every host.
    pub(super) fn exhausted(&self) -> ClientError {
        let barred = self.hosts.iter().filter(|host| host.is_barred());
        let left_out = Vec::from_iter(BTreeSet::from_iter(barred.filter_map(Host::node).cloned()));
        let failures = self.failures();
        if left_out.is_empty() {
            ClientError::AllFailed { failures }
        } else {
            ClientError::NoneListed { left_out, failures }
        }
    }

    /// The hosts of these nodes, each as often as its node is named.
    pub(super) fn hosts_of(&self, nodes: &[NodeId]) -> Vec<HostId> {
        let of = |node| self.hosts.iter().filter(move |host| host.node() == Some(node)).map(|host| host.id);
        nodes.iter().flat_map(of).collect()
    }

    pub(super) fn is_dialling(&self) -> bool {
        self.hosts.iter().any(Host::is_dialling)
    }

    /// A dial has ended, with the process that answered or with an error. Either may change the subset.
    pub(super) fn handle_dialled(&mut self, now: Instant, id: HostId, result: Result<(NodeId, Life), PoolError>) {
        self.dials_ended += 1;
        let dial = self.dials_ended;
        if let Some(host) = self.hosts.iter_mut().find(|host| host.id == id) {
            host.handle_dialled(now, dial, result, &self.rules);
            host.judge(self.members.as_ref(), &self.rejected);
            self.outputs.extend(change_to_log(host, now));
        }
        self.choose_subset();
    }

    /// The host's link has closed, or accepts nothing new. This does nothing unless the host is connected, so an end
    /// may be reported twice.
    pub(super) fn handle_link_end(&mut self, now: Instant, id: HostId) {
        self.change(now, id, |host, rules| host.handle_link_end(now, rules));
    }

    /// A lifeline has reported the end of a process, whose link is winding down. Its hosts are avoided, which keeps even
    /// the calls that prefer its node from waiting for a dial. A new process at the address gets a clean record.
    pub(super) fn handle_process_end(&mut self, now: Instant, process: &(NodeId, Life)) {
        let hosts = self.hosts.iter().filter(|host| host.process.as_ref() == Some(process));
        for id in Vec::from_iter(hosts.map(|host| host.id)) {
            self.change(now, id, |host, rules| {
                host.handle_link_end(now, rules);
                // The application's mark outlasts the process.
                if host.health.reason() != Some(AvoidReason::Marked) {
                    host.health.avoid(now, AvoidReason::ProcessEnded, rules);
                }
            });
        }
    }

    /// The caller to whom [`choose`](Self::choose) gave this host no longer needs it.
    pub(super) fn handle_returned(&mut self, now: Instant, id: HostId) {
        self.change(now, id, |host, _| host.users -= 1);
    }

    /// Avoids all hosts of a node, because the application asks for it. Returns whether the node is known.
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

    /// Changes a host, and puts out a change of the reason to avoid it. Returns `None` if it has left the table.
    fn change<T>(&mut self, now: Instant, id: HostId, change: impl FnOnce(&mut Host, &Rules) -> T) -> Option<T> {
        let host = self.hosts.iter_mut().find(|host| host.id == id)?;
        let result = change(host, &self.rules);
        self.outputs.extend(change_to_log(host, now));
        Some(result)
    }

    /// Puts as many hosts into the subset as the pool may have connections: reachable ones first, and among those the
    /// listed ones. `subset_rank` breaks ties. It is a hash of the address and the client's seed, so each client keeps
    /// to the same hosts, and different clients to different ones. This closes no link: a host outside the subset only
    /// ranks lower, and is not reconnected in the background.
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
    let reason = host.avoid_reason();
    (std::mem::replace(&mut host.logged_reason, reason) != reason).then(|| Output::Changed(Box::new(host.report(now))))
}
