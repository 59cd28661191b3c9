//! No public function panics or hangs on a zero, or on the largest duration, count or size.

use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_gossip::internal::ViewBatcher;
use cluster_gossip::internal::wire::{DatagramKind, DatagramWriter};
use cluster_gossip::{HealthChecker, HealthConfig, Prejoined, ProbePlan, RingPlan, RoundRobinPlan, Swim, SwimConfig};
use cluster_types::{Instant, Seed};

use crate::driver::Network;
use crate::hand::{BOOT_MS, alive, ms, node};

const NOW: Instant = Instant::START;
const SEED: Seed = Seed::new(1);

/// One end of the range of each type of argument.
#[derive(Debug, Clone, Copy)]
struct End {
    span: Duration,
    size: usize,
    number: u64,
}

const ENDS: [End; 2] =
    [End { span: Duration::ZERO, size: 0, number: 0 }, End { span: Duration::MAX, size: usize::MAX, number: u64::MAX }];

type Row = (&'static str, fn(End));

#[test]
#[expect(clippy::disallowed_methods, reason = "only another thread can name a row that hangs")]
fn extremes() {
    let mut failed = Vec::new();
    for (name, row) in ROWS {
        for end in ENDS {
            let (done, outcome) = std::sync::mpsc::sync_channel(1);
            std::thread::spawn(move || {
                row(end);
                done.send(())
            });
            if outcome.recv_timeout(Duration::from_secs(20)).is_err() {
                failed.push((name, if end.size == 0 { "zero" } else { "largest" }));
            }
        }
    }
    assert!(failed.is_empty(), "these rows panic or hang: {failed:?}");
}

const ROWS: &[Row] = &[
    ("probe_timeout", |e| configured(|config| config.probe_timeout = e.span)),
    ("probe_timeout_min", |e| configured(|config| config.probe_timeout_min = e.span)),
    ("gossip_interval", |e| configured(|config| config.gossip_interval = e.span)),
    ("gossip_fanout", |e| configured(|config| config.gossip_fanout = e.size)),
    ("sync_interval", |e| configured(|config| config.sync_interval = e.span)),
    ("death_grace", |e| configured(|config| config.death_grace = e.span)),
    ("observers", |e| configured(|config| config.observers = e.size)),
    ("reap_after", |e| configured(|config| config.reap_after = e.span)),
    ("mute", |e| configured(|config| config.mute = e.span)),
    ("origin_unix_ms", |e| exercise(Network::joined("abc", &SwimConfig::local(), e.number))),
    ("set_wall_clock", |e| called(|swim, now| swim.set_wall_clock(now, e.number))),
    ("expect", |e| called(|swim, _| swim.expect(e.size))),
    ("go_away", |e| called(|swim, now| swim.go_away(now, e.span))),
    ("handle_gap", |e| called(|swim, now| swim.handle_gap(now, e.span))),
    ("handle_timeout", |e| called(|swim, now| swim.handle_timeout(now + e.span))),
    ("handle_request", |e| {
        called(|swim, now| _ = swim.handle_request(now, &(&alive("b")).into(), e.number as u16, &[]))
    }),
    ("broadcast", |e| called(|swim, now| _ = swim.broadcast(now, &vec![0; e.size.min(1 << 20)]))),
    ("handle_lifeline_end", |e| lose_lifeline(SwimConfig::local(), e.span)),
    ("RingPlan: observers", |e| probe(RingPlan::new(&"test".parse().unwrap(), node("a"), e.size, ms(1_000), SEED), e)),
    ("RingPlan: period", |e| probe(RingPlan::new(&"test".parse().unwrap(), node("a"), 10, e.span, SEED), e)),
    ("RoundRobinPlan", |e| probe(RoundRobinPlan::new(node("a"), e.span, SEED, NOW), e)),
    ("HealthConfig", |e| {
        let is_valid = |config| HealthChecker::new(node("a"), &config).is_ok();
        assert!(!is_valid(HealthConfig { window: e.size, ..HealthConfig::default() }));
        assert!(!is_valid(HealthConfig { min_samples: e.size, ..HealthConfig::default() }));
        assert_eq!(is_valid(HealthConfig { period: e.span, ..HealthConfig::default() }), e.size > 0);
    }),
    ("ViewBatcher", |e| {
        let mut batcher = ViewBatcher::new(e.span, e.span);
        batcher.handle_claim(NOW, &alive("b"));
        assert_eq!(batcher.next_deadline(), NOW + e.span);
    }),
    ("DatagramWriter", |e| {
        _ = DatagramWriter::new(DatagramKind::Ping, e.number, None);
        _ = DatagramWriter::ack(e.number, Some(e.span), true).with_clock(e.number);
        _ = DatagramWriter::leave(e.number, Some(e.span));
    }),
];

/// Uses settings whether or not they pass their check, because no constructor requires that.
fn configured(change: impl FnOnce(&mut SwimConfig)) {
    let mut config = SwimConfig::local();
    change(&mut config);
    _ = config.clone().check();
    exercise(Network::joined("abc", &config, BOOT_MS));
    lose_lifeline(config, ms(1));
}

fn called(call: impl FnOnce(&mut Swim, Instant)) {
    let mut net = Network::joined("abc", &SwimConfig::local(), BOOT_MS);
    let now = net.now;
    call(net.core(&node("a")), now);
    exercise(net);
}

/// Takes a cluster through a partition, its healing and a leave, with a member that sends nonsense.
fn exercise(mut net: Network) {
    for cut_off in [vec![node("c")], Vec::new()] {
        net.cut_off = cut_off;
        net.run(ms(4_000));
        let (now, swim) = (net.now, net.core(&node("a")));
        swim.keep_standing(now);
        _ = (swim.standing(now), swim.explain(now, &node("c")), swim.is_outnumbered(), swim.clock_offset());
        (0..10).for_each(|_| swim.handle_datagram(now, &node("b"), &[]));
    }
    let now = net.now;
    net.core(&node("b")).leave(now);
    net.run(ms(1_000));
}

/// Reports the crash of a member whose round trip the core has not measured itself.
fn lose_lifeline(config: SwimConfig, rtt: Duration) {
    let all = Prejoined::new(config, &"test".parse().unwrap(), &[alive("a"), alive("b")], SEED, NOW);
    let mut swim = all.core_of(alive("a"), BOOT_MS, SEED, NOW);
    swim.handle_lifeline_end(NOW, &node("b"), alive("b").life, LifelineEnd::Closed, rtt);
    swim.handle_port_probe(NOW, &node("b"), alive("b").life, PortProbe::Refused);
    (0..50).for_each(|tick| swim.handle_timeout(NOW + ms(100) * tick));
}

fn probe(mut plan: impl ProbePlan, end: End) {
    ["b", "c", "d"].into_iter().for_each(|name| plan.insert(NOW, &node(name), name));
    plan.settle(NOW);
    plan.note_given_turn(NOW, &node("b"), end.span);
    _ = (plan.spacing(&node("b")), plan.turn_of(NOW, &node("b")), plan.helpers_for(&node("b")));
    for now in [NOW, plan.next_turn(), Instant::END] {
        assert!((0..10).any(|_| plan.take_turn(now).is_none()), "the turns at {now:?} never end");
    }
}
