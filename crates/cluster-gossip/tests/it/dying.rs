//! What kernels report about processes, and what the core concludes from it.

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_gossip::internal::wire::{Datagram, DatagramKind, Update};
use cluster_gossip::{Output, Statement, Vote};
use cluster_types::{Accusation, Claim, Evidence, Finding, Life, NodeId, State};

use crate::hand::{Hand, alive, ms, node, raised, state};

/// A peer on a machine of its own.
fn apart(name: &str) -> Claim {
    let addr = std::net::SocketAddr::from(([10, 0, 1, name.as_bytes()[0]], 1_000));
    Claim { addr, ..alive(name) }
}

/// Node "m" with peers on machines of their own, ten seconds after its start.
fn settled(peers: &[&str]) -> Hand {
    let mut hand = Hand::with(&[]);
    for peer in peers {
        hand.swim.handle_link_up(hand.now, cluster_gossip::PeerInfo::from(&apart(peer)));
        hand.hear(peer, &[apart(peer)]);
    }
    hand.pass(ms(10_000), peers);
    hand.read();
    hand
}

fn life() -> Life {
    alive("x").life
}

fn end(hand: &mut Hand, subject: &str, life: Life, end: LifelineEnd) -> Vec<Output> {
    hand.swim.handle_lifeline_end(hand.now, &node(subject), life, end, ms(1));
    hand.read()
}

fn port_probed(hand: &mut Hand, port_probe: PortProbe) {
    hand.now += ms(1);
    hand.swim.handle_port_probe(hand.now, &node("x"), life(), port_probe);
}

/// `from` passes on the vote of `accuser`, which learnt from the kernel there that "x" has ended.
fn told(hand: &mut Hand, from: &str, accuser: &str, claimed: State) {
    told_of(hand, "x", from, accuser, claimed);
}

fn told_of(hand: &mut Hand, subject: &str, from: &str, accuser: &str, claimed: State) {
    let sign_ms = u64::try_from(hand.now.since_origin().as_millis()).unwrap() - 500;
    let (life, silence) = (alive(accuser).life, ms(500));
    let vote = Vote { accuser: node(accuser), life, sign_ms, silence, unanswered: ms(5), age: ms(0), ended: true };
    let update = Update { claim: state(apart(subject), claimed), vote: Some(vote), proof: None };
    hand.receive(from, DatagramKind::Gossip, 0, None, &[update]);
}

fn evidence(published: &[Statement], is: State) -> Option<Evidence> {
    let about = |s: &&Statement| s.member.node() == &node("x") && s.member.state() == is;
    published.iter().find(about).and_then(|statement| statement.evidence.clone())
}

fn port_probes(outputs: &[Output]) -> Vec<(NodeId, Life)> {
    let port_probe = |output: &Output| match output {
        Output::PortProbe { node, life, .. } => Some((node.clone(), *life)),
        _ => None,
    };
    outputs.iter().filter_map(port_probe).collect()
}

/// The lifeline was closed, a new connection is refused, and the process is silent. Another observer on another machine
/// says the same.
#[test]
fn a_process_that_has_ended_is_declared_failed_within_milliseconds() {
    let mut hand = settled(&["a", "b", "x"]);
    let ended = hand.now;
    let asked = end(&mut hand, "x", life(), LifelineEnd::Closed);
    assert_eq!(port_probes(&asked), [(node("x"), life())]);
    port_probed(&mut hand, PortProbe::Refused);
    assert!(hand.published().is_empty(), "the ping has its time");
    hand.pass(ms(5), &["a", "b"]);
    let suspected = evidence(&hand.published(), State::Suspect).expect("this node accuses it");
    assert_eq!((suspected.accusation, suspected.finding), (Accusation::ProcessEnded, Some(Finding::ProcessEnded)));
    hand.pass(ms(30), &["a", "b"]);
    assert!(hand.published().is_empty(), "one word is a suspicion");
    told(&mut hand, "a", "a", State::Suspect);
    hand.pass(ms(9), &["a", "b"]);
    assert!(hand.published().is_empty(), "it may still be heard");
    hand.pass(ms(2), &["a", "b"]);
    let failed = evidence(&hand.published(), State::Failed).expect("a verdict");
    assert_eq!((failed.accusers.len(), failed.finding), (2, Some(Finding::ProcessEnded)));
    assert!(hand.now.since(ended) < ms(50));
}

/// Signs that do not prove that a process has ended: each is investigated, and the failure timeout decides.
#[test]
fn anything_less_is_a_reason_to_probe_and_no_report_of_a_kernel() {
    use LifelineEnd::{Broken, Closed};
    for (how, port_probe) in [(Broken, PortProbe::Refused), (Closed, PortProbe::Taken), (Closed, PortProbe::Unanswered)]
    {
        let mut hand = settled(&["a", "b", "x"]);
        end(&mut hand, "x", life(), how);
        port_probed(&mut hand, port_probe);
        told(&mut hand, "a", "a", State::Suspect);
        hand.pass(ms(3_000), &["a", "b"]);
        let published = hand.published();
        assert!(evidence(&published, State::Failed).is_none(), "{how:?} {port_probe:?}: one word alone");
        let explained = hand.swim.explain(hand.now, &node("x")).unwrap().evidence.unwrap();
        // This node's own finding is no evidence against the member: it only accuses it because a probe was not
        // answered.
        assert_eq!(explained.accusation, Accusation::ProbeUnanswered, "{how:?} {port_probe:?}");
    }
}

/// The suspicion includes what the kernel reported.
#[test]
fn a_stopped_process_and_a_lost_machine_are_told_apart() {
    for (port_probe, finding) in
        [(PortProbe::Taken, Finding::ProcessHangs), (PortProbe::Unanswered, Finding::MachineSilent)]
    {
        let mut hand = settled(&["a", "b", "x"]);
        let mut asked = Vec::new();
        while asked.is_empty() {
            hand.pass(ms(100), &["a", "b"]);
            asked = port_probes(&hand.read());
        }
        assert_eq!(asked, [(node("x"), life())], "the port of a silent suspect is probed");
        port_probed(&mut hand, port_probe);
        let explained = hand.swim.explain(hand.now, &node("x")).unwrap().evidence.unwrap();
        assert_eq!(explained.finding, Some(finding));
    }
}

#[test]
fn whatever_comes_from_the_process_itself_voids_it() {
    let mut hand = settled(&["a", "b", "x"]);
    end(&mut hand, "x", life(), LifelineEnd::Closed);
    hand.receive("x", DatagramKind::Ack, 0, None, &[]);
    port_probed(&mut hand, PortProbe::Refused);
    hand.pass(ms(100), &["a", "b", "x"]);
    assert!(hand.published().is_empty());
    assert_eq!((hand.swim.stats().lifelines_ended, hand.swim.stats().deaths_refuted), (1, 1));

    // The same after this node has accused the member: it withdraws its vote, and a single vote by another member is
    // not enough.
    end(&mut hand, "x", life(), LifelineEnd::Closed);
    port_probed(&mut hand, PortProbe::Refused);
    hand.pass(ms(5), &["a", "b"]);
    assert!(evidence(&hand.published(), State::Suspect).is_some());
    hand.receive("x", DatagramKind::Ack, 0, None, &[]);
    told(&mut hand, "a", "a", State::Suspect);
    hand.pass(ms(1_000), &["a", "b", "x"]);
    assert!(evidence(&hand.published(), State::Failed).is_none());
}

/// The end of an old lifeline may arrive after the first packet of the next life.
#[test]
fn the_end_of_a_former_life_says_nothing_of_this_one() {
    let mut hand = settled(&["a", "b", "x"]);
    assert_eq!(end(&mut hand, "x", Life::new(1, 1), LifelineEnd::Closed), []);
    assert_eq!(end(&mut hand, "stranger", life(), LifelineEnd::Closed), []);
}

/// Two processes on one machine rely on the same kernel.
#[test]
fn two_words_from_one_machine_are_one() {
    let mut hand = settled(&["a", "b", "x"]);
    let neighbour = Claim { addr: "10.0.1.97:7".parse().unwrap(), ..alive("c") };
    hand.swim.handle_link_up(hand.now, cluster_gossip::PeerInfo::from(&neighbour));
    hand.hear("c", &[neighbour]);
    told(&mut hand, "a", "a", State::Suspect);
    told(&mut hand, "c", "c", State::Suspect);
    hand.pass(ms(500), &["a", "b", "c"]);
    assert!(evidence(&hand.published(), State::Failed).is_none());
    told(&mut hand, "b", "b", State::Suspect);
    hand.pass(ms(20), &["a", "b", "c"]);
    assert!(evidence(&hand.published(), State::Failed).is_some());
}

/// The last but one member leaves, and the last one dies a moment later. The vote of the member that has left is not
/// waited for.
#[test]
fn a_judge_needs_no_second_vote_once_the_only_other_voter_has_left() {
    let mut hand = settled(&["a", "x"]);
    hand.hear("a", &[state(raised(apart("a"), 1), State::Left)]);
    end(&mut hand, "x", life(), LifelineEnd::Closed);
    port_probed(&mut hand, PortProbe::Refused);
    hand.pass(ms(30), &[]);
    let failed = evidence(&hand.published(), State::Failed).expect("a verdict");
    assert_eq!((failed.accusers, failed.finding), (vec![node("m")], Some(Finding::ProcessEnded)));
}

/// Every death is gossiped as quickly as the first one, however long ago that was.
#[test]
fn the_next_death_is_reported_as_quickly() {
    let others = ["a", "b", "c", "d", "e"];
    let mut hand = settled(&[&others[..], &["x", "y"]].concat());
    let mut ticks = |subject: &str| {
        told_of(&mut hand, subject, "a", "a", State::Suspect);
        told_of(&mut hand, subject, "b", "b", State::Suspect);
        hand.pass(ms(40), &[]);
        let told = |(_, datagram): &(String, Datagram)| {
            datagram.kind == DatagramKind::Gossip && datagram.updates.iter().any(|u| u.claim.node == node(subject))
        };
        let count = hand.sent().iter().filter(|sent| told(sent)).count();
        hand.pass(ms(5_000), &others);
        hand.read();
        count
    };
    let (first, next) = (ticks("x"), ticks("y"));
    assert!(first > 0 && next >= first, "{first} datagrams within 40 ms, then {next}");
}

/// A member that was not among the first to hear receives the votes with the verdict, and judges for itself.
#[test]
fn a_verdict_comes_with_the_words_behind_it() {
    let mut hand = settled(&["a", "b", "x"]);
    told(&mut hand, "a", "a", State::Failed);
    hand.pass(ms(50), &["a", "b"]);
    assert!(evidence(&hand.published(), State::Failed).is_none(), "one of two");
    told(&mut hand, "a", "b", State::Failed);
    hand.pass(ms(12), &["a", "b"]);
    assert!(evidence(&hand.published(), State::Failed).is_some());
    // It passes them on as well.
    hand.pass(ms(500), &["a", "b"]);
    let with_verdict =
        |update: &Update| update.claim.state == State::Failed && update.vote.as_ref().is_some_and(|v| v.ended);
    let told: Vec<String> =
        hand.sent().into_iter().filter(|(_, d)| d.updates.iter().any(with_verdict)).map(|(to, _)| to).collect();
    assert!(!told.is_empty());
}
