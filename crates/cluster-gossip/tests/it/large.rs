//! One node of three hundred, which is linked to its neighbours only.

use cluster_gossip::internal::wire::DatagramKind::{Nack, Ping, PingReq};
use cluster_gossip::{MajorityStanding, Output, Prejoined, Probing, SwimConfig};
use cluster_types::{Instant, Seed, State};

use crate::hand::{BOOT_MS, Hand, Log, alive, ms, node, raised, state};

/// Runs a test with the node, a subject to whose other observers it has no link, and its other neighbours.
fn with_node(test: impl FnOnce(&mut Hand, &str, &[&str])) {
    let claims = Vec::from_iter((0..299).map(|i| alive(&format!("p{i}"))).chain([alive("m")]));
    let all = Prejoined::new(SwimConfig::lan(), &"test".parse().unwrap(), &claims, Seed::new(1), Instant::ORIGIN);
    let mut hand = Hand::over(all.core_of(alive("m"), BOOT_MS, Seed::new(2), Instant::ORIGIN));
    hand.record(0, &[]);
    let wanted = hand.swim.wanted_links();
    let mut neighbours = Vec::from_iter(wanted.iter().map(|(node, _)| node.as_str()));
    neighbours.iter().for_each(|peer| hand.link(peer));
    hand.record(1_500, &neighbours);
    let is_apart = |peer: &&str| {
        let observers = hand.grounds(peer).observers;
        assert_eq!(hand.swim.observes(&node(peer)), observers.contains(&node("m")));
        observers.contains(&node("m")) && !observers.iter().any(|other| hand.swim.is_linked(other))
    };
    let x = neighbours.iter().copied().filter(is_apart).collect::<Vec<_>>()[0];
    neighbours.retain(|peer| *peer != x);
    hand.hear(neighbours[0], &[]);
    test(&mut hand, x, &neighbours);
}

fn dials(log: &Log) -> Vec<(u128, String)> {
    let dial = |(at, output): &(u128, Output)| match output {
        Output::Dial { node, .. } => Some((*at, node.to_string())),
        _ => None,
    };
    log.0.iter().filter_map(dial).collect()
}

/// Members that are neither neighbours of the node nor observers of `x`.
fn strangers(hand: &Hand, x: &str) -> Vec<String> {
    let observers = hand.grounds(x).observers;
    let is_far = |name: &String| !hand.swim.is_neighbour(&node(name)) && !observers.contains(&node(name));
    (0..299).map(|i| format!("p{i}")).filter(is_far).collect()
}

#[test]
fn the_first_accuser_dials_three_helpers_and_waits_half_a_second_for_them() {
    for link_ends in [false, true] {
        with_node(|hand, x, others| {
            match link_ends {
                true => hand.swim.handle_link_down(hand.now, &node(x), alive(x).life),
                false => hand.swim.handle_send_refused(hand.now, &node(x)),
            }
            let log = hand.record(900, others);
            let dials = dials(&log);
            assert_eq!((dials.len(), log.pings_to(others[0])), (3, vec![]));
            for (_, helper) in &dials[..2] {
                hand.link(helper);
                let asked = hand.sent().into_iter().find(|(to, sent)| to == helper && sent.kind == PingReq);
                hand.receive(helper, Nack, asked.expect("a ping-req").1.seq, None, &[]);
            }
            hand.link(&dials[2].1);
            let log = hand.record(500, others);
            assert_eq!(
                (log.became(x, State::Suspect), log.pings_to(others[0])),
                (Some(dials[0].0 + 500 - 900), vec![])
            );
            assert_eq!(hand.grounds(x).evidence.map(|of| (of.helpers_asked, of.helpers_agreed)), Some((3, 2)));
        });
    }
}

#[test]
fn no_helper_is_dialled_if_there_is_other_evidence() {
    with_node(|hand, x, others| {
        hand.handle_vote(others[0], alive(x), "p0", ms(1_000));
        assert_eq!(dials(&hand.record(900, others)), []);
        assert_eq!(hand.grounds(x).votes.len(), 2);
    });
}

#[test]
fn with_two_suspects_a_third_silence_has_all_neighbours_probed_once_a_period() {
    with_node(|hand, x, others| {
        strangers(hand, x)[..2].iter().for_each(|far| hand.handle_vote(others[0], alive(far), "p0", ms(1_000)));
        // The first round takes half a second longer, for the helpers that it dials.
        hand.swim.handle_send_refused(hand.now, &node(x));
        hand.record(500, others);
        for (probed, dialled) in [(others.len(), 3), (0, 0), (others.len(), 0)] {
            hand.swim.handle_send_refused(hand.now, &node(x));
            hand.hear(others[0], &[]);
            let log = hand.record(800, others);
            let pings = log.datagrams(|to, sent| sent.kind == Ping && to != x).len();
            assert!((probed..=probed + 1).contains(&pings), "{pings} pings; one may be to keep in touch");
            assert_eq!(dials(&log).len(), dialled);
        }
    });
}

#[test]
fn a_probe_without_a_link_counts_when_the_dial_fails_or_a_helper_was_asked() {
    // With eight, a member that this node is linked to stands in.
    for (suspects, expected) in [(3, State::Alive), (8, State::Suspect)] {
        with_node(|hand, x, others| {
            for observer in hand.grounds(x).observers.iter().filter(|other| **other != node("m")).take(suspects) {
                hand.hear(others[0], &[state(alive(observer.as_str()), State::Suspect)]);
            }
            hand.swim.handle_unreachable(hand.now, &node(x));
            assert!(!hand.grounds(x).unreachable, "there is a link after all");
            hand.swim.handle_link_down(hand.now, &node(x), alive(x).life);
            hand.record(1_400, others);
            assert_eq!(hand.state_of(x), expected);
            hand.swim.handle_unreachable(hand.now, &node(x));
            assert_eq!(hand.grounds(x).evidence.and_then(|of| of.unanswered_for), Some(ms(1_400)));
        });
    }
}

#[test]
fn trouble_with_a_member_that_is_no_neighbour_starts_no_probe_and_leaves_no_state() {
    with_node(|hand, x, others| {
        let far = strangers(hand, x);
        far[..2].iter().for_each(|far| hand.link(far));
        hand.swim.handle_send_refused(hand.now, &node(&far[0]));
        hand.swim.handle_link_down(hand.now, &node(&far[0]), alive(&far[0]).life);
        hand.swim.handle_unreachable(hand.now, &node(&far[0]));
        assert_eq!((hand.grounds(&far[0]).probing, hand.grounds(&far[0]).unreachable), (None, false));
        hand.handle_vote(x, alive(&far[2]), x, ms(1));
        hand.receive(x, PingReq, 1, Some(&far[3]), &[]);
        // A neighbour leaves, so the plan changes.
        hand.hear(x, &[state(alive(x), State::Left)]);
        assert_eq!(hand.record(100, others).times(|output| matches!(output, Output::LinksChanged)), [50]);
        assert_eq!([0, 1, 2, 3].map(|i| hand.grounds(&far[i]).last_sign.is_some()), [false, true, true, true]);
        assert_eq!(hand.grounds(&far[3]).probing, Some(Probing::Helping));
    });
}

#[test]
fn an_isolated_node_concludes_nothing_about_distant_members() {
    with_node(|hand, x, _| {
        let far = &strangers(hand, x)[0];
        let log = hand.record(7_500, &[]);
        assert!(hand.swim.is_isolated(hand.now));
        assert_eq!((hand.state_of(far), log.datagrams(|_, sent| !sent.updates.is_empty())), (State::Alive, vec![]));
    });
}

#[test]
fn standing_ends_while_more_than_a_third_are_newly_in_doubt() {
    with_node(|hand, x, others| {
        let all = [others, &[x]].concat();
        let pass = |hand: &mut Hand, seconds| {
            for _ in 0..seconds {
                hand.hear(x, &[]);
                hand.record(1_000, &all);
            }
            matches!(hand.swim.standing(hand.now), MajorityStanding::Good { .. })
        };
        assert!(pass(hand, 14));
        strangers(hand, x)[..110].iter().for_each(|far| hand.hear(x, &[state(raised(alive(far), 1), State::Suspect)]));
        assert!(!pass(hand, 1));
    });
}
