//! The beginning and the end of a call, and what its outcome says about its own host and about the others.

use cluster_sites::planted;
use cluster_types::{Instant, Life};

use super::HostTable;
use super::host::{Host, HostId, LinkState};
use crate::client::health::{CallOutcome, CallStart};
use crate::message::Channel;

/// Why a call has gone to its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aim {
    /// The policy has chosen the host.
    Any,
    /// The call prefers the host's node.
    Preferred,
    /// The host is a substitute for this one, whose node the call prefers.
    InsteadOf(HostId),
}

/// A call that the table counts, until it gets this back with the outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenCall {
    start: CallStart,
    aim: Aim,
    /// The life of the host's process when the call began.
    life: Option<Life>,
}

impl HostTable {
    /// Counts an open call. Returns `None` if the host has left the table. Otherwise the caller must pass the result to
    /// [`handle_outcome`](Self::handle_outcome), exactly once.
    pub(crate) fn begin_call(&mut self, now: Instant, id: HostId, aim: Aim) -> Option<OpenCall> {
        self.change(now, id, |host, rules| {
            let start = host.health.begin_call(now, host.open_calls, rules);
            host.open_calls += 1;
            if aim == Aim::Any {
                host.error_rate.begin_call(now);
            }
            OpenCall { start, aim, life: host.life() }
        })
    }

    /// Ends an open call, and judges its host by the outcome.
    pub(crate) fn handle_outcome(&mut self, now: Instant, id: HostId, call: OpenCall, outcome: CallOutcome) {
        let OpenCall { start, aim, life } = call;
        let has_succeeded = outcome == CallOutcome::Succeeded;
        let had_healthy_host = self.hosts.iter().any(Host::is_healthy);
        let has_recovered = self.change(now, id, |host, rules| {
            let had_failed = host.health.failures() > 0;
            host.open_calls -= 1;
            host.health.handle_outcome(now, start, outcome, rules);
            // Only a served call resets the delay between dials. A handshake does not, or a host that closes each link
            // would be dialled in a loop.
            if has_succeeded && host.link == LinkState::Connected {
                host.backoff.reset();
            }
            had_failed && host.health.failures() == 0
        });
        // After a fault of all hosts, the first to recover would get all the load, and fail again. So the others are
        // put on trial at once. That leaves their `avoid_reason()` as it is, so there is nothing for `change` to log.
        if has_recovered == Some(true) && !had_healthy_host && !planted!(ClientLoadsOneHost) {
            self.hosts.iter_mut().for_each(|host| host.health.allow_trial(now));
        }
        match aim {
            // Calls to a process that has ended may time out after its successor has been connected.
            Aim::Any if self.host(id).and_then(Host::life) != life => {}
            Aim::Any => self.note_in_error_rate(now, id, outcome),
            Aim::Preferred => {}
            Aim::InsteadOf(preferred) => {
                self.change(now, preferred, |host, _| host.health.handle_substitute_outcome(now, outcome));
            }
        }
    }

    pub(crate) fn note_unserved(&mut self, now: Instant, id: HostId, channel: Option<Channel>) {
        self.change(now, id, |host, _| host.unserved.insert(channel, now));
    }

    pub(super) fn open_calls(&self) -> usize {
        self.hosts.iter().map(|host| host.open_calls).sum()
    }

    fn note_in_error_rate(&mut self, now: Instant, id: HostId, outcome: CallOutcome) {
        // A timeout counts even if the host serves other calls. If requests hang by design, they do so on all hosts.
        let is_error = matches!(outcome, CallOutcome::Failed | CallOutcome::TimedOut(_));
        self.change(now, id, |host, _| {
            host.error_rate.end_call();
            if is_error {
                host.error_rate.note_error(now);
            } else if outcome == CallOutcome::Succeeded {
                host.error_rate.note_success(now);
            }
        });
        if is_error && !planted!(ClientOverlooksPartialFaults) {
            self.review_outliers(now, id);
        }
    }

    /// After an error, its host may be an outlier, and the other outliers may have lost a witness.
    fn review_outliers(&mut self, now: Instant, failed: HostId) {
        // The call that has just failed was open too.
        let open_calls = self.open_calls() + 1;
        for index in 0..self.hosts.len() {
            let host = &self.hosts[index];
            let id = host.id;
            if id != failed && !host.error_rate.is_outlier() {
                continue;
            }
            if !self.is_worse_than_others(host) {
                self.change(now, id, |host, _| host.error_rate.make_ordinary());
            } else if id == failed && host.health.reason().is_none() {
                // A host whose circuit breaker is open is left to that, so that one success restores it.
                self.change(now, id, |host, rules| host.error_rate.avoid(now, open_calls, rules));
            }
        }
    }

    /// It takes a third of the other healthy hosts, because among many, one would be much better by chance.
    fn is_worse_than_others(&self, host: &Host) -> bool {
        let witnesses = || self.hosts.iter().filter(|other| other.id != host.id && other.is_healthy());
        let better = witnesses().filter(|witness| host.error_rate.is_worse_than(&witness.error_rate)).count();
        better > 0 && 3 * better >= witnesses().count()
    }
}
