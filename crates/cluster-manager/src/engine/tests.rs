//! Joins and searches of one engine, stepped by hand.

use super::*;
use cluster_gossip::MajorityStanding;
use cluster_gossip::internal::wire::{DatagramKind, DatagramWriter, Update};
use cluster_types::{Incarnation, Life};

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn engine() -> Engine {
    let own = Claim::alive("m".parse().unwrap(), Life::new(1, 1), Incarnation::from_unix_ms(1), addr(1));
    let cluster = "test".parse().unwrap();
    Engine::new(SwimConfig::lan(), &cluster, own, Metadata::default(), 1, Seed::new(1), at(0))
}

/// The ports that the engine wants to dial now, and what it reports.
fn read(engine: &mut Engine) -> (Vec<u16>, Vec<&'static str>) {
    let (mut dials, mut told) = (Vec::new(), Vec::new());
    while let Some(output) = engine.poll_output() {
        match output {
            Output::Dial(target) => dials.push(target.addr.port()),
            Output::Event(kind) => told.push(kind.as_str()),
            Output::JoinDone(_) => told.push("done"),
            _ => {}
        }
    }
    (dials, told)
}

fn fail(engine: &mut Engine, now: Instant, port: u16, failure: DialFailure) {
    engine.handle_dialled(now, &DialTarget { addr: addr(port), node: None }, Err(failure));
}

fn no_answer() -> DialFailure {
    DialFailure::Reason("no answer".into())
}

/// Addresses found while another one is being tried are tried next, not lost.
#[test]
fn seeds_discovered_during_a_join_attempt_are_tried_after_it() {
    let mut engine = engine();
    engine.discovered(at(0), vec![JoinSeed::Addr(addr(2))]);
    assert_eq!(read(&mut engine), (vec![2], vec![]));
    engine.discovered(at(1), vec![JoinSeed::Addr(addr(3))]);
    assert_eq!(read(&mut engine), (vec![], vec![]));
    fail(&mut engine, at(5_000), 2, no_answer());
    engine.handle_timeout(at(5_000));
    assert_eq!(read(&mut engine), (vec![3], vec!["join_failed"]), "alone, each place where nobody is is news");
    assert!(engine.health().joining);
}

/// Many seeds are dialled in batches, and no more once one has accepted this node.
#[test]
fn many_seeds_do_not_keep_a_node_from_its_work() {
    let mut engine = engine();
    let seeds = (100..200).map(|port| JoinSeed::Addr(addr(port)));
    engine.join(at(0), seeds.collect(), true);
    let mut dialled = read(&mut engine).0;
    assert_eq!(dialled.len(), 2);
    engine.handle_timeout(at(10));
    assert!(read(&mut engine).0.is_empty() && engine.next_work() <= at(400));
    for ms in [400, 800, 1_200, 1_600, 1_620] {
        engine.handle_timeout(at(ms));
        dialled.extend(read(&mut engine).0);
    }
    dialled.sort_unstable();
    dialled.dedup();
    assert_eq!(dialled.len(), 2 + 4 + 8 + 16 + 32 + 32, "each once");
    engine.leave(at(1_621), None);
    engine.handle_timeout(at(1_640));
    assert!(read(&mut engine).0.is_empty(), "nobody joins any more");
}

/// A join by the application ends as if nothing had been discovered; the discovered addresses are tried after it.
#[test]
fn a_join_in_flight_ends_with_its_own_seeds() {
    let mut engine = engine();
    engine.join(at(0), vec![JoinSeed::Addr(addr(2))], false);
    engine.discovered(at(1), vec![JoinSeed::Addr(addr(3))]);
    assert_eq!(read(&mut engine).0, [2]);
    fail(&mut engine, at(5_000), 2, no_answer());
    engine.handle_timeout(at(5_000));
    let (dials, told) = read(&mut engine);
    assert_eq!((dials, told), (vec![3], vec!["done", "join_failed"]));
}

/// A node that finds only itself is the first one, and ready.
#[test]
fn finding_oneself_is_finding_nobody() {
    let mut engine = engine();
    engine.discovered(at(0), vec![JoinSeed::Addr(addr(1))]);
    assert_eq!(read(&mut engine).0, [0; 0], "it need not dial itself");
    assert!(!engine.health().joining && engine.health().is_ready());
}

/// Other nodes may be behind an address that is not this node's.
#[test]
fn a_node_that_finds_itself_at_another_address_waits_and_then_says_so() {
    let mut engine = engine();
    engine.join(at(0), seeds(&[9]), true);
    fail(&mut engine, at(10), 9, DialFailure::Myself);
    assert_eq!(read(&mut engine), (vec![9], vec!["join_failed"]));
    assert_eq!(dials_of(&mut engine, 9, 1..10), [0; 0], "the same flow would end the same way");
    assert!(engine.health().joining);
    engine.handle_timeout(at(10_000));
    assert!(engine.health().is_ready() && engine.health().problems()[0].contains("its seed 10.0.0.1:9 has led to no"));
    engine.discovered(at(10_001), seeds(&[8]));
    assert!(read(&mut engine).0.contains(&8), "a node that was found behind it is joined at once");
}

#[test]
fn a_join_through_this_node_itself_is_quiet_and_ends_when_another_joins() {
    let mut engine = engine();
    engine.join(at(0), seeds(&[1]), true);
    assert_eq!(read(&mut engine), (vec![], vec![]));
    meet_z(&mut engine);
    assert!(read(&mut engine).1.contains(&"done") && engine.health().problems().is_empty());
}

/// A mistyped address must not make a healthy node unready.
#[test]
fn a_join_that_fails_and_is_not_tried_again_changes_nothing() {
    let mut engine = engine();
    assert!(engine.health().is_ready());
    engine.join(at(0), vec![JoinSeed::Addr(addr(8))], false);
    assert!(!engine.health().is_ready(), "it may be about to get company");
    fail(&mut engine, at(10), 8, DialFailure::Reason("nobody is there".into()));
    assert!(engine.health().is_ready());
}

/// The same with a name. A name for loopback has two addresses; a name for several machines does not stand for this
/// node alone.
#[test]
fn a_name_that_leads_to_this_node_alone_is_nobody() {
    let loopback = |ip: &str| format!("{ip}:9").parse::<SocketAddr>().unwrap();
    for (found, is_first) in
        [(vec![addr(1)], true), (vec![loopback("[::1]"), loopback("127.0.0.1")], true), (vec![addr(1), addr(8)], false)]
    {
        let mut engine = engine();
        engine.join(at(0), vec!["db:9".parse().unwrap()], true);
        let own = *found.iter().find(|addr| addr.is_ipv4()).unwrap();
        engine.handle_resolved(at(1), "db:9", Ok(found));
        engine.handle_dialled(at(2), &DialTarget { addr: own, node: None }, Err(DialFailure::Myself));
        assert_eq!(!engine.health().joining, is_first, "{own}");
    }
}

/// Up to a limit, addresses found during a join that is tried only once wait for its end. The engine counts those
/// beyond the limit, and the addresses of a name that has too many.
#[test]
fn places_beyond_those_that_may_wait_are_counted() {
    let place = |n: u16| JoinSeed::Addr(SocketAddr::from(([10, 1, (n >> 8) as u8, n as u8], 7)));
    let mut engine = engine();
    engine.join(at(0), vec!["db:7".parse().unwrap()], false);
    engine.discovered(at(1), (0..4_096).map(place).collect());
    engine.discovered(at(2), vec![place(0), place(4_095)]);
    assert_eq!(engine.health().places_left_out, 0);
    engine.discovered(at(3), (4_096..4_100).map(place).collect());
    assert_eq!(engine.health().places_left_out, 4);
    engine.handle_resolved(at(4), "db:7", Ok((1..=258).map(addr).collect()));
    assert_eq!(engine.health().places_left_out, 6, "256 of a name are dialled");
    // A join that retries takes in discovered addresses, up to a limit.
    let mut retrying = self::engine();
    retrying.join(at(0), vec![place(0)], true);
    retrying.discovered(at(1), (0..4_100).map(place).collect());
    assert_eq!(retrying.health().places_left_out, 4);
}

#[test]
fn a_node_waits_until_every_discovered_address_is_withdrawn() {
    let mut engine = engine();
    for port in [8, 9] {
        engine.discovered(at(0), vec![JoinSeed::Addr(addr(port))]);
        fail(&mut engine, at(0), port, DialFailure::Reason("nobody is there".into()));
    }
    engine.withdrawn(&[JoinSeed::Addr(addr(9))]);
    assert!(engine.health().joining);
    engine.withdrawn(&[JoinSeed::Addr(addr(8))]);
    assert!(!engine.health().joining);
}

fn seeds(ports: &[u16]) -> Vec<JoinSeed> {
    ports.iter().map(|port| JoinSeed::Addr(addr(*port))).collect()
}

/// Member z, at port 9, links to this node and introduces itself.
fn meet_z(engine: &mut Engine) -> Claim {
    let z = Claim::alive("z".parse().unwrap(), Life::new(1, 2), Incarnation::from_unix_ms(1), addr(9));
    engine.handle_link_up(at(0), (&z).into());
    let mut gossip = DatagramWriter::new(DatagramKind::Gossip, 0, None);
    gossip.push(&Update::unproven(z.clone()));
    engine.handle_datagram(at(0), &z.node, &gossip.finish());
    z
}

/// Runs the engine while every dial fails at once. Returns when it dialled a port, in seconds.
fn dials_of(engine: &mut Engine, port: u16, seconds: std::ops::Range<u64>) -> Vec<u64> {
    let mut dials = Vec::new();
    for ms in (seconds.start * 1_000..seconds.end * 1_000).step_by(50) {
        engine.handle_timeout(at(ms));
        while let Some(output) = engine.poll_output() {
            if let Output::Dial(target) = output {
                dials.extend((target.addr == addr(port)).then_some(ms / 1_000));
                engine.handle_dialled(at(ms), &target, Err(no_answer()));
            }
        }
    }
    dials
}

#[test]
fn health_follows_a_member_from_its_link_to_its_failure() {
    let mut engine = engine();
    let z = meet_z(&mut engine);
    let counts = |h: Health| (h.live_others, h.most_seen, h.links_wanted, h.links_up, h.lost, h.missing, h.isolated);
    assert_eq!((counts(engine.health()), engine.link_failure(&z.node)), ((1, 2, 1, 1, 0, 0, false), None));
    (0..9).for_each(|_| engine.handle_datagram(at(0), &z.node, b"?"));
    assert_eq!((engine.health().muted, engine.health().stats.malformed), (vec![z.node.clone()], 9));
    let reason = (z.node.clone(), "no answer".to_owned());
    engine.handle_link_down(at(0), &z.node, z.life);
    dials_of(&mut engine, 9, 0..1);
    assert_eq!(counts(engine.health()), (1, 2, 1, 0, 0, 0, false));
    assert_eq!(
        (engine.health().links_missing, engine.link_failure(&z.node)),
        (vec![reason.clone()], Some("no answer"))
    );
    dials_of(&mut engine, 9, 1..12);
    assert_eq!((counts(engine.health()), engine.health().lost_because), ((0, 2, 0, 0, 1, 1, true), Some(reason)));
    engine.handle_gap(at(13_000), Duration::from_secs(1));
    engine.leave(at(13_000), None);
    assert_eq!((engine.health().leaving, engine.health().local_health), (true, 1));
}

#[test]
fn members_that_had_left_are_awaited_for_ten_seconds_and_others_for_ever() {
    for (ports, waits) in [(&[2][..], false), (&[2, 3], true)] {
        let mut engine = engine();
        engine.set_left_addrs(vec![addr(2)]);
        engine.join(at(0), seeds(ports), true);
        dials_of(&mut engine, 2, 0..10);
        assert!(engine.health().seeds_failed.contains(&(addr(2).to_string(), "no answer".to_owned())));
        assert!(engine.health().joining && matches!(engine.standing(at(9_950)), MajorityStanding::Isolated { .. }));
        engine.handle_timeout(at(10_000));
        assert_eq!((engine.health().joining, engine.health().seeds_failed.is_empty()), (waits, !waits));
    }
}

#[test]
fn a_node_waits_for_discovered_addresses_until_the_last_is_withdrawn() {
    let mut engine = engine();
    engine.discovered(at(0), seeds(&[2]));
    engine.discovered(at(0), seeds(&[3, 4]));
    engine.withdrawn(&seeds(&[2, 3]));
    assert!(engine.health().joining);
    read(&mut engine);
    fail(&mut engine, at(50), 2, no_answer());
    engine.handle_timeout(at(50));
    assert_eq!(read(&mut engine).0, [4]);
    engine.withdrawn(&seeds(&[4]));
    assert!(!engine.health().joining);
    engine.join(at(60), seeds(&[5]), true);
    engine.withdrawn(&seeds(&[5]));
    assert!(engine.health().joining, "the application has named this one");
}

#[test]
fn a_node_that_has_lost_all_others_tries_its_seeds_every_ten_seconds() {
    let mut engine = engine();
    engine.discovered(at(0), seeds(&[2]));
    meet_z(&mut engine);
    assert_eq!(dials_of(&mut engine, 2, 0..1), [0]);
    // A single attempt that fails does not replace the seeds.
    engine.join(at(1_000), seeds(&[3]), false);
    assert_eq!(dials_of(&mut engine, 2, 1..40), [14, 24, 34], "it is isolated after 4.15 s");
    engine.leave(at(40_000), None);
    assert_eq!(dials_of(&mut engine, 2, 40..70), [0; 0]);
}

#[test]
fn a_single_attempt_does_not_end_a_join_that_retries() {
    let mut engine = engine();
    engine.join(at(0), seeds(&[2]), true);
    engine.join(at(0), seeds(&[3]), false);
    assert!(dials_of(&mut engine, 2, 0..60).iter().any(|at| *at >= 20));
}

#[test]
fn new_credentials_and_a_corrected_clock_change_the_hello() {
    const DAY_MS: u64 = 86_400_000;
    let announced = |engine: &mut Engine| {
        let own = |output| if let Output::OwnChanged { claim, .. } = output { Some(claim.incarnation) } else { None };
        std::iter::from_fn(|| engine.poll_output()).filter_map(own).last()
    };
    for has_met in [false, true] {
        let own = Claim { incarnation: Incarnation::from_unix_ms(3 * DAY_MS), ..engine().swim().own().clone() };
        let (cluster, first) = ("test".parse().unwrap(), own.incarnation);
        let mut engine =
            Engine::new(SwimConfig::lan(), &cluster, own, Metadata::default(), 3 * DAY_MS, Seed::new(1), at(0));
        if has_met {
            let z = meet_z(&mut engine);
            engine.handle_link_down(at(0), &z.node, z.life);
        }
        read(&mut engine);
        engine.set_wall_clock(at(0), 2 * DAY_MS);
        assert_eq!(announced(&mut engine), None, "a day is tolerated");
        engine.resign(at(0));
        assert_eq!(announced(&mut engine), Some(first));
        engine.set_wall_clock(at(0), DAY_MS);
        assert_eq!(announced(&mut engine), (!has_met).then_some(Incarnation::from_unix_ms(DAY_MS)));
    }
}
