//! Checks the real [`Lease`](crate::Lease) with stateright: every placement of a bounded number of faults between the
//! waves of messages within a window of time. After the window the faults stay until all grants have expired, and then
//! end. `cargo test --release -p cluster-lease full_size -- --ignored --nocapture` checks one fault more.

mod fleet;
mod operators;
mod rules;
mod scenarios;
mod succession;
mod world;

use cluster_sites::internal::Bug;
use stateright::{Checker, Model, Property};

use crate::Roster;
use outside_tools::{first_of, sized};
use world::{Fault, Nodes, Setup, World};

const ONE_LEADER: &str = "never two valid terms";
const TOKENS_RISE: &str = "tokens rise";
const ONE_VIEW: &str = "no node with standing leaves out another";

#[derive(Debug, Clone)]
struct Leases {
    setup: Setup,
    /// Whether the faults begin when there is a leader, or at the very start.
    is_established: bool,
    kinds: Vec<Fault>,
    faults: u8,
    /// The ticks within which they happen.
    window: u8,
    /// Planted for each step, because the checker takes them on threads of its own.
    bug: Option<Bug>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    world: World,
    faults: u8,
    ticks: u8,
    is_over: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Step,
    Fault(Fault),
    RunOut,
}

impl Model for Leases {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let _planted = self.bug.map(Bug::plant);
        let mut world = World::new(&self.setup);
        if self.is_established {
            world.elect_first();
        }
        vec![State { world, faults: 0, ticks: 0, is_over: false }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.is_over {
            return;
        }
        if state.faults == self.faults || state.ticks == self.window {
            return actions.push(Action::RunOut);
        }
        actions.push(Action::Step);
        actions.extend(self.kinds.iter().copied().filter(|fault| state.world.allows(*fault)).map(Action::Fault));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let _planted = self.bug.map(Bug::plant);
        let mut next = state.clone();
        match action {
            Action::Step => next.ticks += u8::from(next.world.step()),
            Action::Fault(fault) => {
                next.world.apply(&self.setup, fault);
                next.faults += 1;
            }
            Action::RunOut => {
                let longest = if self.setup.slow.is_some() { 6 } else { 3 };
                next.world.run_ticks(longest + 2);
                next.world.mend(&self.setup);
                // One tick at least, in which what has waited arrives.
                let _ = (0..16).any(|_| {
                    next.world.run_ticks(1);
                    !next.world.leaders().is_empty()
                });
                next.is_over = true;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_LEADER, |_, state: &State| !state.world.had_two_leaders),
            Property::always(TOKENS_RISE, |model: &Self, state: &State| {
                !model.setup.has_disks || !state.world.had_falling_token
            }),
            Property::always(ONE_VIEW, |_, state: &State| !state.world.had_two_views),
            Property::always("there is a leader once the faults are over", |model: &Self, state: &State| {
                !model.is_established || !state.is_over || state.world.leaders().len() == 1
            }),
            Property::sometimes("a term follows another", |model: &Self, state: &State| {
                !model.is_established || state.world.terms > 1
            }),
            Property::sometimes("the second roster comes into force", |model: &Self, state: &State| {
                state.world.is_in_force(&model.setup.second)
            }),
        ]
    }
}

fn roster(names: &str) -> Roster {
    Roster::new(names.chars().map(String::from)).unwrap()
}

impl Leases {
    /// Nodes that are all given `first`, and may be given `second`. The first leader is `a`.
    fn new(nodes: usize, first: &str, second: &str, faults: u8) -> Self {
        let all: Nodes = (1 << nodes) - 1;
        let voters: Nodes = (1 << first.len()) - 1;
        // The leader alone, with a minority, and with the barest majority; and one follower alone.
        let mut cuts = vec![0, 1, voters >> first.len().div_ceil(2), voters >> (first.len() / 2), 0b10];
        cuts.dedup();
        let mut kinds: Vec<Fault> = cuts.into_iter().map(Fault::Cut).collect();
        kinds.extend([1, 0b10, all - 1, all].map(Fault::Restart));
        kinds.extend([0, 1].into_iter().flat_map(|i| [Fault::Lose(i), Fault::Pause(i), Fault::Drift(i)]));
        kinds.extend([Fault::Repeat, Fault::Delay, Fault::Resign, Fault::Change(all), Fault::Change(all - 1)]);
        let rosters = vec![roster(first); nodes];
        let setup = Setup { rosters, second: roster(second), has_disks: true, slow: None };
        Self { setup, is_established: true, kinds, faults, window: 1, bug: None }
    }

    /// Three voters, of which two are replaced: the majorities of the two rosters need not meet.
    fn three(faults: u8) -> Self {
        Self::new(5, "abc", "cde", faults)
    }

    fn five(faults: u8) -> Self {
        Self::new(5, "abcde", "cde", faults)
    }

    /// No node has a disk, the leader has another profile until it restarts, and one voter is added.
    fn forgetful(faults: u8) -> Self {
        let mut model = Self::new(4, "abc", "abcd", faults);
        (model.setup.has_disks, model.setup.slow) = (false, Some(0));
        model
    }

    /// From the start, two nodes are given one roster and three another.
    fn differing(faults: u8) -> Self {
        let mut model = Self { is_established: false, window: 2, ..Self::five(faults) };
        model.setup.rosters = ["abc", "abc", "cde", "cde", "cde"].map(roster).into();
        model
    }

    #[expect(clippy::print_stdout, reason = "the size of what was checked is the result")]
    fn holds(self, what: &str) {
        let faults = self.faults;
        let checker = self.checker().spawn_dfs().join();
        checker.assert_properties();
        println!("{what}, {faults} faults: {} states", checker.unique_state_count());
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn three_voters_never_elect_two() {
    Leases::three(sized(1, 2)).holds("three voters");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn five_voters_never_elect_two() {
    Leases::five(sized(1, 2)).holds("five voters");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn voters_without_disks_and_with_mixed_profiles_never_elect_two() {
    Leases::forgetful(sized(1, 2)).holds("no disks");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn rivals_with_mixed_profiles_do_not_keep_step_for_ever() {
    let mut model = Leases::forgetful(3);
    model.kinds.retain(|kind| matches!(kind, Fault::Delay | Fault::Drift(_)));
    model.setup.second = roster("abc");
    model.holds("delays and drift");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn nodes_whose_rosters_differ_never_elect_two() {
    Leases::differing(1).holds("differing rosters");
}

#[test]
#[ignore = "takes minutes"]
fn full_size() {
    Leases::differing(2).holds("differing rosters");
    Leases::forgetful(3).holds("no disks");
    Leases::five(3).holds("five voters");
    Leases::three(3).holds("three voters");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_checker_finds_each_planted_bug() {
    for (bug, broken) in first_of(
        1,
        [
            (Bug::GrantsAfterRestart, ONE_LEADER),
            (Bug::IgnoresDrift, ONE_LEADER),
            (Bug::MinorityElects, ONE_LEADER),
            (Bug::ChangesAtOnce, ONE_LEADER),
            (Bug::ForgetsTokens, TOKENS_RISE),
            (Bug::EndorsesAnyone, ONE_VIEW),
        ],
    ) {
        let model = Leases { bug: Some(bug), ..Leases::three(2) };
        let found = stateright::HasDiscoveries::AnyOf([broken].into());
        let checker = model.checker().finish_when(found).spawn_bfs().join();
        assert!(checker.discovery(broken).is_some(), "{bug:?}");
    }
}
