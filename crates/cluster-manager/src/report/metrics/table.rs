//! Every metric and every limit, each in one row: its name, what it means, and how it is read.
//!
//! The reader is an expression over the [`Sources`] `m`. Where it meets `None` with `?`, the metric is left out: what only
//! the membership loop knows is read through `m.of_loop()?`.

use cluster_types::envelope::VERSION;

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
    live Gauge "" "1 while the process is responsive; 0: restart it" => m.health.is_live();
    ready Gauge "" "1 while the node takes part in its cluster and may be given work" => m.health.is_ready();
    isolated Gauge "" "1 while the node has lost contact with all other members" => m.of_loop()?.isolated;
    clock_offset_seconds Gauge "" "how far this node's clock is ahead of most others; 0 if within a minute" => m.of_loop()?.clock_offset.map_or(0.0, |offset| offset.ahead_s as f64);
    certificate_seconds Gauge "" "how long this node's certificate is still accepted; 0: new links fail, as do messages that need them" => m.health.certificate_left.unwrap_or_default().as_secs();
    certificate_span_seconds Gauge "" "the whole validity period of this node's certificate" => m.health.certificate_span.unwrap_or_default().as_secs();
    certificate_renewals_total Counter "" "renewed certificates loaded from files or an authority" => m.health.renewal.as_ref().map_or(0, |renewal| renewal.renewed);
    certificate_renewal_failures_total Counter "" "failed certificate renewals; the health report gives the reason" => m.health.renewal.as_ref().map_or(0, |renewal| renewal.failures);
    members Gauge "state" "members known, this node included, by state" => by(m.states.iter().map(|(state, count)| (state.as_str(), *count)));
    local_health Gauge "" "local health score, from 0 (healthy) to 8 (worst)" => f64::from(m.of_loop()?.local_health);
    probes_total Counter "" "scheduled probes started by this node" => m.of_loop()?.stats.probes;
    probes_unanswered_total Counter "" "probe rounds with no direct or indirect reply" => m.of_loop()?.stats.unanswered;
    suspicions_refuted_total Counter "" "suspicions of this node that it refuted: others did not hear it for a while" => m.of_loop()?.stats.refuted;
    good_standing Gauge "" "1 while a majority answers this node, so that nobody has taken over from it; missing where its application never asks" => m.good_standing?;
    names_led Gauge "" "names for which this node has a valid term" => m.health.names_led;
    voters Gauge "" "voters of the roster; missing where this node has nothing to do with leases" => m.health.quorum.as_ref().map(|quorum| quorum.answering.len() + quorum.missing.len())?;
    voters_answering Gauge "" "voters that grant leases to this node: more than half are needed" => m.health.quorum.as_ref()?.answering.len();
    shards_owned Gauge "group" "shards that this node serves" => by(m.own_shards().map(|(group, own)| (group, own.owned)));
    shards_unowned Gauge "group" "shards that no member serves" => by(m.health.shards.iter().map(|group| (&group.name, group.unowned)));
    shard_moves_total Counter "group" "shards that this node has handed over to other members" => by(m.own_shards().map(|(group, own)| (group, own.moves)));
    lifelines Gauge "" "members with a lifeline, whose kernel would report a crash immediately" => m.health.lifelines;
    lifelines_proxied Gauge "" "members whose lifeline goes through a proxy, so that a crash takes seconds to detect" => m.health.lifelines_proxied;
    lifelines_kept Gauge "" "lifelines that other members hold to this node" => m.health.lifelines_kept;
    lifelines_refused_total Counter "" "TCP connections refused or reset for want of room or file descriptors" => m.health.lifelines_refused;
    lifelines_ended_total Counter "" "lifelines that closed unexpectedly: a process died, or a middlebox closed the connection" => m.of_loop()?.stats.lifelines_ended;
    death_hints_false_total Counter "" "crash hints from lifelines and other kernel checks where the member turned out to be alive" => m.of_loop()?.stats.deaths_refuted;
    loop_gaps_total Counter "" "times the membership loop was held up: a pause of the process or the machine" => m.of_loop()?.gaps;
    loop_gap_seconds_total Counter "" "total time the membership loop was held up" => m.of_loop()?.gaps_total;
    cpu_withheld_seconds_total Counter "" "total time the process was throttled by a CPU quota" => m.of_loop()?.withheld_total;
    gossip_malformed_total Counter "" "datagrams, requests and answers of members that could not be decoded" => m.of_loop()?.stats.malformed;
    gossip_unknown_total Counter "" "messages and updates from members ignored because only later versions support their type" => m.of_loop()?.stats.unknown;
    claims_implausible_total Counter "" "claims of members that cannot be true, dropped" => m.of_loop()?.stats.implausible;
    claims_forged_total Counter "" "member claims and votes with the wrong signature: the sender forged them or did not verify them" => m.of_loop()?.stats.forged;
    claims_unproven_total Counter "" "relayed member claims and votes ignored because they were unsigned" => m.of_loop()?.stats.unproven;
    claims_muted_total Counter "" "claims ignored because their sender kept making impossible claims" => m.of_loop()?.stats.muted;
    members_over_limit_total Counter "" "members not added because the view is full" => m.of_loop()?.stats.over_limit;
    datagrams_dropped_total Counter "" "datagrams of peers dropped because the loop was behind" => m.datagrams_dropped;
    events_total Counter "event" "events published" => m.by_event();
    events_dropped_total Counter "" "events that slow subscribers missed" => m.events_dropped;
    handshakes_refused_total Counter "" "incoming handshakes refused because too many were in flight" => m.handshakes_refused;
    limits_reached_total Counter "limit" "times that something was dropped or refused because a limit was reached, by the limit: see LIMITS" => limits_reached(m);
    links Gauge "class" "connections open: control for membership, data for users" => m.links.map(|(class, count)| (class.as_str(), count));
    links_wanted Gauge "" "control links that membership wants" => m.of_loop()?.links_wanted;
    links_up Gauge "" "wanted control links that are up" => m.of_loop()?.links_up;
    pool_places Gauge "" "pool slots used by data connections and dials" => m.pool.places;
    pool_idle Gauge "" "idle data connections" => m.pool.total.idle;
    pool_dials_total Counter "" "dials of data connections begun" => m.pool.total.dials;
    pool_dial_failures_total Counter "" "dials of data connections that failed" => m.pool.total.failures;
    pool_evictions_total Counter "" "data connections closed to make room, or because nobody used them" => m.pool.total.evictions;
    pool_reuses_total Counter "" "calls that reused an existing connection" => m.pool.total.reuses;
    peer_round_trip_seconds Gauge "peer" "round trips to the 64 members with the most traffic, on the current data connection" => m.by_peer(|peer| peer.rtt.unwrap_or_default());
    peer_bytes_sent Gauge "peer" "bytes sent to the peer on open data connections" => m.by_peer(|peer| peer.bytes_sent);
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
    messages_waiting Gauge "" "messages that wait for a connection or a turn" => m.peers.queue_len;
    messages_waiting_bytes Gauge "" "total size of waiting messages" => m.peers.queue_bytes;
    messages_in_flight Gauge "" "messages sent but not yet acknowledged" => m.peers.in_flight;
    message_seconds Histogram "le" "how long delivered messages took, from send to acknowledgement" => &m.peers.send_latency;
    requests_total Counter "" "requests made" => m.peers.requests;
    replies_total Counter "" "requests that were answered" => m.peers.replies;
    request_seconds Histogram "le" "how long answered requests took" => &m.peers.request_latency;
    handled_total Counter "what" "messages and requests passed to local handlers, and their outcomes" => [
        ("messages", m.router.messages),
        ("requests", m.router.requests),
        ("cancelled", m.router.cancelled),
        ("refused", m.router.refused),
        ("failed", m.router.failures),
        ("panicked", m.router.panics),
        ("blocked", m.router.blocked),
        ("not_understood", m.router.violations),
        ("unknown", m.router.unknown),
        ("overloaded", m.router.overloaded),
    ];
    stuck Gauge "what" "members' channels with work that has made no progress for ten seconds; the health report names them" => m.by_stall();
    keys_bytes Gauge "" "size of the other members' keys that this node holds" => m.health.keys.size;
    keys_lacking Gauge "" "members whose keys this node lacks; the health report gives the reason" => m.health.keys.lacking.len();
    keys_refused_total Counter "" "messages about member keys that could not be decoded or had no valid signature" => m.health.keys.refused;
    discovery_answers_total Counter "discovery" "successful discovery lookups" => m.by_discovery(|discovery| discovery.answers);
    discovery_failures_total Counter "discovery" "failed discovery lookups" => m.by_discovery(|discovery| discovery.failures);
    discovery_strangers Gauge "discovery" "addresses in the latest discovery result that belong to no known member" => m.by_discovery(|discovery| discovery.strangers);
}

limits! { |m|
    "votes" "votes against a member that already has the maximum: twice its number of observers" => m.of_loop()?.stats.votes_over_limit;
    "broadcasts" "broadcasts: at most 64 in flight" => m.of_loop()?.stats.broadcasts_over_limit;
    "rivals" "claims to this node's name, where 16 other lives claim it" => m.of_loop()?.stats.rivals_over_limit;
    "certificates" "claims and votes waiting for their signing certificate: at most 512, 256 per sender" => m.of_loop()?.stats.parked_over_limit;
    "tombstones" "tombstones evicted early: at most 65,536 are kept" => m.of_loop()?.stats.tombstones_over_limit;
    "join_places" "seed addresses: at most 4,096 in total and 256 per name" => m.of_loop()?.places_left_out;
    "discovery" "names and addresses in discovery results: 256 and 4,096" => m.health.discoveries.iter().map(|discovery| discovery.left_out).sum();
    "pool_callers" "data connections that this node asked for: all pool slots were in use" => m.pool.limits.callers;
    "pool_peers" "data connections that others asked for, for the same reason" => m.pool.limits.peers;
    "pool_addresses" "addresses of the pool that were forgotten: 4,096 are remembered" => m.pool.limits.addresses;
    "pool_peer_counts" "pool activity counted only in the totals: at most 4,096 peers have their own counters" => m.pool.limits.peer_counts;
    "socket" "incoming packets dropped because the socket buffer was full: this process read too slowly, or net.core.rmem_max is too small" => m.pool.limits.packets;
    "control_requests" "requests of members that were refused because the loop was behind" => m.pool.limits.control_requests;
    "control_datagrams" "datagrams to members that were too long for the path, or made room for newer ones" => m.pool.limits.datagrams;
    "unreachable_hints" "unreachable-address errors from the OS that were not delivered to the loop" => m.pool.limits.unreachable_hints;
    "unread_streams" "streams that were stopped because the unread streams of their link held too much: 256 MiB by default" => m.pool.limits.unread_streams;
    "requests" "requests that found no room among those in flight to a member" => m.peers.requests_busy;
    "request_len" "requests that were too long" => m.peers.requests_too_long;
    "reply_len" "replies of handlers here that were too long" => m.router.replies_too_long;
    "peer_events" "events of peers that this node itself missed: it looked at their breakers instead" => m.peer_events_missed;
}
