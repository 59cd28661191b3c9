//! Which dials a plan makes, and when.

use super::*;

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn peers(names: &[&str]) -> Vec<(NodeId, SocketAddr)> {
    names.iter().map(|n| (n.parse().unwrap(), "10.0.0.1:1".parse().unwrap())).collect()
}

fn plan() -> LinkPlan {
    LinkPlan::new("m".parse().unwrap(), Seed::new(1))
}

fn dialled(plan: &mut LinkPlan, ms: u64, wanted: &[&str], lost: &[&str]) -> String {
    let dials = plan.reconcile(at(ms), &peers(wanted), &peers(lost));
    dials.into_iter().map(|d| d.node.unwrap().to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_smaller_name_dials_first() {
    let mut plan = plan();
    assert_eq!(dialled(&mut plan, 0, &["a", "z"], &[]), "z");
    assert_eq!(plan.next_look(), at(300));
    assert_eq!(dialled(&mut plan, 299, &["a", "z"], &[]), "");
    assert_eq!(dialled(&mut plan, 300, &["a", "z"], &[]), "a");
}

#[test]
fn a_link_that_is_up_or_coming_is_not_dialled() {
    let mut plan = plan();
    plan.note_up(&"y".parse().unwrap());
    assert_eq!(dialled(&mut plan, 0, &["y", "z"], &[]), "z");
    assert_eq!(dialled(&mut plan, 1_000, &["y", "z"], &[]), "");
    plan.note_down(&"y".parse().unwrap());
    assert_eq!(plan.next_look(), Instant::ORIGIN);
    assert_eq!(dialled(&mut plan, 2_000, &["y", "z"], &[]), "y");
}

#[test]
fn while_nothing_is_missing_it_looks_seldom() {
    let mut plan = plan();
    plan.note_up(&"y".parse().unwrap());
    dialled(&mut plan, 0, &["y"], &[]);
    assert_eq!(plan.next_look(), at(10_000));
    dialled(&mut plan, 0, &["y"], &["z"]);
    assert_eq!(plan.next_look(), at(1_000), "a member is unreachable");
    plan.note_down(&"y".parse().unwrap());
    assert_eq!(plan.next_look(), Instant::ORIGIN, "a change is looked at at once");
}

#[test]
fn a_failed_dial_waits_and_is_tried_again_for_as_long_as_it_is_wanted() {
    let mut plan = plan();
    let z: NodeId = "z".parse().unwrap();
    let mut now = 0;
    for failures in 1..=12 {
        assert_eq!(dialled(&mut plan, now, &[], &["z"]), "z");
        plan.note_dialled(at(now), &z, false);
        assert_eq!(dialled(&mut plan, now, &[], &["z"]), "");
        let nominal = (100u64 << (failures - 1)).min(3_000);
        assert_eq!(dialled(&mut plan, now + nominal / 2 - 1, &[], &["z"]), "", "equal jitter waits half at least");
        now += nominal;
    }
    assert_eq!(dialled(&mut plan, now, &[], &[]), "", "nobody wants it any more");
    assert_eq!(dialled(&mut plan, now + 1, &["z"], &[]), "z", "wanted again: no grudge");
}

#[test]
fn dials_in_flight_are_bounded() {
    let mut plan = plan();
    let names: Vec<String> = (0..100).map(|i| format!("z{i:03}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_eq!(plan.reconcile(at(0), &peers(&names), &[]).len(), DIALS_MAX);
    plan.note_dialled(at(1), &"z000".parse().unwrap(), true);
    plan.note_up(&"z000".parse().unwrap());
    assert_eq!(dialled(&mut plan, 2, &names, &[]), "z032");
}

#[test]
fn only_a_rejection_shows_that_a_process_runs() {
    let (mut plan, z) = (plan(), "z".parse().unwrap());
    dialled(&mut plan, 0, &["z"], &[]);
    for (failure, runs) in [(JoinFailure::Silent, false), (JoinFailure::Certificate, true)] {
        plan.note_failure(&z, SeedFailure { failure, reason: "why".into() });
        assert_eq!((plan.is_answered(&z), plan.failure(&z)), (runs, Some("why")));
    }
}

#[test]
fn lost_members_are_dialled_four_a_second_and_take_half_of_the_dials() {
    let mut plan = plan();
    dialled(&mut plan, 0, &[], &[]);
    assert_eq!(plan.next_look(), at(10_000));
    plan.look_soon(at(100));
    assert_eq!(plan.next_look(), at(120));
    let names = Vec::from_iter((0..40).map(|i| format!("z{i}")));
    let lost = peers(&Vec::from_iter(names.iter().map(String::as_str)));
    let mut dialled_at = Vec::new();
    while plan.next_look() < at(9_000) {
        let now = plan.next_look();
        dialled_at.extend(plan.reconcile(now, &[], &lost).iter().map(|_| now));
    }
    let paced = (0..15).map(|turn| at(120 + turn * 250));
    assert_eq!(dialled_at, Vec::from_iter([at(120)].into_iter().chain(paced)));
    assert_eq!(dialled(&mut plan, 9_000, &["y"], &["z39"]), "y", "live members have the other half");
}

#[test]
fn only_the_first_join_postpones_dials() {
    let mut plan = plan();
    plan.wait_until_settled();
    assert_eq!(plan.next_look(), Instant::ORIGIN);
    for joined in [200, 5_000] {
        plan.note_joined(at(joined));
        plan.look_now();
        plan.wait_until_settled();
        assert_eq!(plan.next_look(), at(1_200));
    }
    assert_eq!(dialled(&mut plan, 1_200, &["a", "z"], &[]), "z");
    assert_eq!(dialled(&mut plan, 2_200, &["a", "b"], &[]), "");
    assert_eq!(dialled(&mut plan, 2_699, &["a", "b"], &[]), "b");
    assert_eq!(dialled(&mut plan, 2_700, &["a", "b"], &[]), "a");
}

#[test]
fn a_member_that_was_just_lost_does_not_queue_behind_those_long_gone() {
    let mut plan = plan();
    let mut names = Vec::from_iter((0..100).map(|i| format!("y{i}")));
    let mut dialled_at = Vec::new();
    for ms in (0..61_000).step_by(250) {
        names.extend((ms == 60_000).then(|| "z".to_owned()));
        let lost = peers(&Vec::from_iter(names.iter().map(String::as_str)));
        for node in plan.reconcile(at(ms), &[], &lost).into_iter().flat_map(|dial| dial.node) {
            plan.note_dialled(at(ms), &node, false);
            dialled_at.extend((node.as_str() == "z").then_some(ms));
        }
    }
    assert!(dialled_at.first().is_some_and(|ms| *ms <= 60_250), "{dialled_at:?}");
}

#[test]
fn a_newcomer_that_loses_its_seed_dials_at_once() {
    let (mut plan, seed) = (plan(), "s".parse().unwrap());
    plan.note_up(&seed);
    plan.note_joined(at(100));
    plan.wait_until_settled();
    plan.note_down(&seed);
    plan.wait_until_settled();
    assert_eq!(plan.next_look(), Instant::ORIGIN);
    assert_eq!(dialled(&mut plan, 200, &["a", "z"], &[]), "z");
    assert_eq!(dialled(&mut plan, 500, &["a"], &[]), "a");
}

#[test]
fn a_stranger_at_the_address_of_a_lost_member_is_soon_left_in_peace() {
    let (mut plan, z) = (plan(), "z".parse().unwrap());
    let mut dialled_at = Vec::new();
    for s in (0..72 * 3_600).step_by(5) {
        if dialled(&mut plan, s * 1_000, &[], &["z"]) == "z" {
            plan.note_dialled(at(s * 1_000), &z, false);
            plan.note_stranger(at(s * 1_000), &z);
            dialled_at.push(s);
        }
    }
    assert_eq!((&dialled_at[..4], dialled_at.len()), (&[0, 15, 75, 315][..], 8));
    assert_eq!(dialled(&mut plan, 72 * 3_600_000, &["z"], &[]), "z", "it is back, somewhere");
}

#[test]
fn with_new_credentials_a_stranger_may_be_a_member() {
    let (mut plan, z) = (plan(), "z".parse().unwrap());
    dialled(&mut plan, 0, &[], &["z"]);
    plan.note_dialled(at(0), &z, false);
    plan.note_stranger(at(0), &z);
    assert_eq!(dialled(&mut plan, 1_000, &[], &["z"]), "");
    plan.forget_strangers();
    assert_eq!(dialled(&mut plan, 1_000, &[], &["z"]), "z");
}

#[test]
fn a_newcomer_waits_while_the_view_grows_fast_but_not_for_ever() {
    let mut plan = plan();
    plan.note_joined(at(0));
    for (ms, is_growing, settled) in
        [(0, true, 1_000), (1_000, true, 1_200), (1_200, false, 1_200), (30_000, true, 10_000)]
    {
        plan.note_surge(at(ms), true, is_growing);
        plan.wait_until_settled();
        assert_eq!(plan.next_look(), at(settled));
    }
}

#[test]
fn the_beginning_and_the_end_of_a_surge_are_logged_once() {
    let log = tempfile::NamedTempFile::new().unwrap();
    // With only one dispatcher, tracing disables a callsite for good if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let mut plan = plan();
    for is_surge in [false, true, true, false, false] {
        plan.note_surge(at(0), is_surge, false);
    }
    let logged = std::fs::read_to_string(log.path()).unwrap();
    let lines = Vec::from_iter(logged.lines());
    assert!(
        matches!(lines[..], [first, last] if first.contains("has begun") && last.contains("has ended")),
        "{logged}"
    );
}

#[test]
fn in_a_surge_two_dials_are_in_flight_and_a_silent_one_holds_up_no_other() {
    let mut plan = plan();
    let mut dials = |ms, ended: Option<&str>| {
        plan.note_surge(at(ms), true, false);
        if let Some(node) = ended.map(|node| node.parse().unwrap()) {
            plan.note_up(&node);
            plan.note_dialled(at(ms), &node, true);
        }
        plan.reconcile(at(ms), &peers(&["u", "v", "w", "x", "y", "z"]), &[]).len()
    };
    assert_eq!([dials(0, None), dials(10, None), dials(20, Some("u")), dials(1_020, None)], [2, 0, 1, 2]);
}
