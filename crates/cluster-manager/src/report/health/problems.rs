//! A node's problems in words: each says what is wrong and what to do.

use std::time::Duration;

use cluster_gossip::member_keys::Lack;
use cluster_pool::identity::internal::words::rounded;
use cluster_pool::transport::Way;
use cluster_types::{JoinFailure, NodeId};

use super::{Health, NameFailure, SERVER_SILENT};
use crate::problem::{Problem, ProblemKind as Kind, Severity};
use crate::services::keys::KEYS_AWAITED;

/// How soon an expiry is reported: a week ahead, to leave more time than a weekend. Certificates that last a day or an
/// hour are reported in their last quarter; in their last twentieth if they are renewed automatically, because some
/// tools renew in the last tenth.
const CERTIFICATE_SOON: Duration = Duration::from_secs(7 * 86_400);

/// The number of missing links that are reported with their reasons.
const LINKS_SHOWN: usize = 3;

/// The number of members that one problem names.
const NAMES_SHOWN: usize = 10;

/// The number of stalls that are reported one by one.
const STALLS_SHOWN: usize = 10;

/// More throttling in a minute than this is not just a burst that hit the limit.
const WITHHELD_MUCH: Duration = Duration::from_secs(6);

/// An unknown name may be right all the same.
const MAY_BE_CACHED: &str = "if the name is new, that answer may be cached, often for 30 s";

const AND_ITS_ADDRESS: &str = "and its address in /etc/resolv.conf";

impl Health {
    /// What keeps it from being live or ready, and other problems worth a look; empty if all is well.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.diagnose().into_iter().map(|problem| problem.text).collect()
    }

    /// The same [problems](Self::problems), each with a kind that programs can rely on.
    #[must_use]
    pub fn diagnose(&self) -> Vec<Problem> {
        // Readers take the first problem for the cause, so a mere warning must not come before it.
        let has_other_cause = !self.is_ready() && self.reported_severity == Severity::Warning;
        let (reported_first, reported_last) =
            if has_other_cause { (Vec::new(), self.reported.clone()) } else { (self.reported.clone(), Vec::new()) };
        match (self.loop_answers, self.leaving) {
            (false, true) => vec![Kind::STOPPED.with("the node has stopped")],
            (false, false) => {
                vec![
                    Kind::LOOP_STUCK.with(
                        "the membership loop did not answer within a second: restart the process if this persists",
                    ),
                ]
            }
            (true, _) => [
                self.fatal(),
                reported_first,
                self.membership(),
                self.versions(),
                self.machine(),
                self.trust(),
                self.paths(),
                self.links(),
                self.key_problems(),
                self.feature_problems(),
                self.stall_problems(),
                self.client_problems(),
                reported_last,
            ]
            .concat(),
        }
    }

    /// The problems that only a restart solves.
    fn fatal(&self) -> Vec<Problem> {
        present([
            self.name_lost.then(|| Kind::NAME_LOST.with("another live process has this node's name: stop this one, or give it another name")),
            self.address_gone.map(|ip| {
                Kind::ADDRESS_GONE.with(format!("the others know this node by {ip}, which this machine no longer has: restart it with a current address"))
            }),
        ])
    }

    /// Why the node does not take part in its cluster, or not fully.
    fn membership(&self) -> Vec<Problem> {
        let mut problems = present([
            self.leaving.then(|| Kind::LEAVING.with("the node is leaving")),
            self.joining.then(|| Kind::JOINING.with(self.join_problem())),
            self.only_itself_at.as_ref().filter(|_| !self.joining).map(|seed| {
                Kind::ALONE.with(format!("this node is alone, and its seed {seed} has led to no other: it keeps polling the seed; if there are others, check the seed and the address that this node advertises; if not, set `expect` to 1"))
            }),
            self.partition_problem(),
            self.state_set_aside.as_ref().filter(|_| self.live_others == 0).map(|kept| {
                let kept = kept.display();
                Kind::STATE_UNREADABLE.with(format!(
                    "its state file could not be read, and is kept as {kept}: use `cluster join` to find the others"
                ))
            }),
            (!self.application_healthy).then(|| Kind::APPLICATION_UNHEALTHY.with("the application says that it is unhealthy: see its log")),
        ]);
        problems.extend(self.roster_problems.iter().cloned());
        problems.extend(self.shard_problems());
        let failing = self.discoveries.iter().filter_map(|discovery| discovery.last_error.as_ref());
        problems.extend(failing.map(|error| {
            let advice = match NameFailure::of(error) {
                Some(NameFailure::ServerFailing) => server_failing(),
                Some(NameFailure::Unknown) => format!("{MAY_BE_CACHED}; check its name or path"),
                None if error.contains("name server") => format!("check the name server, {AND_ITS_ADDRESS}"),
                None => "check its name or path".to_owned(),
            };
            Kind::DISCOVERY_FAILING.with(format!("discovery is failing: {error}; {advice}"))
        }));
        problems
    }

    fn shard_problems(&self) -> Vec<Problem> {
        let unready = Vec::from_iter(self.shard_stats.iter().filter_map(|stats| stats.unready.as_ref()));
        let mut problems = Vec::from_iter(unready.iter().map(|why| Kind::SHARDS_NOT_LOADED.with(*why)));
        for group in &self.shards {
            // A newcomer that cannot load also announces the error that keeps it unready.
            let announced = group.members.iter().filter_map(|member| member.problem.as_ref());
            let shown = Vec::from_iter(announced.filter(|error| unready.iter().any(|why| why.ends_with(*error))));
            let is_new = |problem: &&Problem| !shown.iter().any(|error| problem.text.ends_with(*error));
            problems.extend(group.problems.iter().filter(is_new).cloned());
        }
        problems
    }

    fn join_problem(&self) -> String {
        let failed = self.seed_problems();
        // A new cluster beside one that is running would split it.
        let has_found_a_node = self.join_failures.iter().any(|failure| is_refusal(*failure));
        if let Some(expected) = self.expected {
            let remedy = if has_found_a_node { "" } else { ": start the others, or expect fewer" };
            return format!("{} of {expected} expected members have joined{remedy}{failed}", self.most_seen);
        }
        let remedy = match self.remembers_others {
            true => {
                "it also waits for the members in its state file: start them without waiting for this one, or forget them"
            }
            false => "check the seeds",
        };
        let or_start = if has_found_a_node { "" } else { ", or set `expect` to 1 to start a new cluster" };
        format!("no seed has let this node in yet{failed}; {remedy}{or_start}")
    }

    /// Why the seeds have failed, and the likely causes. Each clause begins with a semicolon.
    fn seed_problems(&self) -> String {
        let is_any = |kind| self.seeds_failed.iter().any(|(_, reason)| NameFailure::of(reason) == Some(kind));
        let other_source = self.other_source.filter(|_| self.join_failures.contains(&JoinFailure::Silent));
        let causes = [
            is_any(NameFailure::Unknown).then(|| MAY_BE_CACHED.to_owned()),
            is_any(NameFailure::ServerFailing).then(server_failing),
            other_source.map(|(source, advertised)| {
                format!(
                    "this node's packets come from {source}: if a firewall admits only {advertised}, bind that address"
                )
            }),
        ];
        let reasons = self.seeds_failed.iter().map(|(seed, reason)| format!("{seed}: {reason}"));
        reasons.chain(causes.into_iter().flatten()).fold(String::new(), |all, clause| format!("{all}; {clause}"))
    }

    fn partition_problem(&self) -> Option<Problem> {
        let what = match (self.isolated, self.reaches_enough()) {
            (true, _) => "this node is isolated, it hears no other member".to_owned(),
            (false, false) if self.missing == 0 => "this node is in a minority of its roster or its cluster".to_owned(),
            (false, false) if self.missing == 1 => "this node is in a minority, 1 member is missing".to_owned(),
            (false, false) => format!("this node is in a minority, {} members are missing", self.missing),
            (false, true) => return None,
        };
        let why = self.lost_because.as_ref().map(|(node, why)| format!("; {node} cannot be reached: {why}"));
        // Forgetting voters brings no majority back, and the roster's own problem says what does.
        let lacks_voters =
            self.quorum.as_ref().is_some_and(|quorum| quorum.in_force.is_some() && !quorum.has_majority());
        let forget = if lacks_voters { "" } else { ", or forget the members that will not return" };
        let kind = if self.isolated { Kind::ISOLATED } else { Kind::MINORITY };
        Some(kind.with(format!("{what}: check its network{forget}{}", why.unwrap_or_default())))
    }

    /// The problems of the machine that the node runs on.
    fn machine(&self) -> Vec<Problem> {
        let seconds = self.withheld.as_secs();
        let cluster_pool::transport::internal::BufferShortage { dropped, delayed } = self.buffer_shortage;
        present([
            (self.withheld >= WITHHELD_MUCH).then(|| {
                Kind::CPU_THROTTLED.with(format!("a CPU quota throttled this process for {seconds} s of the last minute: give it more, or a limit that lets it run in bursts (cpu.max of its control group)"))
            }),
            (dropped > 0).then(|| {
                Kind::BUFFER_SMALL.with(format!("the socket's receive buffer is too small, and has dropped {dropped} of its packets: raise net.core.rmem_max to 2097152, and restart the node"))
            }),
            (delayed > 0).then(|| {
                Kind::BUFFER_SMALL.with(format!("the socket's send buffer is too small, and has held up {delayed} of its sends: raise net.core.wmem_max to 2097152, and restart the node"))
            }),
            (self.local_health >= 4).then(|| Kind::LOCAL_HEALTH_POOR.with("this node's local health is poor: check the machine's load and packet loss")),
            self.clock_offset.map(|offset| Kind::CLOCK_OFFSET.with(format!("this node's clock is {offset} most others: sync it with NTP"))),
        ])
    }

    /// The problems with certificates, and with members that cannot be believed.
    fn trust(&self) -> Vec<Problem> {
        let outdated =
            self.outdated_lists.iter().map(|list| Kind::CRL_OUTDATED.with(format!("{list}: fetch a new list")));
        let muted = self.muted.iter().map(|node| {
            Kind::MEMBER_MUTED.with(format!(
                "{node} keeps sending invalid membership updates and is ignored: inspect it, or revoke it"
            ))
        });
        self.certificate_problem()
            .into_iter()
            .chain(self.authority_warning.as_ref().map(|warning| Kind::AUTHORITY_EXPIRING.with(warning)))
            .chain(self.unverified_list.as_ref().map(|why| Kind::CRL_UNVERIFIED.with(why)))
            .chain(outdated)
            .chain(muted)
            .collect()
    }

    /// The peers that are refused for their version.
    fn versions(&self) -> Vec<Problem> {
        let refused = |what: &str, peers: &[NodeId]| {
            let names = listed(peers.iter())?;
            let words = format!("this node refuses {what} that are older than 0.9.0: upgrade {names} to 0.9.0 first");
            Some(Kind::PEER_TOO_OLD.with(words))
        };
        present([refused("nodes", &self.too_old.nodes), refused("clients", &self.too_old.clients)])
    }

    /// Missing lifelines and control links.
    fn links(&self) -> Vec<Problem> {
        // No firewall is to blame for a link that is refused.
        let (refused, failed): (Vec<_>, Vec<_>) =
            self.links_missing.iter().partition(|(node, _)| self.too_old.nodes.contains(node));
        let down = self.links_wanted.saturating_sub(self.links_up + refused.len());
        // A member whose address is wrong has no lifeline either, and no firewall is to blame.
        let is_dialable = |node: &&NodeId| self.not_reached.iter().all(|(other, _)| other != *node);
        present([
            listed(self.without_lifeline.iter().filter(is_dialable)).map(|blocked| {
                let of_all = if self.lifelines == 0 { ", and no other member is reachable over TCP" } else { "" };
                Kind::LIFELINES_MISSING.with(format!("TCP does not get through to {blocked}{of_all}: a crash there takes seconds to detect, not milliseconds; allow TCP on the same port as UDP"))
            }),
            (self.lifelines_proxied > 0).then(|| {
                Kind::LIFELINES_PROXIED.with(format!("a proxy, or a NAT that changes source ports, is on the way to {} of the observed members: their crashes take seconds to detect, not milliseconds; exempt the port from it, or turn lifelines off", self.lifelines_proxied))
            }),
            self.tcp_closed.as_ref().map(|(addr, reason)| {
                Kind::TCP_CLOSED.with(format!("this node cannot listen on TCP at {addr}: {reason}; its crash would take seconds to detect, and only UDP reaches it; free the port: the node keeps trying"))
            }),
            (down > 0).then(|| {
                let known = failed.iter().take(LINKS_SHOWN);
                let why: String = known.map(|(node, why)| format!("; none to {node}: {why}")).collect();
                Kind::LINKS_DOWN.with(format!("{down} of {} control links are down{why}; check the firewalls if this persists", self.links_wanted))
            }),
        ])
    }

    /// The problems with the network paths between this node and others.
    fn paths(&self) -> Vec<Problem> {
        let unreached = self.unreached_by.iter().map(|(node, addr)| {
            Kind::NOT_DIALABLE.with(format!(
                "{node} does not reach this node at {addr}, its advertised address: advertise one that others can dial (`--advertise`)"
            ))
        });
        let not_reached = self.not_reached.iter().map(|(node, addr)| {
            Kind::MEMBER_NOT_DIALABLE.with(format!("{node} does not answer at {addr}, its advertised address: messages to it will fail; check its firewall and the address that it advertises (`--advertise`)"))
        });
        let detours = self.detours.iter().map(|(node, way)| match way {
            Way::Tcp => Kind::DETOUR.with(format!("{node} is reached over TCP only, which is slower: allow UDP between the two")),
            _ => Kind::DETOUR.with(format!(
                "{node} is reached from another port of this node only: traffic between the usual ports is being dropped, for example by a stale NAT \
                 mapping, or one dead path of several; check the connection tracking and the routes between them"
            )),
        });
        let is_unexplained = |node| {
            !self.isolated
                && !self.too_old.nodes.contains(node)
                && self.not_reached.iter().all(|(other, _)| other != node)
        };
        let down = self.data_links_down.iter().filter(|(node, _)| is_unexplained(node)).take(LINKS_SHOWN).map(|(node, why)| {
            Kind::DATA_LINK_DOWN.with(format!(
                "{node} is alive, but messages and requests to it fail: {why}; let new connections and UDP packets of 1,200 B \
                 through to the address that it advertises, or set `[links] tcp = \"always\"`"
            ))
        });
        unreached.chain(not_reached).chain(down).chain(detours).collect()
    }

    /// The members whose keys this node lacks.
    fn key_problems(&self) -> Vec<Problem> {
        let of = |lack: Lack| {
            let lacking = self.keys.lacking.iter().filter(|of| of.1 == lack).map(|(node, _)| node);
            listed(lacking).map(|names| format!("this node lacks the keys of {names}"))
        };
        let held = self.keys.size;
        present([
            self.are_keys_awaited.then(|| Kind::KEYS_AWAITED.with(KEYS_AWAITED)),
            of(Lack::NoRoom).map(|what| {
                Kind::KEYS_NO_ROOM.with(format!(
                    "{what}: they do not fit beside the {held} bytes that it holds; remove keys, or raise its limit"
                ))
            }),
            of(Lack::Unverified).map(|what| {
                Kind::KEYS_UNVERIFIED.with(format!(
                    "{what}: their signatures cannot be verified; check that their certificates are valid here"
                ))
            }),
        ])
    }

    fn feature_problems(&self) -> Vec<Problem> {
        let (shown, rest) = self.feature_blocks.split_at(self.feature_blocks.len().min(NAMES_SHOWN));
        let more =
            (!rest.is_empty()).then(|| format!("{} more members keep features off: the log names them", rest.len()));
        shown.iter().map(ToString::to_string).chain(more).map(|text| Kind::FEATURE_BLOCKED.with(text)).collect()
    }

    fn stall_problems(&self) -> Vec<Problem> {
        let (shown, rest) = self.stalls.split_at(self.stalls.len().min(STALLS_SHOWN));
        let more = (!rest.is_empty()).then(|| format!("{} more channels are stuck: the log names them", rest.len()));
        shown.iter().map(ToString::to_string).chain(more).map(|text| Kind::CHANNEL_STALLED.with(text)).collect()
    }

    /// There is at most one for each handler of the application.
    fn client_problems(&self) -> Vec<Problem> {
        self.refused_clients.iter().map(|refused| Kind::CLIENT_REFUSED.with(refused.to_string())).collect()
    }

    fn certificate_problem(&self) -> Option<Problem> {
        let left = self.certificate_left?;
        let share = if self.renewal.is_some() { 20 } else { 4 };
        let soon = self.certificate_span.map_or(CERTIFICATE_SOON, |span| CERTIFICATE_SOON.min(span / share));
        let failing = self.renewal.as_ref().and_then(|renewal| renewal.last_error.as_ref());
        // That is a problem of its own, and renewal goes on.
        let failing = failing.filter(|error| self.unverified_list.as_ref() != Some(error));
        let cause = match failing {
            Some(error) => format!("renewal is failing: {error}"),
            None if self.renewal.is_some() => "check the tool that renews it: its files are read every 30 s".to_owned(),
            None => "issue a new one and reload it".to_owned(),
        };
        if left.is_zero() {
            let effect = "existing links stay up for an hour; new links fail, as do messages that need them";
            return Some(
                Kind::CERTIFICATE_INVALID.with(format!("this node's certificate is not valid now: {effect}; {cause}")),
            );
        }
        let words = || {
            Kind::CERTIFICATE_EXPIRING
                .with(format!("this node's certificate expires in {}; {cause}", rounded(left.as_secs())))
        };
        (left < soon || failing.is_some()).then(words)
    }
}

/// The first names and the number of the others; `None` if there are none.
fn listed<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> Option<String> {
    let all = Vec::from_iter(nodes.map(NodeId::as_str));
    let (shown, rest) = all.split_at(all.len().min(NAMES_SHOWN));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!all.is_empty()).then(|| format!("{}{more}", shown.join(", ")))
}

fn present(problems: impl IntoIterator<Item = Option<Problem>>) -> Vec<Problem> {
    problems.into_iter().flatten().collect()
}

/// Whether a node has answered at the seed's address, and would not take this one in.
const fn is_refusal(failure: JoinFailure) -> bool {
    use JoinFailure::{Certificate, Clock, NameTaken, OtherCluster, Refused, Version};
    matches!(failure, Certificate | Clock | NameTaken | OtherCluster | Refused | Version)
}

fn server_failing() -> String {
    format!("{SERVER_SILENT}, or reports a failure: check it, {AND_ITS_ADDRESS}")
}
