//! Chooses the host for a call: the usable hosts are ranked, and the policy chooses among the best.
//!
//! No rank excludes a host. So when all are avoided, all share the load. Only a process that the followed lists have
//! not admitted is never chosen, except by an observer, which needs it for the next list. A call may also insist on one
//! node.
//!
//! If the chosen host has no link yet, the call waits briefly for its dial, and then chooses again. If no host is
//! usable, it dials each once before it fails.
//!
//! The driver calls [`HostTable::begin_search`] once for each attempt, and then [`HostTable::choose`] until that no
//! longer says to wait. All random choices come from the table's seed, so that a simulation can be repeated.
//!
//! `Host::begin_dial` makes a link `Dialling`, so its result must always go into the outputs.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_sites::planted;
use cluster_types::{Instant, NodeId};

use super::host::{Host, HostId, LinkState, Listing};
use super::outcomes::Aim;
use super::sources::LookUp;
use super::{HostTable, Output};
use crate::client::config::{AVOID_MAX, Policy, Rules};
use crate::client::need::Need;
use crate::message::Channel;

/// How long a call waits for a dial or a look-up if it could use another host's link. It also waits for at most a
/// quarter of the time until its deadline.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The same for a call that prefers a node, which may be far away. It waits for at most half of its time.
const PREFERRED_WAIT_MAX: Duration = Duration::from_secs(1);

/// One call's search for a host.
#[derive(Debug)]
pub(crate) struct Search<'a> {
    preferred: Option<&'a NodeId>,
    /// `None` if the call is an operation, which may use any.
    channel: Option<Channel>,
    /// Whether the call only observes, which it may do at any process.
    observes: bool,
    /// Whether no other node will do than the preferred one.
    insists: bool,
    /// The hosts of the call's earlier attempts.
    tried: &'a [HostId],
    /// From its second retry on, or in its last, a call tries an avoided host rather than one that has failed it.
    needs_untried_host: bool,
    began: Instant,
    /// For how long after `began` a host without a link still counts as usable.
    wait_max: Duration,
    /// The number of the last dial that had ended when the search began. A later one that fails counts as this call's
    /// try of its host.
    dials_before: u64,
    has_begun_look_up: bool,
    /// Until when the call waits for the look-up that it has begun. It does not wait if the last one has failed, or if
    /// the hosts come from followed members.
    awaits_look_up_until: Option<Instant>,
    /// The calls that were open on all hosts when the search began.
    open_calls: usize,
    /// The host whose dial the call has waited for.
    awaited: Option<HostId>,
    /// The chosen hosts whose links had no free stream for the call.
    full: Vec<HostId>,
}

/// What a call does next. A host that is named here must be [returned](HostTable::handle_returned).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Use(Chosen),
    /// Choose again when a dial or a look-up ends, or at that time.
    Wait {
        host: Option<HostId>,
        until: Option<Instant>,
    },
    AllFailed,
}

/// A host that has a link.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Chosen {
    pub(crate) host: HostId,
    pub(crate) addr: SocketAddr,
    pub(crate) node: NodeId,
    /// Whether the link was there before the call.
    pub(crate) is_reused: bool,
    /// Whether its process had already left the followed members.
    pub(crate) had_departed: bool,
    pub(crate) aim: Aim,
}

/// What speaks against a host. Ranks are compared field by field, so the order of the fields is their precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_avoided: bool,
    /// Listed, then unlisted, then departed.
    listing: Listing,
    /// How many of the call's attempts have failed on it.
    tries: usize,
    is_stalled: bool,
    preference: Preference,
    is_unserved: bool,
    is_outside_subset: bool,
    /// Whether its link is `Down`, or is being dialled after it was.
    is_reconnecting: bool,
    is_full: bool,
    /// An outlier serves most calls, so it is avoided only in favour of hosts that are as good in all else.
    is_avoided_outlier: bool,
    /// Only for a retry. If most hosts reject a request, as followers do, this finds the one that does not.
    has_errors: bool,
}

/// How a host's node compares with the one that the call prefers, the best first. Without a preference, all are
/// `Preferred`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    Preferred,
    UnknownNode,
    OtherNode,
}

impl Search<'_> {
    /// An observer leaves a host that has sent it nothing for any other, or it would stay with an isolated one.
    pub(crate) fn needing(self, need: Need) -> Self {
        let observes = need == Need::Observation;
        let needs_untried_host = self.needs_untried_host || observes;
        Self { channel: need.channel(), observes, insists: need == Need::Node, needs_untried_host, ..self }
    }

    /// Whether the call insists on one node, and another is known to be at this host.
    fn rules_out(&self, host: &Host) -> bool {
        self.insists && host.node().is_some_and(|node| Some(node) != self.preferred)
    }

    /// Whether the host has refused the call's channel. It may serve it by now, so first attempts soon try it again.
    fn is_unserved_by(&self, now: Instant, host: &Host, rules: &Rules) -> bool {
        let is_retry = !self.tried.is_empty();
        let is_recent = |at: &Instant| now < *at + if is_retry { AVOID_MAX } else { rules.avoid };
        match self.channel {
            None => is_retry && host.unserved.values().any(is_recent),
            channel => host.unserved.get(&channel).is_some_and(is_recent),
        }
    }

    /// Notes that the chosen host has no free stream, and returns whether the call should choose again. It should not
    /// if that was known, because then no host is better.
    pub(crate) fn note_full(&mut self, host: HostId) -> bool {
        let is_news = !self.full.contains(&host);
        self.full.extend(is_news.then_some(host));
        is_news
    }

    /// `None` if the call cannot use the host now.
    fn rank(&self, now: Instant, host: &Host, rules: &Rules) -> Option<Rank> {
        if host.is_barred() && !self.observes || self.rules_out(host) {
            return None;
        }
        // A call has had its try at a host once a dial has failed during its search, or two have ended.
        let may_wait = now < self.began + self.wait_max && !host.has_failed_after(self.dials_before);
        let is_usable = host.link == LinkState::Connected || may_wait && host.is_usable(now, self.wait_max);
        let tries = self.tried.iter().filter(|id| **id == host.id).count();
        // A spent host gets the worst value in the first two fields, so that even an avoided one goes before it.
        let is_spent = tries > 0 && self.needs_untried_host;
        let is_preferred = self.preferred.is_some() && self.preferred == host.node();
        is_usable.then(|| Rank {
            // A host on trial admits a call only when its next trial is due.
            is_avoided: is_spent || !host.health.admits_call(now),
            listing: if is_spent { Listing::Departed } else { host.listing() },
            tries,
            is_stalled: host.health.is_stalled(now, host.open_calls)
                && !(is_preferred && host.health.is_worth_waiting_for(now)),
            preference: match (self.preferred, host.node()) {
                (Some(_), None) => Preference::UnknownNode,
                (Some(preferred), Some(node)) if preferred != node => Preference::OtherNode,
                _ => Preference::Preferred,
            },
            is_unserved: self.is_unserved_by(now, host, rules),
            is_outside_subset: !host.is_in_subset,
            is_reconnecting: host.is_reconnecting(),
            is_full: self.full.contains(&host.id),
            is_avoided_outlier: !host.error_rate.admits_call(now, self.open_calls, rules),
            has_errors: !self.tried.is_empty() && host.health.errors_in_a_row() > 0,
        })
    }
}

impl HostTable {
    /// Begins a call's search, and a look-up if one is due: `resolve_interval` after the last, or a second after it if
    /// it has failed or no host is usable. `time_left` is the time until the call's deadline.
    pub(crate) fn begin_search<'a>(
        &mut self,
        now: Instant,
        preferred: Option<&'a NodeId>,
        tried: &'a [HostId],
        time_left: Option<Duration>,
    ) -> Search<'a> {
        let has_look_up_failed = matches!(self.look_up, LookUp::Failed { .. });
        let has_usable_host = self.hosts.iter().any(|host| host.is_usable(now, WAIT_MAX) && !host.is_barred());
        let has_begun_look_up = self.look_up_if_due(now, has_usable_host);
        for host in &mut self.hosts {
            // A host that this call has a special use for counts as reachable again if it is `Down` and its back-off
            // ended at least a second ago.
            let may_be_preferred = preferred.is_some_and(|preferred| host.node().is_none_or(|node| node == preferred));
            if may_be_preferred || !tried.is_empty() && !host.is_in_subset {
                host.forget_old_dial_error(now);
            }
        }
        let waits_long = preferred.is_some() || planted!(ClientAwaitsDeadHost);
        let time_left = time_left.unwrap_or(Duration::MAX);
        let short_wait = WAIT_MAX.min(time_left / 4);
        let awaits_look_up = has_begun_look_up && !has_look_up_failed && self.members.is_none();
        Search {
            preferred,
            channel: None,
            observes: false,
            insists: false,
            tried,
            needs_untried_host: tried.len() >= self.rules.max_retries.min(2) as usize,
            began: now,
            wait_max: if waits_long { PREFERRED_WAIT_MAX.min(time_left / 2) } else { short_wait },
            dials_before: self.dials_ended,
            open_calls: self.open_calls(),
            has_begun_look_up,
            awaits_look_up_until: awaits_look_up.then(|| now + short_wait),
            awaited: None,
            full: Vec::new(),
        }
    }

    /// The call's next step.
    pub(crate) fn choose(&mut self, now: Instant, search: &mut Search<'_>) -> Choice {
        if self.look_up == LookUp::Running && search.awaits_look_up_until.is_some_and(|until| now < until) {
            return Choice::Wait { host: None, until: search.awaits_look_up_until };
        }
        // A call stays with the host that it has chosen. Otherwise a first burst would all go to the quickest
        // handshake.
        let is_awaited = |host: &Host| Some(host.id) == search.awaited && search.rank(now, host, &self.rules).is_some();
        let Some(index) = self.hosts.iter().position(is_awaited).or_else(|| self.best(now, search)) else {
            return self.dial_all(now, search);
        };
        let aim = self.aim(search, &self.hosts[index]);
        let host = &mut self.hosts[index];
        host.users += 1;
        host.last_used = now;
        if matches!(host.link, LinkState::Idle | LinkState::Down) {
            self.outputs.push(Output::Dial(host.begin_dial(now)));
        }
        let choice = if let LinkState::Dialling { since, .. } = host.link {
            search.awaited = Some(host.id);
            Choice::Wait { host: Some(host.id), until: Some(since.min(search.began) + search.wait_max) }
        } else {
            search.awaited = None;
            let node = host.node().expect("a connected host has a node").clone();
            let is_reused = !host.was_dialled_after(search.dials_before);
            Choice::Use(Chosen {
                host: host.id,
                addr: host.addr,
                node,
                is_reused,
                had_departed: host.is_process_gone,
                aim,
            })
        };
        let is_last_resort = host.avoid_reason().is_some() || search.observes && search.tried.contains(&host.id);
        self.reconnect(now, is_last_resort);
        choice
    }

    /// A call whose preferred node has no link is like any other.
    fn aim(&self, search: &Search<'_>, chosen: &Host) -> Aim {
        let Some(preferred) = search.preferred else { return Aim::Any };
        if chosen.node() == Some(preferred) {
            return Aim::Preferred;
        }
        let is_linked = |host: &&Host| host.link == LinkState::Connected && host.node() == Some(preferred);
        self.hosts.iter().find(is_linked).map_or(Aim::Any, |host| Aim::InsteadOf(host.id))
    }

    /// The index of the host that the policy chooses among those of the best rank.
    fn best(&mut self, now: Instant, search: &Search<'_>) -> Option<usize> {
        let hosts = &self.hosts;
        let rank_of = |host| search.rank(now, host, &self.rules);
        let rank = hosts.iter().filter_map(rank_of).min()?;
        let best = Vec::from_iter((0..hosts.len()).filter(|index| rank_of(&hosts[*index]) == Some(rank)));
        let count = best.len() as u64;
        let turn = self.choices;
        // A call that passes over a full host has had its turn. A second one would skew round robin.
        self.choices += u64::from(search.full.is_empty());
        let nth = |number: u64| best[(number % count) as usize];
        if rank.is_avoided && planted!(ClientLoadsOneHost) {
            return best.iter().copied().min_by_key(|index| hosts[*index].health.avoided_for(now));
        }
        if count == 1 || self.rules.policy == Policy::RoundRobin {
            return Some(nth(self.first_turn + turn));
        }
        // `below(n, bound)` is the seed's `n`-th draw, and the same each time, so each turn uses two indices of its
        // own.
        let first = self.seed.below(2 * turn, count);
        let another = first + 1 + self.seed.below(2 * turn + 1, count - 1);
        [nth(first), nth(another)].into_iter().min_by_key(|index| hosts[*index].load())
    }

    /// Begins the dials that are due, for which no call waits. Hosts that are not listed are dialled only with
    /// `needs_last_resort`, which says that even the best host has a reason to be avoided.
    fn reconnect(&mut self, now: Instant, needs_last_resort: bool) {
        for host in &mut self.hosts {
            let is_wanted = host.is_in_subset && (needs_last_resort || host.listing == Listing::Listed);
            if host.link == LinkState::Down && is_wanted && now >= host.backoff.ready_at() {
                self.outputs.push(Output::Dial(host.begin_dial(now)));
            }
        }
    }

    /// With no usable host, a call waits for one dial of each, which it shares with the other calls.
    fn dial_all(&mut self, now: Instant, search: &mut Search<'_>) -> Choice {
        search.awaited = None;
        let free =
            self.rules.connections_max.saturating_sub(self.hosts.iter().filter(|host| host.is_dialling()).count());
        let awaits_list_until =
            self.hosts.iter().filter_map(Host::awaits_list_until).max().filter(|until| now < *until);
        let is_untried = |host: &&mut Host| {
            !host.has_failed_after(search.dials_before) && !host.is_barred() && !search.rules_out(host)
        };
        let mut untried = Vec::from_iter(self.hosts.iter_mut().filter(is_untried));
        let expects_addresses = search.has_begun_look_up && self.look_up == LookUp::Running;
        if untried.is_empty() && !expects_addresses {
            if awaits_list_until.is_some() {
                return Choice::Wait { host: None, until: awaits_list_until };
            }
            // The addresses may have changed, so the next search looks them up again.
            if let LookUp::Succeeded { .. } = self.look_up {
                self.look_up = LookUp::Outdated;
            }
            return Choice::AllFailed;
        }
        untried.retain(|host| !host.is_dialling());
        untried.sort_by_key(|host| (host.urgent_dial_at(), !host.is_in_subset));
        for host in untried.into_iter().take(free) {
            if now < host.urgent_dial_at() {
                return Choice::Wait { host: None, until: Some(host.urgent_dial_at()) };
            }
            self.outputs.push(Output::Dial(host.begin_dial(now)));
        }
        Choice::Wait { host: None, until: None }
    }
}
