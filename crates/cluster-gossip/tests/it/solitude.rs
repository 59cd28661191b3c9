//! Hearing no other member at all: what a node concludes, whom it tells, and what it withdraws.

use cluster_gossip::internal::wire::Datagram;
use cluster_gossip::internal::wire::DatagramKind::{Gossip, Ping};
use cluster_gossip::{NoSeal, Output, SwimConfig};
use cluster_types::{Claim, Life, State};

use crate::hand::{BOOT_MS, Hand, alive, ms, node};

const ALL: [&str; 5] = ["a", "b", "c", "d", "x"];

fn met() -> Hand {
    let mut hand = Hand::with(&ALL);
    hand.pass(ms(5_000), &ALL);
    hand.read();
    hand
}

fn states(hand: &Hand) -> Vec<State> {
    ALL.iter().map(|name| hand.swim.member(&node(name)).expect("a member").state()).collect()
}

/// Whether a datagram says that any member is suspected or has failed.
fn accuses(datagram: &Datagram) -> bool {
    datagram.updates.iter().any(|update| matches!(update.claim.state, State::Suspect | State::Failed))
}

/// Passes time in which no member answers, and checks that the core accuses none. Links to members that failed end.
fn alone_for(hand: &mut Hand, span: u64) {
    for _ in 0..span / 50 {
        hand.pass(ms(50), &[]);
        for output in hand.read() {
            match output {
                Output::Disconnect { node } => {
                    let life = alive(node.as_str()).life;
                    hand.swim.handle_link_down(hand.now, &node, life);
                }
                Output::Datagram { to, bytes } => {
                    let datagram = Datagram::decode(&bytes).expect("a datagram");
                    assert!(!accuses(&datagram), "to {to}: {datagram:?}");
                }
                _ => {}
            }
        }
    }
}

/// It has one vote, like any other accuser.
#[test]
fn the_last_one_keeps_its_suspects_for_6p_at_least() {
    let mut hand = met();
    alone_for(&mut hand, 36_000);
    assert_eq!(states(&hand), [State::Suspect; 5]);
}

#[test]
fn the_last_one_knows_of_the_end_of_all_others_after_p_if_it_is_to_go_on_alone() {
    let mut config = SwimConfig::lan();
    config.go_on_alone = true;
    let mut hand = Hand::configured("m", &ALL, std::sync::Arc::new(NoSeal), config);
    hand.pass(ms(5_000), &ALL);
    hand.read();
    alone_for(&mut hand, 5_000);
    assert_eq!(states(&hand), [State::Suspect; 5], "suspected, and no more: a pause of five seconds is forgiven");
    alone_for(&mut hand, 4_800);
    assert_eq!(states(&hand), [State::Failed; 5]);
}

#[test]
fn conclusions_reached_in_isolation_are_withdrawn_when_a_known_process_is_heard() {
    for span in [4_000, 20_000, 60_000] {
        let mut hand = met();
        alone_for(&mut hand, span);
        let before = hand.swim.member(&node("a")).expect("a member").claim.incarnation;
        assert!(states(&hand).iter().all(|state| *state != State::Alive), "{span}");
        hand.link("a");
        hand.receive("a", Gossip, 0, None, &[]);
        let published = hand.published();
        assert!(published.iter().all(|statement| statement.withdraws && statement.claim().state == State::Alive));
        // Members that are still linked are probed once more before they are accused; the others are dialled.
        ALL[1..].iter().for_each(|name| hand.link(name));
        hand.pass(ms(1_000), &ALL);
        assert_eq!(states(&hand), [State::Alive; 5], "{span}");
        let claim = hand.swim.member(&node("a")).expect("a member").claim.clone();
        assert_eq!(claim.incarnation, before, "nobody had to refute it");
        hand.pass(ms(3_000), &ALL);
        assert!(hand.sent().iter().all(|(_, datagram)| !accuses(datagram)), "{span}: nobody hears of it");
    }
}

/// Links end during the silence. Dials and probes that started in it fail after it, which says nothing about their
/// targets.
#[test]
fn probes_sent_during_isolation_raise_no_suspicion_afterwards() {
    for span in (2_000..9_000).step_by(50) {
        let mut hand = met();
        alone_for(&mut hand, span);
        let lost = ["c", "d", "x"];
        lost.iter().for_each(|name| hand.swim.handle_link_down(hand.now, &node(name), alive(name).life));
        alone_for(&mut hand, 450);
        hand.link("a");
        hand.receive("a", Gossip, 0, None, &[]);
        lost.iter().for_each(|name| hand.swim.handle_unreachable(hand.now, &node(name)));
        hand.pass(ms(150), &ALL);
        ALL.iter().for_each(|name| hand.link(name));
        hand.pass(ms(3_000), &ALL);
        let told: Vec<_> = hand.sent().into_iter().filter(|(_, datagram)| accuses(datagram)).collect();
        assert!(told.is_empty(), "{span}: {told:?}");
    }
}

/// After four seconds without hearing any member, one of five answers and the others do not.
#[test]
fn suspicions_from_isolation_are_gossiped_if_a_new_probe_goes_unanswered() {
    let mut hand = met();
    alone_for(&mut hand, 4_000);
    hand.receive("a", Ping, 9, None, &[]);
    hand.pass(ms(1_400), &["a"]);
    assert!(hand.sent().iter().all(|(_, datagram)| !accuses(datagram)), "not at once");
    // Its local health is poor by now, so its probes take their time. After P it shares in any case.
    hand.pass(ms(6_300), &["a"]);
    let told = hand.sent();
    for name in ["b", "c", "d", "x"] {
        let about = |(to, datagram): &&(String, Datagram)| {
            to == "a" && datagram.updates.iter().any(|u| u.claim.node == node(name) && u.vote.is_some())
        };
        assert!(told.iter().any(|told| about(&told)), "{name}");
    }
    assert_eq!(hand.swim.member(&node("a")).expect("a member").state(), State::Alive);
}

/// That the member that answers was restarted says nothing about the others.
#[test]
fn a_new_process_of_a_member_is_told_of_no_verdict() {
    let mut hand = met();
    alone_for(&mut hand, 12_000);
    let again = Claim { life: Life::new(BOOT_MS + 60_000, 8), ..crate::hand::raised(alive("a"), 60_000) };
    hand.swim.handle_link_up(hand.now, cluster_gossip::PeerInfo::from(&again));
    hand.pass(ms(2_000), &["a"]);
    assert_eq!(states(&hand), [State::Alive, State::Suspect, State::Suspect, State::Suspect, State::Suspect]);
    let updates: Vec<_> = hand.sent().into_iter().flat_map(|(_, datagram)| datagram.updates).collect();
    assert!(updates.iter().all(|update| update.claim.state != State::Failed), "{updates:?}");
}

/// With few members left, turns are seconds apart, so the node probes all linked members before it assumes the worst.
#[test]
fn a_node_isolated_for_two_periods_pings_the_other_members() {
    let mut hand = met();
    alone_for(&mut hand, 1_900);
    hand.pass(ms(1_200), &[]);
    let asked: std::collections::BTreeSet<String> =
        hand.sent().into_iter().filter(|(_, datagram)| datagram.kind == Ping).map(|(to, _)| to).collect();
    assert_eq!(asked.len(), 5, "{asked:?}");
}

/// No peer probes the node here, and its own turns come in a batch every nine seconds.
#[test]
fn a_node_with_suspects_does_not_take_the_pauses_between_turns_for_isolation() {
    let peers = ["a", "b", "c", "d", "e", "f", "g", "h", "x"];
    let mut hand = Hand::settled(&peers);
    hand.handle_vote("a", alive("x"), "a", ms(1_000));
    assert_eq!(hand.record(20_000, &peers[..8]).datagrams(|_, sent| sent.deaf), []);
    assert_eq!(hand.state_of("x"), State::Suspect);
}
