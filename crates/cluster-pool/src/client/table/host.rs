//! One row of the table: where a host's address came from, the state of its link, its load and its health.
//!
//! Four things about a host change independently. Its [`Listing`] comes from look-ups and lists of members, its
//! [`Verdict`] from lists and dials, its [`LinkState`] from dials and the ends of links, and its [`Health`] from calls
//! and failed dials. The table reports the events, and ranks the hosts by the queries here. Nothing here does I/O or
//! reads a clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig};
use cluster_sites::planted;
use cluster_transport::ConnectError;
use cluster_types::{Instant, Life, NodeId, Seed};

use crate::client::config::Rules;
use crate::client::error::HostFailure;
use crate::client::health::Health;
use crate::client::outlier::ErrorRate;
use crate::client::report::{AvoidReason, HostHealth};
use crate::message::Channel;
use crate::pool::{DialError, PoolError};

/// The longest pause between two dials of a host for calls that have no other.
const URGENT_DIAL_PAUSE: Duration = Duration::from_millis(250);

/// How long the failure of a dial counts after the next one was due.
const DIAL_OVERDUE: Duration = Duration::from_secs(1);

/// How long calls without another host wait for a list to name a new process. An observer that has found no node tries
/// again after a second.
const LIST_WAIT: Duration = Duration::from_secs(2);

/// Names a row. An address that leaves the table and returns gets another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HostId(pub(super) u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkState {
    /// There is no link because none was needed, or the pool was full. The call that chooses the host dials it.
    Idle,
    /// There is no link although there should be one. That lowers the host's rank, and calls that go elsewhere may
    /// begin its dial.
    Down,
    Dialling {
        since: Instant,
        /// Whether the dial began in `Idle`. Otherwise it is a reconnect, which lowers the host's rank.
        was_idle: bool,
    },
    Connected,
}

/// Whether a host is among the followed members. The order is that of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listing {
    /// A followed member, or any configured host of a client that follows none.
    Listed,
    /// A configured address that no followed member has.
    Unlisted,
    /// It was a followed member's address, and no longer is.
    Departed,
}

/// What the followed lists have said of a host's process. An address says nothing, because another process may answer
/// there at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is listed, or was until it left the members. So is any process of a client that has no list.
    Admitted,
    /// It is a member that the list leaves out on purpose, or was when it was last seen.
    Rejected,
    /// No list has named it yet.
    Unknown,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) id: HostId,
    /// The configured name that resolved to it, or else the member's name.
    pub(super) name: String,
    pub(super) addr: SocketAddr,
    /// Whether the last look-up has found it.
    pub(super) is_configured: bool,
    pub(super) listing: Listing,
    /// Decides which hosts a client keeps if its pool cannot hold all (rendezvous hashing).
    pub(super) subset_rank: u64,
    pub(super) is_in_subset: bool,
    /// The process that last answered there.
    pub(super) process: Option<(NodeId, Life)>,
    /// Whether that process has left the followed members.
    pub(super) is_process_gone: bool,
    pub(super) verdict: Verdict,
    pub(super) link: LinkState,
    /// Why its last dial failed. `choice` and `sources` may clear it, to give the host another chance.
    pub(super) dial_error: Option<PoolError>,
    /// Spaces its dials, by a delay that doubles from 100 ms to 3 s, with jitter. `note_failure` moves `ready_at()`,
    /// the time of the next dial, and the table calls `reset` after a served call or when a new member is listed here.
    pub(super) backoff: Backoff,
    dial_ended_at: Instant,
    /// The numbers of the last two dials that have ended, the later one first.
    ended_dials: [u64; 2],
    /// When a call last chose it, or its link was made.
    pub(super) last_used: Instant,
    /// Callers that hold its connection, or wait for it.
    pub(super) users: usize,
    /// The calls that are open on it.
    pub(super) open_calls: usize,
    pub(super) health: Health,
    pub(super) error_rate: ErrorRate,
    /// When its process last refused each channel, for lack of a handler of the right type.
    pub(super) unserved: BTreeMap<Option<Channel>, Instant>,
    /// The reason to avoid it that was last logged.
    pub(super) logged_reason: Option<AvoidReason>,
}

impl Host {
    pub(super) fn new(id: HostId, name: String, addr: SocketAddr, seed: Seed) -> Self {
        let seed = seed.derive(&addr.to_string(), 0);
        Self {
            id,
            name,
            addr,
            is_configured: false,
            listing: Listing::Listed,
            subset_rank: seed.derive("subset", 0).draw(0),
            is_in_subset: true,
            process: None,
            is_process_gone: false,
            verdict: Verdict::Admitted,
            link: LinkState::Idle,
            dial_error: None,
            backoff: Backoff::new(BackoffConfig::heal(), seed),
            dial_ended_at: Instant::ORIGIN,
            ended_dials: [0; 2],
            last_used: Instant::ORIGIN,
            users: 0,
            open_calls: 0,
            health: Health::default(),
            error_rate: ErrorRate::default(),
            unserved: BTreeMap::new(),
            logged_reason: None,
        }
    }

    pub(super) fn node(&self) -> Option<&NodeId> {
        self.process.as_ref().map(|(node, _)| node)
    }

    pub(super) fn life(&self) -> Option<Life> {
        self.process.as_ref().map(|(_, life)| *life)
    }

    /// The listing by which the host is ranked. It counts as departed while its link leads to a process that has gone,
    /// even if a successor is listed at its address: a link to a killed process looks healthy for some seconds.
    pub(super) fn listing(&self) -> Listing {
        match self.listing {
            _ if self.is_process_gone && self.link == LinkState::Connected => Listing::Departed,
            Listing::Listed if self.is_barred() => Listing::Unlisted,
            listing => listing,
        }
    }

    /// Whether its link leads to a process that may be observed, but gets no calls. Without a link, nobody knows.
    pub(super) fn is_barred(&self) -> bool {
        self.link == LinkState::Connected && self.verdict != Verdict::Admitted
    }

    /// Takes over what the last list says of its process. One that the list does not name keeps its verdict.
    pub(super) fn judge(&mut self, admitted: Option<&BTreeSet<(NodeId, Life)>>, rejected: &BTreeSet<NodeId>) {
        let Some(process) = &self.process else { return };
        if admitted.is_none_or(|admitted| admitted.contains(process)) {
            self.verdict = Verdict::Admitted;
        } else if rejected.contains(&process.0) {
            self.verdict = Verdict::Rejected;
        }
    }

    /// Until when a list may still be expected to name the process that its last dial has found.
    pub(super) fn awaits_list_until(&self) -> Option<Instant> {
        (self.is_barred() && self.verdict == Verdict::Unknown).then(|| self.dial_ended_at + LIST_WAIT)
    }

    /// Of two random hosts of the best rank, the one with less load gets the call, unless the policy is round robin.
    /// Errors multiply the load and are not added to it, so an idle host still gets the call that clears them.
    pub(super) fn load(&self) -> usize {
        self.users.max(self.open_calls) * (1 + self.health.errors_in_a_row() as usize)
    }

    /// Whether it has a link, or may have one before a dial has taken `wait_max`.
    pub(super) fn is_usable(&self, now: Instant, wait_max: Duration) -> bool {
        match self.link {
            LinkState::Connected | LinkState::Idle => true,
            LinkState::Down => !self.is_unreachable() && now >= self.backoff.ready_at(),
            LinkState::Dialling { since, .. } => !self.is_unreachable() && now < since + wait_max,
        }
    }

    pub(super) const fn is_reconnecting(&self) -> bool {
        matches!(self.link, LinkState::Down | LinkState::Dialling { was_idle: false, .. })
    }

    pub(super) const fn is_dialling(&self) -> bool {
        matches!(self.link, LinkState::Dialling { .. })
    }

    /// When it may be dialled for a call that has no other host, which may be before its back-off ends.
    pub(super) fn urgent_dial_at(&self) -> Instant {
        self.backoff.ready_at().min(self.dial_ended_at + URGENT_DIAL_PAUSE)
    }

    pub(super) const fn was_dialled_after(&self, dial: u64) -> bool {
        self.ended_dials[0] > dial
    }

    /// Whether a dial has failed after the one with this number, or two have given links that ended before they could
    /// be used. A call passes the number at which it began, and does not wait for such a host again.
    pub(super) const fn has_failed_after(&self, dial: u64) -> bool {
        let [last, previous] = self.ended_dials;
        self.dial_error.is_some() && last > dial || previous > dial
    }

    /// A failed dial that no call has repeated in time says little about the present.
    pub(super) fn forget_old_dial_error(&mut self, now: Instant) {
        if self.link == LinkState::Down && now >= self.backoff.ready_at() + DIAL_OVERDUE {
            self.dial_error = None;
        }
    }

    pub(super) fn begin_dial(&mut self, now: Instant) -> (HostId, SocketAddr) {
        self.link = LinkState::Dialling { since: now, was_idle: self.link == LinkState::Idle };
        (self.id, self.addr)
    }

    /// Notes the result of a dial. `dial` is its number among those of all hosts.
    pub(super) fn handle_dialled(
        &mut self,
        now: Instant,
        dial: u64,
        result: Result<(NodeId, Life), PoolError>,
        rules: &Rules,
    ) {
        self.ended_dials = [dial, self.ended_dials[0]];
        self.dial_ended_at = now;
        // A successful dial counts as a failure here too. Only a call that succeeds resets the back-off, or a host that
        // closes each link would be dialled in a loop.
        self.backoff.note_failure(now);
        match result {
            Ok(process) => {
                let is_new_process = self.process.as_ref() != Some(&process);
                self.health.handle_connected(is_new_process, rules);
                if is_new_process {
                    self.error_rate = ErrorRate::default();
                    self.unserved.clear();
                    self.verdict = Verdict::Unknown;
                }
                self.is_process_gone &= !is_new_process;
                self.process = Some(process);
                self.link = LinkState::Connected;
                self.dial_error = None;
                self.last_used = now;
            }
            Err(_) if planted!(ClientAwaitsDeadHost) => self.link = LinkState::Idle,
            Err(error) => {
                self.dial_error = Some(error);
                self.link = if self.is_unreachable() { LinkState::Down } else { LinkState::Idle };
                if self.is_unreachable() {
                    self.health.handle_failed_dial(now, rules);
                }
            }
        }
    }

    /// A link that was unused for the pool's idle timeout is not missed. Any other is to be replaced.
    pub(super) fn handle_link_end(&mut self, now: Instant, rules: &Rules) {
        if self.link == LinkState::Connected {
            let was_idle = now.since(self.last_used) >= rules.idle_timeout || planted!(ClientAwaitsDeadHost);
            self.link = if was_idle { LinkState::Idle } else { LinkState::Down };
        }
    }

    /// Whether its last dial has failed at the host, which the pool always reports as `DialAt`, because a client dials
    /// by address. A full or closing pool is this side's matter, and does not count.
    pub(super) const fn is_unreachable(&self) -> bool {
        matches!(self.dial_error, Some(PoolError::DialAt { .. }))
    }

    /// Whether it has a link, and no reason to be avoided.
    pub(super) fn is_healthy(&self) -> bool {
        self.link == LinkState::Connected && self.avoid_reason().is_none()
    }

    /// Whether its server may have gone from this address: its link is missing, or calls get no answer on it. Outside
    /// the subset, a host lacks its link for want of room.
    pub(super) fn is_missing(&self) -> bool {
        let lacks_link = self.is_unreachable() || self.is_in_subset && self.is_reconnecting();
        lacks_link || self.health.reason() == Some(AvoidReason::NoAnswer)
    }

    /// Why other hosts are preferred to it, if they are.
    pub(super) fn avoid_reason(&self) -> Option<AvoidReason> {
        let failure = self.health.reason().or_else(|| (self.error_rate.failures() > 0).then_some(AvoidReason::Errors));
        match self.listing() {
            Listing::Departed => Some(AvoidReason::Departed),
            _ if self.is_unreachable() => Some(AvoidReason::Unreachable),
            Listing::Unlisted => failure.or(Some(AvoidReason::Unlisted)),
            Listing::Listed => failure,
        }
    }

    /// Its entry in an error message. Without a failed dial, it is reported as not answering.
    pub(super) fn failure(&self) -> HostFailure {
        let addr = self.addr;
        let silent =
            || PoolError::DialAt { addr, source: Arc::new(DialError::Connect(ConnectError::NoAnswer { addr })) };
        HostFailure { host: self.name.clone(), addr, source: self.dial_error.clone().unwrap_or_else(silent) }
    }

    pub(super) fn report(&self, now: Instant) -> HostHealth {
        HostHealth {
            host: self.name.clone(),
            addr: self.addr,
            node: self.node().cloned(),
            in_use: self.users,
            failures: self.health.failures().max(self.error_rate.failures()),
            avoided_for: self.health.avoided_for(now).max(self.error_rate.avoided_for(now)),
            avoided_because: self.avoid_reason(),
            dial_error: self.dial_error.is_some().then(|| self.failure().words()),
            is_connected: self.link == LinkState::Connected,
            has_lifeline: false,
        }
    }
}
