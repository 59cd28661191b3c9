//! Tests of the table's rules, without a network and with time moved by hand.
//!
//! Each test plays the driver: it reports dials and calls through a [`Rig`], and then checks which hosts new calls get.
//! The settings are the defaults, so a host is first avoided for a second. The table ranks the hosts, and the policy
//! chooses among the best. Here that is round robin, so a hundred choices reach all of those.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::client::config::{ConnectionConfig, Policy};
use crate::client::health::CallOutcome;
use crate::pool::DialError;

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

/// A table whose host number N has port N, the node `nN` and, as rows are numbered from 1, `HostId(N)`. No dial runs by
/// itself: a test ends one with `connect` or `fail_dial`, whether or not the table has asked for it.
struct Rig {
    table: HostTable,
    now: Instant,
}

fn member(number: u16) -> MemberHost {
    MemberHost::new(format!("n{number}").parse().unwrap(), Life::new(1, 1), ([127, 0, 0, 1], number).into())
}

fn found(numbers: impl IntoIterator<Item = u16>) -> Found {
    Found { addrs: numbers.into_iter().map(|n| (format!("db-{n}"), member(n).addr)).collect(), unanswered: Vec::new() }
}

impl Rig {
    /// A table of this many configured hosts, each with a link to the first life of its node.
    fn connected(hosts: u16) -> Self {
        let mut config = ConnectionConfig::new([""]).with_policy(Policy::RoundRobin);
        config.resolve_interval = Duration::MAX;
        let table = HostTable::new(Instant::ORIGIN, config.rules(), Seed::new(7), found(1..=hosts));
        let mut rig = Self { table, now: Instant::ORIGIN };
        (1..=hosts).for_each(|number| rig.connect(number, 1));
        // Even a successful dial begins a back-off, which is over after this.
        rig.pass(S);
        rig
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    fn connect(&mut self, number: u16, life: u64) {
        self.table.handle_dialled(self.now, HostId(number.into()), Ok((member(number).node, Life::new(life, 1))));
    }

    fn fail_dial(&mut self, number: u16) {
        let addr = member(number).addr;
        let source = Arc::new(DialError::Timeout { addr, timeout: S, silence: None });
        self.table.handle_dialled(self.now, HostId(number.into()), Err(PoolError::DialAt { addr, source }));
    }

    /// Begins a call on a host, and returns the function that ends it with an outcome.
    fn begin(&mut self, number: u64) -> impl FnOnce(&mut Self, CallOutcome) + use<> {
        let start = self.table.begin_call(self.now, HostId(number), Aim::Any).unwrap();
        move |rig, outcome| rig.table.handle_outcome(rig.now, HostId(number), start, outcome)
    }

    fn call(&mut self, number: u64, outcome: CallOutcome) {
        self.begin(number)(self, outcome);
    }

    /// The numbers of the hosts that calls get after failed attempts on `tried`. Panics if a call would have to wait.
    fn in_use_after(&mut self, tried: &[HostId]) -> Vec<u16> {
        let choose = |_| {
            let mut search = self.table.begin_search(self.now, None, tried, None);
            let choice = self.table.choose(self.now, &mut search);
            let Choice::Use(Chosen { host, addr, .. }) = choice else { panic!("{choice:?}") };
            self.table.handle_returned(self.now, host);
            addr.port()
        };
        BTreeSet::from_iter((0..100).map(choose)).into_iter().collect()
    }

    fn in_use(&mut self) -> Vec<u16> {
        self.in_use_after(&[])
    }

    /// The report on the first host.
    fn first(&self) -> HostHealth {
        self.table.report(self.now).remove(0)
    }
}

#[test]
fn a_host_is_avoided_at_its_fifth_error_in_a_row_and_each_change_is_logged_once() {
    let mut rig = Rig::connected(3);
    for (fifth, in_use) in [(CallOutcome::Succeeded, &[1, 2, 3][..]), (CallOutcome::Failed, &[2, 3])] {
        (0..4).for_each(|_| rig.call(1, CallOutcome::Failed));
        assert_eq!(rig.in_use(), [1, 2, 3]);
        rig.call(1, fifth);
        assert_eq!(rig.in_use(), in_use);
    }
    rig.pass(S);
    rig.call(1, CallOutcome::Failed);
    rig.call(1, CallOutcome::Succeeded);
    let logged = rig.table.take_outputs().into_iter().map(|output| match output {
        Output::Changed(host) => host.avoided_because,
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(logged), [Some(AvoidReason::Errors), None]);
}

#[test]
fn the_end_of_a_process_is_held_only_against_that_process() {
    let mut rig = Rig::connected(3);
    let process = |life| (member(1).node, Life::new(life, 1));
    rig.table.handle_process_end(rig.now, &process(1));
    assert_eq!((rig.in_use(), rig.first().avoided_because), (vec![2, 3], Some(AvoidReason::ProcessEnded)));
    rig.connect(1, 2);
    assert_eq!(rig.in_use(), [1, 2, 3]);
    rig.table.handle_process_end(rig.now, &process(1));
    assert_eq!(rig.in_use(), [1, 2, 3], "a late report is not about its successor");

    // After a false report, the same process answers the next dial, and passes its trial.
    rig.table.handle_process_end(rig.now, &process(2));
    rig.connect(1, 2);
    rig.pass(S);
    rig.call(1, CallOutcome::Succeeded);
    assert_eq!((rig.in_use(), rig.first().avoided_because), (vec![1, 2, 3], None));
}

#[test]
fn late_timeouts_make_an_outlier_of_their_own_process_but_not_of_its_successor() {
    for (life, in_use) in [(1, &[2][..]), (2, &[1, 2])] {
        let mut rig = Rig::connected(2);
        (0..100).for_each(|_| rig.call(2, CallOutcome::Succeeded));
        let calls = [1; 16].map(|host| rig.begin(host));
        rig.connect(1, life);
        // After a success, the circuit breaker ignores the timeouts.
        rig.call(1, CallOutcome::Succeeded);
        calls.into_iter().for_each(|end| end(&mut rig, CallOutcome::TimedOut(S)));
        assert_eq!(rig.in_use(), in_use);
    }
}

#[test]
fn each_failure_doubles_the_time_once_however_many_calls_it_ends() {
    let mut rig = Rig::connected(2);
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        for end in [rig.begin(1), rig.begin(1), rig.begin(1)] {
            end(&mut rig, CallOutcome::LinkLost);
        }
        assert_eq!(rig.first().avoided_for, Some(seconds * S));
        rig.pass(seconds * S);
    }
}

#[test]
fn a_host_on_trial_gets_one_call_but_a_long_one_does_not_hide_it() {
    let mut rig = Rig::connected(2);
    rig.call(1, CallOutcome::LinkLost);
    rig.pass(S);
    let _long = rig.begin(1);
    assert_eq!(rig.in_use(), [2]);
    rig.pass(S);
    assert_eq!(rig.in_use(), [1, 2]);
}

#[test]
fn calls_without_an_answer_count_only_if_the_host_has_served_no_other() {
    for outcome in [CallOutcome::Abandoned, CallOutcome::TimedOut(300 * MS), CallOutcome::TimedOut(S)] {
        for (has_served, reason) in [(true, None), (false, Some(AvoidReason::NoAnswer))] {
            let mut rig = Rig::connected(2);
            let polls = [1; 5].map(|host| rig.begin(host));
            rig.call(if has_served { 1 } else { 2 }, CallOutcome::Succeeded);
            let _later = rig.begin(1);
            rig.pass(S);
            polls.into_iter().for_each(|end| end(&mut rig, outcome));
            assert_eq!(rig.first().avoided_because, reason, "{outcome:?}");
        }
    }
}

#[test]
fn calls_that_are_cancelled_at_once_do_not_count() {
    let mut rig = Rig::connected(2);
    (0..100).for_each(|_| rig.call(1, CallOutcome::Abandoned));
    assert_eq!(rig.in_use(), [1, 2]);
}

#[test]
fn hosts_that_have_all_failed_share_the_load_and_return_together_unless_marked() {
    let mut rig = Rig::connected(3);
    (1..=2).for_each(|host| rig.call(host, CallOutcome::TimedOut(S)));
    rig.table.handle_marked(rig.now, &member(3).node);
    assert_eq!(rig.in_use(), [1, 2, 3]);
    rig.call(1, CallOutcome::Succeeded);
    assert_eq!(rig.in_use(), [1, 2]);
}

#[test]
fn a_handshake_restores_a_new_process_but_not_a_stuck_one() {
    for (life, in_use) in [(1, &[2][..]), (2, &[1, 2])] {
        let mut rig = Rig::connected(2);
        rig.call(1, CallOutcome::TimedOut(S));
        rig.connect(1, life);
        assert_eq!(rig.in_use(), in_use);
    }
}

#[test]
fn a_host_without_its_link_is_dialled_while_calls_go_elsewhere_and_is_back_after_a_long_outage() {
    let mut rig = Rig::connected(2);
    rig.table.handle_link_end(rig.now, HostId(1));
    for _ in 0..50 {
        assert_eq!(rig.in_use(), [2]);
        rig.fail_dial(1);
        assert_eq!(rig.in_use(), [2]);
        assert_eq!(rig.table.take_outputs().iter().filter(|output| matches!(output, Output::Dial(_))).count(), 1);
        // This is the longest back-off between two dials.
        rig.pass(3 * S);
    }
    rig.connect(1, 1);
    assert_eq!(rig.in_use(), [1, 2]);
}

#[test]
fn retries_go_to_untried_hosts_without_errors_and_at_last_to_avoided_ones() {
    let mut rig = Rig::connected(4);
    rig.call(2, CallOutcome::Failed);
    rig.call(4, CallOutcome::LinkLost);
    assert_eq!(rig.in_use_after(&[1].map(HostId)), [3]);
    assert_eq!(rig.in_use_after(&[1, 3].map(HostId)), [2]);
    assert_eq!(rig.in_use_after(&[1, 3, 2].map(HostId)), [4]);
}

#[test]
fn an_unreachable_host_gives_its_place_in_the_subset_to_another_and_gets_it_back() {
    let mut rig = Rig::connected(80);
    rig.table.rules.connections_max = 50;
    rig.table.choose_subset();
    let before = rig.in_use();
    rig.fail_dial(before[0]);
    let after = rig.in_use();
    assert_eq!((before.len(), after.len()), (50, 50));
    assert_eq!(Vec::from_iter(before.iter().filter(|host| !after.contains(host))), [&before[0]]);
    rig.pass(30 * S);
    // Each look-up lets one displaced host back into the subset. It is then dialled while calls go elsewhere.
    rig.table.handle_looked_up(rig.now, found(1..=80));
    assert_eq!(rig.in_use(), before[1..]);
    assert!(rig.table.host(HostId(before[0].into())).unwrap().is_dialling());
}

#[test]
fn members_come_before_departed_ones_and_a_process_that_was_never_listed_gets_no_call() {
    let mut rig = Rig::connected(3);
    rig.table.handle_members(rig.now, &[member(1), member(2)]);
    assert_eq!(rig.in_use(), [1, 2]);
    rig.table.handle_members(rig.now, &[member(1)]);
    assert!(rig.table.should_leave(rig.now, HostId(2)) && !rig.table.should_leave(rig.now, HostId(3)));
    for host in [1, 2] {
        assert_eq!(rig.in_use(), [host]);
        rig.call(host.into(), CallOutcome::LinkLost);
    }
    assert_eq!(rig.in_use(), [1]);
    assert!(!rig.table.should_leave(rig.now, HostId(2)), "no host is better");
}

#[test]
fn a_rejected_member_is_no_last_resort_even_after_it_has_gone() {
    let mut rig = Rig::connected(2);
    rig.table.handle_members(rig.now, &[member(1), member(2)]);
    rig.call(1, CallOutcome::LinkLost);
    for list in [&[member(1), member(2).rejected()][..], &[member(1)]] {
        rig.table.handle_members(rig.now, list);
        assert_eq!(rig.in_use(), [1]);
    }
}

#[test]
fn a_call_waits_two_seconds_for_a_list_to_name_the_new_process_at_a_listed_address() {
    let mut rig = Rig::connected(1);
    rig.table.handle_members(rig.now, &[member(1)]);
    rig.connect(1, 2);
    let mut search = rig.table.begin_search(rig.now, None, &[], None);
    // Without a usable host, the call has begun a look-up.
    rig.table.handle_looked_up(rig.now, found([1]));
    assert_eq!(rig.table.choose(rig.now, &mut search), Choice::Wait { host: None, until: Some(rig.now + 2 * S) });
    rig.pass(2 * S);
    assert_eq!(rig.table.choose(rig.now, &mut search), Choice::AllFailed);
    rig.table.handle_members(rig.now, &[MemberHost::new(member(1).node, Life::new(2, 1), member(1).addr)]);
    assert_eq!(rig.in_use(), [1]);
}

#[test]
fn only_the_last_departed_hosts_are_kept() {
    let mut rig = Rig::connected(1);
    (2..100).for_each(|number| rig.table.handle_members(rig.now, &[member(number)]));
    let kept = Vec::from_iter(rig.table.report(rig.now).iter().map(|host| host.addr.port()));
    // Host 1 is configured, 99 is the member, and 83 to 98 are the 16 departed hosts of `DEPARTED_MAX`.
    assert_eq!(kept, Vec::from_iter([1].into_iter().chain(83..100)));
}

#[test]
fn a_name_that_cannot_be_looked_up_keeps_its_address() {
    let mut rig = Rig::connected(3);
    rig.table.handle_looked_up(rig.now, Found { unanswered: vec!["db-2".to_owned()], ..found([9]) });
    rig.table.handle_looked_up(rig.now, Found::default());
    assert_eq!(Vec::from_iter(rig.table.report(rig.now).iter().map(|host| host.addr.port())), [2, 9]);
}
