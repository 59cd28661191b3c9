//! A leave that crosses the node's own join.

use cluster_gossip::{LeaveProgress, Output};
use cluster_types::{Metadata, State};

use crate::cores::{Cores, info};
use crate::hand::{ms, node};

/// `a` and `b` are members. `c` has a link to `a`, and its request to join, which is returned, is on its way.
fn joining() -> (Cores, (u16, Vec<u8>)) {
    let mut cores = Cores::met(&["a", "b"]);
    cores.add_alone("c", Metadata::default());
    cores.link("c", "a");
    cores.carry();
    cores.core("c").join(&node("a"));
    let Some(Output::Request { kind, body, .. }) = cores.core("c").poll_output() else { panic!("it asks to join") };
    (cores, (kind, body))
}

fn deliver(cores: &mut Cores, (kind, body): &(u16, Vec<u8>)) {
    let now = cores.now;
    cores.core("a").handle_request(now, &info("c"), *kind, body).expect("an answer");
    cores.carry();
}

fn leave(cores: &mut Cores) {
    let now = cores.now;
    cores.core("c").leave(now);
    cores.carry();
}

fn assert_has_left(cores: &mut Cores) {
    assert_eq!(cores.core("c").leave_progress(), Some(LeaveProgress { asked: 1, acknowledged: 1, waiting: 0 }));
    assert_eq!([cores.state("a", "c"), cores.state("b", "c")], [Some(State::Left); 2]);
}

#[test]
fn a_seed_is_told_of_the_leave_before_its_answer_has_come() {
    let (mut cores, request) = joining();
    deliver(&mut cores, &request);
    leave(&mut cores);
    assert_has_left(&mut cores);
}

#[test]
fn a_leave_that_overtakes_the_join_stands_however_often_it_was_lost_before() {
    for lost_for in [0, 250, 3_000] {
        let (mut cores, request) = joining();
        cores.down.extend((lost_for > 0).then(|| [node("a"), node("b")]).into_iter().flatten());
        leave(&mut cores);
        cores.pass(ms(lost_for));
        cores.down.clear();
        cores.pass(ms(100));
        deliver(&mut cores, &request);
        assert_has_left(&mut cores);
    }
}

#[test]
fn a_peer_whose_link_comes_up_during_the_leave_is_told_once() {
    let mut cores = Cores::met(&["a", "b"]);
    cores.add_alone("c", Metadata::default());
    leave(&mut cores);
    for _ in 0..2 {
        cores.link("c", "a");
        cores.pass(ms(100));
        assert_has_left(&mut cores);
    }
}
