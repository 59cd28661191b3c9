//! Every metric and every limit, each in one row: its name, what it means, and how it is read.
//!
//! The reader is an expression over the [`Sources`] `m`. Where it meets `None` with `?`, the metric is left out: what only
//! the membership loop knows is read through `m.of_loop()?`.

use cluster_types::internal::envelope::VERSION;

use super::sources::Sources;
use super::value::{Value, by};
use super::{Definition, Kind, Sample};

/// Rows of `name Kind "label" "meaning" => reader;`. Counters, and only counters, end in `_total`.
macro_rules! metrics {
    (|$m:ident| $($name:ident $kind:ident $label:literal $meaning:literal => $read:expr;)*) => {
        /// All metrics.
        pub const TABLE: &[Definition] = &[$(Definition {
            name: concat!("cluster_", stringify!($name)),
            kind: Kind::$kind,
            label: $label,
            meaning: $meaning,
        }),*];

        /// The samples of all metrics, in the order of [`TABLE`].
        pub(super) fn samples($m: &Sources) -> Vec<Sample> {
            let mut samples = Vec::new();
            $({
                let names = suffixed!($name, "" "_bucket" "_sum" "_count");
                let read = || Some(Value::from($read));
                samples.extend(read().into_iter().flat_map(|value| value.samples(names)));
            })*
            samples
        }
    };
}

macro_rules! suffixed {
    ($name:ident, $($suffix:literal)*) => { [$(concat!("cluster_", stringify!($name), $suffix)),*] };
}

/// Rows of `"label" "meaning" => reader;`.
macro_rules! limits {
    (|$m:ident| $($name:literal $meaning:literal => $read:expr;)*) => {
        /// Limits without a metric of their own, and what was dropped or refused when one was reached.
        pub const LIMITS: &[(&str, &str)] = &[$(($name, $meaning)),*];

        fn limits_reached($m: &Sources) -> Value {
            let rows: &[(&str, &dyn Fn() -> Option<u64>)] = &[$(($name, &|| Some($read))),*];
            by(rows.iter().filter_map(|(name, read)| Some((name, read()?))))
        }
    };
}

metrics! { |m|
    build_info Gauge "version" "always 1; the label gives this node's software version" => [(env!("CARGO_PKG_VERSION"), 1_u64)];
    protocol_version Gauge "" "the version of the wire protocol that this node speaks" => f64::from(VERSION);
    config_hash Gauge "" "a hash of the membership settings that all nodes should share; differing values indicate a mismatch" => f64::from(m.config_hash);
    live Gauge "" "1 while the node is responsive and has its name and address; restart it if this stays 0" => m.health.is_live();
    ready Gauge "" "1 while the node takes part in its cluster and may be given work" => m.health.is_ready();
    isolated Gauge "" "1 while the node has lost contact with all other members" => m.of_loop()?.isolated;
    clock_offset_seconds Gauge "" "how far this node's clock is ahead of most others; 0 if within a minute" => m.of_loop()?.clock_offset.map_or(0.0, |offset| offset.ahead_s as f64);
    certificate_seconds Gauge "" "time until this node's certificate expires; at 0, no new link can be opened" => m.health.certificate_left.unwrap_or_default().as_secs();
    certificate_span_seconds Gauge "" "the whole validity period of this node's certificate" => m.health.certificate_span.unwrap_or_default().as_secs();
    certificate_renewals_total Counter "" "renewed certificates loaded from files or an authority" => m.health.renewal.as_ref().map_or(0, |renewal| renewal.renewed);
    certificate_renewal_failures_total Counter "" "failed certificate renewals; the health report gives the reason" => m.health.renewal.as_ref().map_or(0, |renewal| renewal.failures);
    members Gauge "state" "members known, this node included, by state" => by(m.states.iter().map(|(state, count)| (state.as_str(), *count)));
    local_health Gauge "" "Lifeguard's local health score, from 0 (healthy) to 8; it rises when this node is overloaded or loses packets" => f64::from(m.of_loop()?.local_health);
    probes_total Counter "" "scheduled probes started by this node" => m.of_loop()?.stats.probes;
    probes_unanswered_total Counter "" "probe rounds with no direct or indirect reply" => m.of_loop()?.stats.unanswered;
    suspicions_refuted_total Counter "" "suspicions of this node that it refuted: others did not hear it for a while" => m.of_loop()?.stats.refuted;
    good_standing Gauge "" "1 while this node has quorum, that is, a majority has answered it recently; absent if its application never asks for its standing" => m.good_standing?;
    names_led Gauge "" "locks and leader elections whose lease this node holds" => m.health.names_led;
    voters Gauge "" "voters in the roster; absent if this node neither votes nor asks for a lease" => m.health.quorum.as_ref()?.first_hand().map(|quorum| quorum.answering.len() + quorum.missing.len())?;
    voters_answering Gauge "" "voters that grant leases to this node: more than half are needed" => m.health.quorum.as_ref()?.first_hand()?.granting();
    shards_owned Gauge "group" "shards that this node serves" => by(m.own_shards().map(|(group, own)| (group, own.owned)));
    shards_unowned Gauge "group" "shards that no member serves" => by(m.health.shards.iter().map(|group| (&group.name, group.unowned)));
    shard_moves_total Counter "group" "shards that this node has handed over to other members" => by(m.own_shards().map(|(group, own)| (group, own.moves)));
    shard_requests_waiting Gauge "group" "requests that wait here for their shard's handler" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.requests_waiting)));
    shard_requests_refused_total Counter "group" "requests that were refused because a shard or its store was overloaded" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.requests_refused)));
    shard_cycles_total Counter "group" "requests of handlers that were refused because they closed a cycle" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.cycles)));
    shard_loads_waiting Gauge "group" "loads of shards that wait for other loads to end" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.loads_waiting)));
    shard_loads_total Counter "group" "loads of shards that have ended, well or not" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.loads)));
    shard_loads_failed_total Counter "group" "loads of shards that failed or timed out" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.loads_failed)));
    shard_load_seconds_total Counter "group" "time that the loads of shards took" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.load_time)));
    shard_moves_failed_total Counter "group" "moves whose successor did not take the shard after all" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.moves_failed)));
    shard_states_dropped_total Counter "group" "states of shards that were dropped unsaved, or did not reach the next owner" => by(m.health.shard_stats.iter().map(|own| (&own.group, own.states_dropped)));
    durable_commits_total Counter "group" "commits of durable state; many keys share one" => m.by_durable(|own| own.commits);
    durable_commit_seconds_total Counter "group" "time that those commits took" => m.by_durable(|own| own.commit_time);
    durable_lookups_total Counter "group" "states and ids that were looked up in the store" => m.by_durable(|own| own.lookups);
    durable_cache_bytes Gauge "group" "memory of the cached states" => m.by_durable(|own| own.cache_bytes);
    durable_store_errors_total Counter "group" "calls to the store that failed or timed out" => m.by_durable(|own| own.store_errors);
    durable_store_regressions_total Counter "group" "times that a shard found acknowledged commits missing from the store" => m.by_durable(|own| own.store_regressions);
    durable_requests_failed_total Counter "group" "requests whose handler failed, or whose state could not be read" => m.by_durable(|own| own.requests_failed);
    durable_messages_total Counter "group" "stored messages and timers that were applied" => m.by_durable(|own| own.messages);
    durable_messages_failed_total Counter "group" "attempts at stored messages that failed; each is tried again" => m.by_durable(|own| own.messages_failed);
    durable_message_lag_seconds Gauge "group" "how long ago the oldest message that has not been applied was first due; it grows while the messages cannot be read" => m.by_durable(|own| own.message_lag);
    lifelines Gauge "" "members to which this node holds a lifeline, the idle TCP connection that reveals a crash at once" => m.health.lifelines;
    lifelines_proxied Gauge "" "members whose lifeline goes through a proxy, so that a crash takes seconds to detect" => m.health.lifelines_proxied;
    lifelines_kept Gauge "" "lifelines that other members hold to this node" => m.health.lifelines_kept;
    lifelines_refused_total Counter "" "incoming TCP connections refused or reset because 1,024 were open or file descriptors ran out" => m.health.lifelines_refused;
    client_lifelines_kept Gauge "" "lifelines that clients hold to this node" => m.health.client_lifelines_kept;
    client_lifelines_refused_total Counter "" "lifelines of clients refused because clients already held 256" => m.health.client_lifelines_refused;
    lifelines_ended_total Counter "" "lifelines that closed unexpectedly: a process died, or a middlebox closed the connection" => m.of_loop()?.stats.lifelines_ended;
    death_hints_false_total Counter "" "apparent crashes, such as a closed lifeline, after which the member turned out to be alive" => m.of_loop()?.stats.deaths_refuted;
    loop_gaps_total Counter "" "times that the membership loop ran late because the process or the machine was paused" => m.of_loop()?.gaps;
    loop_gap_seconds_total Counter "" "total time by which the membership loop ran late" => m.of_loop()?.gaps_total;
    cpu_withheld_seconds_total Counter "" "total time the process was throttled by a CPU quota" => m.of_loop()?.withheld_total;
    gossip_malformed_total Counter "" "membership messages that could not be decoded" => m.of_loop()?.stats.malformed;
    gossip_unknown_total Counter "" "messages and updates from members ignored because only later versions support their type" => m.of_loop()?.stats.unknown;
    claims_implausible_total Counter "" "membership updates dropped because they cannot be true" => m.of_loop()?.stats.implausible;
    claims_forged_total Counter "" "membership updates and suspicions with an invalid signature: the sender forged them or did not verify them" => m.of_loop()?.stats.forged;
    claims_unproven_total Counter "" "forwarded membership updates and suspicions ignored because they were unsigned; some are normal while nodes join" => m.of_loop()?.stats.unproven;
    claims_muted_total Counter "" "membership updates ignored because their sender kept sending invalid ones" => m.of_loop()?.stats.muted;
    members_over_limit_total Counter "" "members not added because the member list was full, at 20,000" => m.of_loop()?.stats.over_limit;
    datagrams_dropped_total Counter "" "incoming datagrams dropped because the queue of the membership loop was full (event_queue_len)" => m.datagrams_dropped;
    events_total Counter "event" "membership events published, by kind" => m.by_event();
    events_dropped_total Counter "" "events that subscribers missed because they were more than 1,024 behind" => m.events_dropped;
    handshakes_refused_total Counter "" "incoming handshakes refused because too many were in flight (handshakes_max)" => m.handshakes_refused;
    old_peers_refused_total Counter "" "connections refused, in either direction, because the peer runs a version older than 0.9.0" => m.health.too_old.refusals;
    limits_reached_total Counter "limit" "times that something was dropped or refused because a limit was reached, by limit" => limits_reached(m);
    links Gauge "class" "open connections, by class: control for membership, and data for the application" => m.links.map(|(class, count)| (class.as_str(), count));
    links_wanted Gauge "" "control connections that membership needs" => m.of_loop()?.links_wanted;
    links_up Gauge "" "control connections that membership needs and that are open" => m.of_loop()?.links_up;
    pool_places Gauge "" "data connections that are open or being dialled, which count towards max_total" => m.pool.places;
    pool_idle Gauge "" "idle data connections" => m.pool.total.idle;
    pool_dials_total Counter "" "attempts to open a data connection" => m.pool.total.dials;
    pool_dial_failures_total Counter "" "failed attempts to open a data connection" => m.pool.total.failures;
    pool_evictions_total Counter "" "data connections closed to make room, or because nobody used them" => m.pool.total.evictions;
    pool_reuses_total Counter "" "calls that reused an existing connection" => m.pool.total.reuses;
    peer_round_trip_seconds Gauge "peer" "round-trip time to the peer on the current data connection" => m.by_peer(|peer| peer.rtt.unwrap_or_default());
    peer_bytes_sent Gauge "peer" "bytes sent to the peer on open data connections" => m.by_peer(|peer| peer.bytes_sent);
    peer_bytes_carried Gauge "peer" "of those, the bytes that went over a TCP carrier" => m.by_peer(|peer| peer.bytes_carried);
    peer_bytes_received Gauge "peer" "bytes received from the peer on open data connections" => m.by_peer(|peer| peer.bytes_received);
    peer_packets_sent Gauge "peer" "packets sent to the peer on open data connections" => m.by_peer(|peer| peer.packets_sent);
    peer_packets_lost Gauge "peer" "packets to the peer considered lost on open data connections" => m.by_peer(|peer| peer.packets_lost);
    peers Gauge "" "members that this node has sent messages or requests to" => m.peers_now;
    peers_breaker_open Gauge "" "peers whose circuit breaker is open after repeated dial failures" => m.breakers_open;
    messages_queued_total Counter "" "messages accepted for sending" => m.peers.queued;
    messages_total Counter "outcome" "completed messages, by outcome; rejected ones were never queued" => [
        ("delivered", m.peers.delivered),
        ("maybe_delivered", m.peers.maybe_delivered),
        ("expired", m.peers.expired),
        ("dropped", m.peers.dropped),
        ("refused", m.peers.refused),
        ("closed", m.peers.closed),
        ("rejected", m.peers.rejected),
    ];
    messages_waiting Gauge "" "messages that are queued and not yet sent" => m.peers.queue_len;
    messages_waiting_bytes Gauge "" "total size of the queued messages" => m.peers.queue_bytes;
    messages_in_flight Gauge "" "messages sent but not yet acknowledged" => m.peers.in_flight;
    message_seconds Histogram "le" "how long delivered messages took, from send to acknowledgement" => &m.peers.send_latency;
    requests_total Counter "" "requests made" => m.peers.requests;
    replies_total Counter "" "requests that were answered" => m.peers.replies;
    request_seconds Histogram "le" "how long answered requests took" => &m.peers.request_latency;
    handled_total Counter "what" "messages, requests and streaming calls passed to local handlers, and their outcomes" => [
        ("messages", m.router.messages),
        ("requests", m.router.requests),
        ("calls", m.router.calls),
        ("cancelled", m.router.cancelled),
        ("cut_short", m.router.cut_short),
        ("refused", m.router.refused),
        ("failed", m.router.failures),
        ("panicked", m.router.panics),
        ("blocked", m.router.blocked),
        ("not_understood", m.router.violations),
        ("unknown", m.router.unknown),
        ("overloaded", m.router.overloaded),
    ];
    stuck Gauge "what" "pairs of a member and a channel whose work has made no progress for ten seconds; the health report names them" => m.by_stall();
    keys_bytes Gauge "" "size of the other members' keys that this node holds" => m.health.keys.size;
    keys_lacking Gauge "" "members whose keys this node lacks; the health report gives the reason" => m.health.keys.lacking.len();
    keys_refused_total Counter "" "messages about member keys that could not be decoded or had no valid signature" => m.health.keys.refused;
    discovery_answers_total Counter "discovery" "successful discovery lookups" => m.by_discovery(|discovery| discovery.answers);
    discovery_failures_total Counter "discovery" "failed discovery lookups" => m.by_discovery(|discovery| discovery.failures);
    discovery_strangers Gauge "discovery" "addresses in the latest discovery result that belong to no known member" => m.by_discovery(|discovery| discovery.strangers);
}

limits! { |m|
    "votes" "suspicions dropped because their subject already had twice as many as it has observers" => m.of_loop()?.stats.votes_over_limit;
    "broadcasts" "broadcasts dropped or refused because 64 were already spreading" => m.of_loop()?.stats.broadcasts_over_limit;
    "rivals" "claims to this node's name ignored because 16 other processes already claimed it" => m.of_loop()?.stats.rivals_over_limit;
    "certificates" "signed updates dropped because 512, or 256 from one sender, were already waiting for a certificate" => m.of_loop()?.stats.parked_over_limit;
    "tombstones" "records of removed members evicted early because 65,536 were kept" => m.of_loop()?.stats.tombstones_over_limit;
    "join_places" "seed addresses ignored beyond 4,096 in total, or 256 for one name" => m.of_loop()?.places_left_out;
    "discovery" "discovery results ignored beyond 256 names or 4,096 addresses" => m.health.discoveries.iter().map(|discovery| discovery.left_out).fold(0, u64::saturating_add);
    "pool_callers" "outgoing data connections refused because the pool was full" => m.pool.limits.callers;
    "pool_peers" "incoming data connections refused because the pool was full" => m.pool.limits.peers;
    "pool_addresses" "peer addresses forgotten because the pool already remembered 4,096" => m.pool.limits.addresses;
    "pool_peer_counts" "pool activity counted only in the totals: at most 4,096 peers have their own counters" => m.pool.limits.peer_counts;
    "socket" "incoming packets dropped because the socket buffer was full: this process read too slowly, or net.core.rmem_max is too small" => m.pool.limits.packets;
    "control_requests" "membership requests refused because the membership loop was behind" => m.pool.limits.control_requests;
    "control_datagrams" "outgoing datagrams dropped because they were too large for the path, or 64 were waiting on their link" => m.pool.limits.datagrams;
    "unreachable_hints" "the system's reports of unreachable addresses dropped because 256 were waiting" => m.pool.limits.unreachable_hints;
    "unread_streams" "streams that were stopped because the unread streams of their client or link held too much" => m.pool.limits.unread_streams;
    "requests" "requests that failed because too many others to that member were in flight" => m.peers.requests_busy;
    "request_len" "requests not sent because they were too large" => m.peers.requests_too_long;
    "reply_len" "replies not sent because they were too large" => m.router.replies_too_long;
    "peer_events" "changes of circuit breakers and links missed because 64 were waiting; the node reads the current state instead" => m.peer_events_missed;
    "quorum_requests" "requests cancelled when their quorum call returned, because that replica was 32 MiB behind" => m.quorum_requests_abandoned;
}
