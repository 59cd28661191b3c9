//! Operators as a fault. stateright plays every sequence of three acts, and seeded walks play long ones with any
//! timing. [`Site::damage`] keeps to the assumptions of `docs/dev/leases.md`; nothing else is excused.

use std::time::Duration;

use cluster_sites::internal::Bug;
use cluster_types::Seed;
use outside_tools::{first_of, sized};
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::fleet::{Fleet, MS, NODES, P, nodes, record_without_identity};
use super::world::{index_of, name_of};
use super::{ONE_LEADER, TOKENS_RISE, roster};
use crate::{Era, Part, Record, Recovery, Roster};

const A_LEADER: &str = "an intact majority has a leader for each name";
const NAMES: [&str; 2] = ["x", "y"];
const ROSTERS: [&str; 6] = ["abc", "abd", "abcd", "abcde", "cde", "ade"];
const SIDES: [&str; 10] = ["", "", "a", "b", "c", "f", "ac", "bd", "ab", "acf"];

/// The identity of the other cluster's history is above any other.
const FOREIGN_NUMBER: u64 = (1 << 52) - (1 << 20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum File {
    Lost,
    Backup(usize),
    Foreign,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Act {
    Isolate(&'static str),
    CutOneWay(usize, usize),
    Kill(usize),
    Restart(usize),
    /// With its file, and the roster that it had at first.
    RestartWithOldFlags(usize),
    Damage(usize, File),
    /// These nodes are given a roster.
    Give(&'static str, &'static str),
    /// c is cut off, and d takes its seat.
    Replace,
    Pause(usize),
    FillDisk(usize),
    PassOn,
}

/// Voters a, b and c, and members that hold names without voting.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Site {
    fleet: Fleet,
    /// The node whose file is behind, and the record that it has lost.
    damaged: Option<(usize, Record)>,
    /// Whether a node has lost its file while its clock was behind the tokens.
    may_tokens_fall: bool,
}

fn progress(record: &Record) -> Option<(u64, bool)> {
    record.era.as_ref().filter(|era| era.number < FOREIGN_NUMBER).map(|era| (era.number, record.pledge.is_some()))
}

impl Site {
    fn new(prepare: impl FnOnce(&mut Fleet)) -> Self {
        let mut fleet = Fleet::formed("abc", prepare);
        nodes("def").for_each(|i| fleet.start(i));
        (0..NODES).for_each(|i| NAMES.iter().for_each(|name| fleet.campaign(i, name)));
        for (i, layout) in nodes("ef").zip(1..) {
            fleet.campaign(i, &Part { group: "g", layout, index: 0 }.name());
        }
        fleet.run(P / 4);
        Self { fleet, damaged: None, may_tokens_fall: false }
    }

    fn latest(&self) -> &Record {
        let records = self.fleet.machines.iter().flat_map(|machine| &machine.backups);
        records.max_by_key(|record| progress(record)).expect("the cluster has formed")
    }

    /// One node at a time is behind, and it keeps the latest roster until it has caught up.
    fn damage(&mut self, i: usize, file: File) {
        let latest = self.latest().clone();
        let highest = self.fleet.machines.iter().map(|machine| machine.disk.ceiling).max().unwrap_or(0);
        self.may_tokens_fall |= self.fleet.wall_clock(i) < Duration::from_micros(highest);
        let machine = &mut self.fleet.machines[i];
        let foreign = Era { number: FOREIGN_NUMBER, roster: Roster::new([name_of(i)]).unwrap(), longest: P };
        let record = match file {
            File::Backup(n) if !machine.backups.is_empty() => machine.backups[n % machine.backups.len()].clone(),
            File::Lost | File::Backup(_) => Record::default(),
            File::Foreign => Record { era: Some(foreign), ..Record::default() },
        };
        let lost = std::mem::replace(&mut machine.disk, record);
        machine.flags = lost.pledge.clone().filter(|_| lost.era == latest.era).or(latest.era.map(|era| era.roster));
        self.damaged = Some((i, lost));
        self.fleet.start(i);
    }

    fn apply(&mut self, act: Act) {
        let fleet = &mut self.fleet;
        self.damaged.take_if(|(i, lost)| progress(&fleet.machines[*i].disk) >= progress(lost).max(Some((0, false))));
        let damaged = self.damaged.as_ref().map(|(i, _)| *i);
        match act {
            Act::Isolate(side) => fleet.isolate(side),
            Act::CutOneWay(from, to) => drop(fleet.cuts.insert((from, to))),
            Act::Kill(i) => fleet.kill(i),
            Act::RestartWithOldFlags(i) if damaged != Some(i) => fleet.start_with(i, "abc"),
            Act::Damage(i, file) if damaged.is_none() => self.damage(i, file),
            Act::Restart(i) | Act::RestartWithOldFlags(i) | Act::Damage(i, _) => fleet.start(i),
            Act::Give(to, voters) => {
                nodes(to).filter(|i| damaged != Some(*i)).for_each(|i| fleet.give(i, &roster(voters)));
            }
            Act::Replace => [Act::Isolate("c"), Act::Give("abd", "abd")].into_iter().for_each(|act| self.apply(act)),
            Act::Pause(i) => fleet.machines[i].is_paused ^= true,
            Act::FillDisk(i) => fleet.machines[i].is_disk_full ^= true,
            Act::PassOn => NAMES.iter().for_each(|name| fleet.pass_on(name)),
        }
    }

    fn has_leaders(&self) -> bool {
        NAMES.iter().all(|name| self.fleet.holder(name).is_some())
    }

    /// Whether most voters run with the latest era in their files and flags, and reach each other.
    fn has_intact_majority(&self) -> bool {
        let Record { era: Some(era), pledge: None, .. } = self.latest() else { return false };
        let is_intact = |i: &usize| {
            let machine = &self.fleet.machines[*i];
            let works = machine.lease.is_some() && !machine.is_paused && !machine.is_disk_full;
            works && machine.disk.era.as_ref() == Some(era) && machine.flags.as_ref() == Some(&era.roster)
        };
        let intact = Vec::from_iter(era.roster.voters().iter().map(index_of).filter(is_intact));
        let talk = |a: usize, b: usize| !self.fleet.cuts.contains(&(a, b)) && !self.fleet.cuts.contains(&(b, a));
        intact.iter().any(|a| intact.iter().filter(|b| talk(*a, **b)).count() >= era.roster.majority())
    }

    /// Ends all faults and gives all nodes one roster. Pledges that differ need a recovery.
    fn mend(&mut self) {
        self.fleet.cuts.clear();
        for i in 0..NODES {
            self.fleet.machines[i].is_disk_full = false;
            self.fleet.start(i);
        }
        self.fleet.run(3 * P);
        let in_force = |site: &Self| site.latest().era.clone().expect("the cluster has formed").roster;
        // The first time may complete a change that was pledged before.
        for _ in 0..2 {
            let voters = in_force(self);
            (0..NODES).for_each(|i| self.fleet.give(i, &voters));
            self.fleet.run(3 * P / 2);
        }
        let voters = in_force(self);
        let pledges = Vec::from_iter(self.fleet.machines.iter().filter_map(|machine| machine.disk.pledge.as_ref()));
        if pledges.iter().any(|pledge| *pledge != pledges[0]) {
            self.fleet.recover(index_of(&voters.voters()[0]), Recovery::new(voters, [])).unwrap();
            self.fleet.run(P);
        }
    }
}

/// Its bug is planted for each step, because the checker takes them on threads of its own.
#[derive(Debug, Clone, Copy)]
struct Operators(Option<Bug>);

impl Model for Operators {
    type State = (Site, u8);
    type Action = Act;

    fn init_states(&self) -> Vec<Self::State> {
        let _planted = self.0.map(Bug::plant);
        vec![(Site::new(|_| {}), 0)]
    }

    fn actions(&self, (_, acts): &Self::State, actions: &mut Vec<Act>) {
        if *acts < 3 {
            actions.extend([Act::Replace, Act::Isolate("ac"), Act::Give("abcde", "cde"), Act::RestartWithOldFlags(0)]);
            actions.extend([File::Lost, File::Backup(1), File::Foreign].map(|file| Act::Damage(0, file)));
        }
    }

    fn next_state(&self, (site, acts): &Self::State, act: Act) -> Option<Self::State> {
        let _planted = self.0.map(Bug::plant);
        let mut site = site.clone();
        site.apply(act);
        site.fleet.run(2 * P);
        Some((site, acts + 1))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        type State = (Site, u8);
        vec![
            Property::always(ONE_LEADER, |_, (site, _): &State| !site.fleet.had_two_leaders),
            Property::always(TOKENS_RISE, |_, (site, _): &State| !site.fleet.had_falling_token),
            Property::always(A_LEADER, |_, (site, _): &State| site.has_leaders() || !site.has_intact_majority()),
            Property::always(ONE_HISTORY, |_, (site, _): &State| progress(&site.fleet.machines[1].disk).is_some()),
            Property::sometimes("a member leads that does not vote", |_, (site, _): &State| {
                NAMES.iter().any(|name| site.fleet.terms[*name].iter().any(|(i, _)| *i == 5))
            }),
        ]
    }
}

const ONE_HISTORY: &str = "a voter that was not touched keeps its history";

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn no_three_acts_of_an_operator_make_a_second_leader_or_stop_the_first() {
    Operators(None).checker().spawn_dfs().join().assert_properties();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_checker_finds_what_lost_and_foreign_files_and_layouts_would_do() {
    for (bug, broken) in first_of(
        1,
        [(Bug::TrustsLostRecord, ONE_LEADER), (Bug::AdoptsAnyHistory, ONE_HISTORY), (Bug::IgnoresLayouts, ONE_LEADER)],
    ) {
        let found = HasDiscoveries::AnyOf([broken].into());
        let checker = Operators(Some(bug)).checker().finish_when(found).spawn_bfs().join();
        assert!(checker.discovery(broken).is_some(), "{bug:?}");
    }
}

fn walk(seed: u64) -> Result<(), String> {
    let mut draws = Seed::new(seed).stream();
    let mut draw = |bound: usize| usize::try_from(draws.below(bound as u64)).unwrap();
    let has_identity = draw(4) != 0;
    let mut site = Site::new(|fleet| {
        fleet.latency = MS * [2, 40, 150][draw(3)];
        fleet.machines[draw(NODES)].clock_ahead = Duration::from_secs([0, 0, 120][draw(3)]);
        fleet.machines[draw(3)].disk = if has_identity { Record::default() } else { record_without_identity("abc") };
    });
    site.fleet.loss_percent = [0, 0, 10][draw(3)];
    let mut acts = Vec::new();
    for _ in 0..16 {
        let i = draw(NODES - 1);
        let act = match draw(16) {
            0..3 => Act::Isolate(SIDES[draw(SIDES.len())]),
            3 => Act::CutOneWay(draw(NODES), draw(NODES)),
            4 => Act::Kill(i),
            5 | 6 => Act::Restart(i),
            7 => Act::RestartWithOldFlags(i),
            8 | 9 => Act::Damage(i, [File::Lost, File::Backup(draw(64)), File::Foreign][draw(3)]),
            10..13 => Act::Give(["abcde", "abcde", "abd", "ad", "bce"][draw(5)], ROSTERS[draw(ROSTERS.len())]),
            13 => [Act::Pause(draw(NODES)), Act::FillDisk(i)][draw(2)],
            _ => Act::PassOn,
        };
        let wait = [3 * MS, site.fleet.latency * 2, P / 4, P - 20 * MS, P + 20 * MS, 2 * P][draw(6)];
        acts.push((act, wait));
        site.apply(act);
        site.fleet.run(wait);
        if site.fleet.had_two_leaders {
            return Err(format!("seed {seed}: {ONE_LEADER}: {acts:?}"));
        }
    }
    site.fleet.loss_percent = 0;
    site.fleet.run(3 * P);
    let was_led = site.has_leaders() || !site.has_intact_majority();
    site.mend();
    let checks = [
        (ONE_LEADER, !site.fleet.had_two_leaders),
        (TOKENS_RISE, !site.fleet.had_falling_token || site.may_tokens_fall),
        (A_LEADER, was_led),
        ("there are leaders once all is mended", site.has_leaders()),
    ];
    checks.iter().find(|(_, holds)| !holds).map_or(Ok(()), |(check, _)| Err(format!("seed {seed}: {check}: {acts:?}")))
}

fn walks(seeds: impl Iterator<Item = u64>) {
    let failures = Vec::from_iter(seeds.filter_map(|seed| walk(seed).err()).take(8));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn long_walks_of_operators_and_faults_keep_every_promise() {
    walks(0..sized(5, 100));
}

#[test]
fn walks_that_once_ended_without_a_leader() {
    walks([871, 877].into_iter());
}

#[test]
#[ignore = "takes minutes"]
fn full_size() {
    walks(100..3_000);
}
