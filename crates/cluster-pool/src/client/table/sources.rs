//! Where hosts come from: the configured names, and the members of a cluster that the client follows.
//!
//! Names are looked up again when a call finds the last result too old. A failed look-up removes no host. While a
//! server is missing, it may return at another address, so further look-ups come *early*, and no call waits for those.
//!
//! The driver reports to [`HostTable::handle_looked_up`] and [`HostTable::handle_members`]. One address has one row,
//! even if both sources name it. After rows have changed, the subset must be chosen again and the changes logged, which
//! [`HostTable::refresh_subset_and_log`] does.
//!
//! A row for a configured address begins as `Idle`, and is dialled only when a call chooses it. A row for a member
//! begins as `Down`, and is dialled at once if it is in the subset. So a first burst finds its link, and no call waits
//! for a member that cannot be reached. Removing a row closes no link and ends no call.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use super::host::{Host, HostId, LinkState, Listing, Verdict};
use super::{HostTable, Output, change_to_log};

/// The pause between look-ups while they fail, or no host is usable.
const LOOK_UP_PAUSE: Duration = Duration::from_secs(1);

/// The pause between look-ups while a server is missing.
const EARLY_LOOK_UP_PAUSE: Duration = Duration::from_secs(5);

/// For how long a server counts as missing after a name has lost its address.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(30);

/// How many departed hosts are kept as the last resort.
const DEPARTED_MAX: usize = 16;

/// A live server, for [`ConnectionManager::follow_hosts`](crate::ConnectionManager::follow_hosts).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberHost {
    /// Its name.
    pub node: NodeId,
    /// The life of its process.
    pub life: Life,
    /// The address to dial.
    pub addr: SocketAddr,
    is_rejected: bool,
}

impl MemberHost {
    /// This process of a node, at that address.
    #[must_use]
    pub const fn new(node: NodeId, life: Life, addr: SocketAddr) -> Self {
        Self { node, life, addr, is_rejected: false }
    }

    /// Marks it as a live server that must get no calls. One that is merely dropped from the list stays the last resort.
    #[must_use]
    pub const fn rejected(mut self) -> Self {
        self.is_rejected = true;
        self
    }
}

/// The result of looking up all configured names.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// Each address, with the name that resolved to it.
    pub(crate) addrs: Vec<(String, SocketAddr)>,
    /// The names whose look-ups have failed. They keep their addresses.
    pub(crate) unanswered: Vec<String>,
}

/// The state of the look-up of the configured names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookUp {
    Running,
    /// An early look-up is running. It does not postpone the next regular one.
    RunningEarly {
        succeeded_at: Instant,
    },
    Succeeded {
        at: Instant,
    },
    /// Replaces `Succeeded` when a call has dialled all hosts in vain, because their addresses may have changed.
    Outdated,
    Failed {
        at: Instant,
    },
}

impl HostTable {
    /// Begins a look-up if the last result is too old, and returns whether it has. Otherwise it may begin an early one.
    /// Every attempt of a call does this before it chooses a host.
    pub(super) fn look_up_if_due(&mut self, now: Instant, has_usable_host: bool) -> bool {
        let is_due = match self.look_up {
            LookUp::Running | LookUp::RunningEarly { .. } => false,
            LookUp::Outdated => true,
            LookUp::Succeeded { at } if has_usable_host => now.since(at) >= self.rules.resolve_interval,
            LookUp::Succeeded { at } | LookUp::Failed { at } => now.since(at) >= LOOK_UP_PAUSE,
        };
        if is_due {
            self.look_up = LookUp::Running;
            self.outputs.push(Output::LookUp);
        } else if let LookUp::Succeeded { at } = self.look_up
            && now.since(self.looked_up_at) >= EARLY_LOOK_UP_PAUSE
            && self.misses_server(now)
        {
            self.look_up = LookUp::RunningEarly { succeeded_at: at };
            self.outputs.push(Output::LookUp);
        }
        is_due
    }

    /// Whether a server may be at an address that only a look-up can tell. Followed members bring their own.
    fn misses_server(&self, now: Instant) -> bool {
        let awaits_replacement = self.address_lost_at.is_some_and(|at| now.since(at) < REPLACEMENT_WAIT);
        self.members.is_none() && (awaits_replacement || self.hosts.iter().any(Host::is_missing))
    }

    /// Adds the addresses that were found, and removes those that neither a name nor a member has any more.
    pub(crate) fn handle_looked_up(&mut self, now: Instant, found: Found) {
        let is_early = matches!(self.look_up, LookUp::RunningEarly { .. });
        self.looked_up_at = now;
        self.look_up = match self.look_up {
            LookUp::RunningEarly { succeeded_at } => LookUp::Succeeded { at: succeeded_at },
            _ if found.addrs.is_empty() => LookUp::Failed { at: now },
            _ => LookUp::Succeeded { at: now },
        };
        if found.addrs.is_empty() {
            return;
        }
        let hosts_before = self.hosts.len();
        let is_following = self.members.is_some();
        for host in &mut self.hosts {
            // Only the hosts of unanswered names stay configured here. The next loop marks those that were found, and
            // the first name for an address becomes its name.
            host.is_configured &= found.unanswered.contains(&host.name);
        }
        for (name, addr) in found.addrs {
            let listing = if is_following { Listing::Unlisted } else { Listing::Listed };
            let host = self.host_at(addr, &name, listing, LinkState::Idle);
            if !std::mem::replace(&mut host.is_configured, true) {
                host.name = name;
            }
        }
        // Listed and departed members stay, although no name resolves to them.
        self.hosts.retain(|host| host.is_configured || is_following && host.listing != Listing::Unlisted);
        if self.hosts.len() < hosts_before {
            self.address_lost_at = Some(now);
        }
        // A dead host would otherwise take a sound one's place every few seconds.
        if !is_early {
            self.readmit_to_subset();
        }
        self.refresh_subset_and_log(now);
    }

    /// Takes a complete list of the followed members.
    pub(crate) fn handle_members(&mut self, now: Instant, members: &[MemberHost]) {
        let (rejected, members): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.is_rejected);
        self.rejected = rejected.into_iter().map(|member| member.node.clone()).collect();
        let present = BTreeSet::from_iter(members.iter().map(|member| (member.node.clone(), member.life)));
        let before = self.members.take();
        for host in &mut self.hosts {
            if before.is_none() {
                host.verdict = Verdict::Unknown;
            }
            // Every host loses its listing here, and those that are still members get it back below.
            if host.listing == Listing::Listed {
                host.listing = if before.is_some() { Listing::Departed } else { Listing::Unlisted };
            }
            // A process is gone only if it was listed once and is not now. One that was never listed may be about to
            // join.
            if let Some((process, before)) = host.process.as_ref().zip(before.as_ref()) {
                host.is_process_gone = (host.is_process_gone || before.contains(process)) && !present.contains(process);
            }
        }
        let mut newcomers = Vec::new();
        for MemberHost { node, life, addr, .. } in members {
            let host = self.host_at(*addr, node.as_str(), Listing::Listed, LinkState::Down);
            host.listing = Listing::Listed;
            let is_newcomer = before.as_ref().is_none_or(|before| !before.contains(&(node.clone(), *life)));
            // The failed dials of an earlier process must not delay the dial of a new one.
            if is_newcomer {
                host.backoff.reset();
                newcomers.push(host.id);
            }
            // A known process stays, because the link may still lead to it. A dial that reaches another one replaces
            // it, and clears `is_process_gone`.
            host.process.get_or_insert_with(|| (node.clone(), *life));
        }
        self.hosts.iter_mut().for_each(|host| host.judge(Some(&present), &self.rejected));
        self.members = Some(present);
        self.forget_departed();
        self.refresh_subset_and_log(now);
        for host in &mut self.hosts {
            if host.link == LinkState::Down && host.is_in_subset && newcomers.contains(&host.id) {
                self.outputs.push(Output::Dial(host.begin_dial(now)));
            }
        }
    }

    /// Whether a call on this host would be better off at another: its process has left the members, and another host
    /// can take calls.
    pub(crate) fn should_leave(&self, now: Instant, id: HostId) -> bool {
        let can_take_over = |host: &Host| {
            let is_wanted = host.listing() != Listing::Departed && host.verdict == Verdict::Admitted;
            is_wanted && host.dial_error.is_none() && host.health.admits_call(now)
        };
        self.host(id).is_some_and(|host| host.is_process_gone) && self.hosts.iter().any(can_take_over)
    }

    /// The host at an address. The other arguments are for a new one.
    fn host_at(&mut self, addr: SocketAddr, name: &str, listing: Listing, link: LinkState) -> &mut Host {
        let index = self.hosts.iter().position(|host| host.addr == addr).unwrap_or(self.hosts.len());
        if index == self.hosts.len() {
            self.hosts_added += 1;
            let mut host = Host::new(HostId(self.hosts_added), name.to_owned(), addr, self.seed);
            host.listing = listing;
            host.link = link;
            host.verdict = if self.members.is_some() { Verdict::Unknown } else { Verdict::Admitted };
            self.hosts.push(host);
        }
        &mut self.hosts[index]
    }

    /// Lets one host that has dropped out of the subset try again: without its `dial_error`, `choose_subset` ranks it
    /// as reachable. Otherwise the last ones of a rolling restart would stay unused.
    fn readmit_to_subset(&mut self) {
        // Its dial would take the only connection for some seconds.
        if self.rules.connections_max == 1 {
            return;
        }
        let is_displaced =
            |host: &&mut Host| !host.is_in_subset && host.is_unreachable() && host.link == LinkState::Down;
        if let Some(host) = self.hosts.iter_mut().filter(is_displaced).min_by_key(|host| host.backoff.ready_at()) {
            host.dial_error = None;
        }
    }

    /// Keeps only the departed hosts that were used last.
    fn forget_departed(&mut self) {
        let is_spare = |host: &&Host| host.listing == Listing::Departed && !host.is_configured && host.users == 0;
        let mut spare = Vec::from_iter(self.hosts.iter().filter(is_spare));
        spare.sort_by_key(|host| Reverse((host.last_used, host.id.0)));
        let forgotten = Vec::from_iter(spare.iter().skip(DEPARTED_MAX).map(|host| host.id));
        self.hosts.retain(|host| !forgotten.contains(&host.id));
    }

    fn refresh_subset_and_log(&mut self, now: Instant) {
        self.choose_subset();
        self.outputs.extend(self.hosts.iter_mut().filter_map(|host| change_to_log(host, now)));
    }
}
