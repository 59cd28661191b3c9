//! The acts of a history, done both to the machines and to the model. One that is not possible returns `None`.

use std::path::PathBuf;
use std::time::Duration;

use cluster_testkit::internal::lan::{Lan, run};
use fastrand::Rng;
use rustix::process::Signal;

use super::model::{Model, Names, listed};
use super::note;
use crate::agent::{TIMEOUT, current, text, within};
use crate::voters::fleet::{Fleet, MACHINES, place};

type Act = fn(&mut World, char) -> Option<()>;

/// A change of roster is seldom possible, so it is tried more often.
const ACTS: [Act; 14] = [
    World::stop,
    World::restart,
    World::pause,
    World::partition,
    World::cut_one_way,
    World::change_roster,
    World::change_roster,
    World::replace_unreachable,
    World::mend,
    World::lose_file,
    World::restore_file,
    World::use_old_flags,
    World::fill_disk,
    World::recover,
];

/// How health says that no lock can be had: with a known roster in force, and without one.
const NO_MAJORITY: [&str; 2] = ["no majority of the roster", "so no node leads"];

/// The machine f never votes.
const CANDIDATES: &str = "abcde";

pub(super) struct World {
    fleet: Fleet,
    model: Model,
    rng: Rng,
    released: Option<PathBuf>,
    backups: Vec<(char, Option<Vec<u8>>)>,
    former_rosters: Vec<Names>,
}

impl World {
    pub(super) fn new(rng: Rng, released: Option<PathBuf>) -> Self {
        let model = Model { roster: "abc".chars().collect(), ..Model::default() };
        let mut world =
            Self { fleet: Fleet::new(), model, rng, released, backups: Vec::new(), former_rosters: Vec::new() };
        world.repair();
        world
    }

    pub(super) fn act(&mut self) {
        self.backups.extend(CANDIDATES.chars().map(|name| (name, self.fleet.state(name))));
        loop {
            // A voter is hit three times as often as another member.
            let voters = String::from_iter(&self.model.roster);
            let name = self.pick(MACHINES.chars().chain(voters.repeat(2).chars())).expect("a machine");
            if self.pick(ACTS).and_then(|act| act(self, name)).is_some() {
                return;
            }
        }
    }

    /// Checks liveness and health, and returns how long a lock took.
    pub(super) fn check(&mut self) -> Duration {
        let model = &self.model;
        let served = Names::from_iter(model.quorums().flatten());
        let took = self.rng.choice(&served).map_or(Duration::ZERO, |name| {
            note(&format!("  a lock is due on {name}"));
            within(TIMEOUT, || match self.fleet.run(*name, &format!("lock probe-{name} --timeout 10s -- true")) {
                done if done.status.success() => Ok(()),
                done => Err(format!("{name}: {}{model:?}", text(&done.stderr))),
            })
        });
        for name in model.roster.intersection(&model.running) {
            let misses_majority = |said: &str| NO_MAJORITY.iter().any(|words| said.contains(words));
            if served.contains(name) {
                self.fleet.until_said(&name.to_string(), "health", |said| !said.is_empty() && !misses_majority(said));
            } else if model.is_in_minority(*name) {
                self.fleet.until_said(&name.to_string(), "health", misses_majority);
            }
        }
        took
    }

    /// Ends all faults, and corrects all flags. Then health must have no complaint.
    pub(super) fn repair(&mut self) {
        note("repair");
        self.mend('a');
        for name in MACHINES.chars() {
            self.make_room(name);
            let flags = Some(self.model.roster.clone()).filter(|roster| roster.contains(&name));
            if self.model.flags.get(&name) != flags.as_ref() || !self.fleet.agents.contains_key(&name) {
                self.set_flags(name, flags);
                self.restart(name);
            }
        }
        self.fleet.until_no_problem(&String::from_iter(&self.model.roster));
        self.model.forgetful.clear();
        self.fleet.agents.values_mut().for_each(|agent| drop(agent.take_said()));
    }

    fn mend(&mut self, _name: char) -> Option<()> {
        (!self.model.cuts.is_empty() || self.model.running.len() < self.fleet.agents.len()).then_some(())?;
        note("cuts and pauses end");
        self.fleet.lan.mend();
        self.model.cuts.clear();
        self.fleet.agents.values().for_each(|agent| agent.signal(Signal::CONT));
        self.model.running = self.fleet.agents.keys().copied().collect();
        Some(())
    }

    fn stop(&mut self, name: char) -> Option<()> {
        self.fleet.agents.get(&name)?;
        let signal = self.pick([Signal::KILL, Signal::KILL, Signal::TERM])?;
        note(&format!("{name} gets {signal:?}"));
        self.fleet.stop(name, signal);
        self.model.running.remove(&name);
        Some(())
    }

    fn restart(&mut self, name: char) -> Option<()> {
        self.stop(name);
        let released = self.released.clone().filter(|_| self.rng.bool());
        note(&format!("{name} starts{}", if released.is_some() { " as the released version" } else { "" }));
        self.fleet.site.program = released.unwrap_or_else(current);
        self.fleet.start(name);
        self.model.running.insert(name);
        Some(())
    }

    fn pause(&mut self, name: char) -> Option<()> {
        self.model.running.take(&name)?;
        note(&format!("{name} is paused"));
        self.fleet.agents[&name].signal(Signal::STOP);
        Some(())
    }

    fn partition(&mut self, name: char) -> Option<()> {
        let side = MACHINES.chars().filter(|other| *other == name || self.rng.u8(..4) == 0).collect();
        self.cut_off(&side);
        Some(())
    }

    /// Replaces the cuts so far. A path that stays cut is not open in between.
    fn cut_off(&mut self, side: &Names) {
        note(&format!("only {} are cut off from the rest", listed(side)));
        let former = std::mem::take(&mut self.model.cuts);
        for other in MACHINES.chars().filter(|other| !side.contains(other)) {
            for one in side {
                self.cut(*one, other);
                self.cut(other, *one);
            }
        }
        for (from, to) in former.difference(&self.model.cuts) {
            run(&format!("ip -n n{} neigh delete {} dev eth0", place(*from), Lan::ip(place(*to))));
        }
    }

    fn replace_unreachable(&mut self, name: char) -> Option<()> {
        self.model.roster.get(&name)?;
        self.cut_off(&Names::from([name]));
        self.change_roster(name);
        Some(())
    }

    fn cut_one_way(&mut self, name: char) -> Option<()> {
        let to = self.pick(self.model.roster.clone()).filter(|to| *to != name)?;
        note(&format!("packets from {name} to {to} are dropped"));
        self.cut(name, to);
        Some(())
    }

    /// Any three to five voters follow. Machines that the operator cannot reach keep their flags.
    fn change_roster(&mut self, _name: char) -> Option<()> {
        let reached = self.model.quorums().max_by_key(Names::len).filter(|_| self.model.forgetful.is_empty())?;
        let roster = Names::from_iter(CANDIDATES.chars().filter(|name| reached.contains(name) && self.rng.u8(..4) > 0));
        (roster.len() >= 3 && roster != self.model.roster && !roster.is_disjoint(&self.model.roster)).then_some(())?;
        let told = &reached & &(&roster | &self.model.roster);
        note(&format!("{} are given the roster {}", listed(&told), listed(&roster)));
        self.fleet.change_roster(&String::from_iter(&told), &listed(&roster));
        self.await_roster(&told, roster);
        Some(())
    }

    fn lose_file(&mut self, name: char) -> Option<()> {
        self.replace_file(name, None)
    }

    fn restore_file(&mut self, name: char) -> Option<()> {
        let backups = Vec::from_iter(self.backups.iter().filter(|(of, _)| *of == name));
        let backup = self.rng.choice(backups).filter(|_| self.model.forgetful.is_empty())?.1.clone();
        self.replace_file(name, backup)
    }

    /// By the assumptions, such a voter has the latest roster until the next repair, and only one has an old file.
    fn replace_file(&mut self, name: char, state: Option<Vec<u8>>) -> Option<()> {
        (self.model.roster.contains(&name) && !self.model.has_old_flags(name)).then_some(())?;
        self.model.forgetful.insert(name);
        self.stop(name);
        // The worst company for it are those that have missed a change.
        let outdated = Names::from_iter(MACHINES.chars().filter(|other| self.model.has_old_flags(*other)));
        if !outdated.is_empty() && self.rng.u8(..4) > 0 {
            self.cut_off(&(&outdated | &Names::from([name])));
        }
        let record: serde_json::Value =
            serde_json::from_slice(state.as_deref().unwrap_or_default()).unwrap_or_default();
        note(&format!("the file of {name} becomes {}", record["lease"]));
        self.make_room(name);
        self.fleet.set_state(name, state.as_deref());
        self.restart(name)
    }

    /// Only one voter at a time: a majority with other flags is an order to change the roster.
    fn use_old_flags(&mut self, name: char) -> Option<()> {
        let is_first = !self.model.roster.iter().any(|voter| self.model.has_old_flags(*voter));
        (is_first && !self.model.forgetful.contains(&name)).then_some(())?;
        let flags = self.pick(self.former_rosters.clone()).filter(|roster| roster.contains(&name))?;
        note(&format!("{name} has the old flags {}", listed(&flags)));
        self.set_flags(name, Some(flags));
        self.restart(name)
    }

    fn fill_disk(&mut self, name: char) -> Option<()> {
        self.model.full_disks.insert(name).then_some(())?;
        note(&format!("the disk of {name} is full"));
        self.fleet.set_disk_full(name, true);
        Some(())
    }

    /// Of three voters only this one is left. One of the others may return with its disk and flags.
    fn recover(&mut self, name: char) -> Option<()> {
        let lost = &self.model.roster - &Names::from([name]);
        let roster = &Names::from_iter(CANDIDATES.chars()) - &lost;
        (lost.len() == 2 && self.model.forgetful.is_empty() && self.model.is_intact(&roster)).then_some(())?;
        for name in &lost {
            self.stop(*name);
        }
        let erased = self.pick(lost.clone())?;
        self.fleet.set_state(erased, None);
        self.set_flags(erased, Some(roster.clone()));
        let line = format!("recover {} --stopped {}", listed(&roster), listed(&lost));
        note(&format!("{erased} is erased; on {name}: cluster {line}"));
        self.fleet.change_roster(&String::from_iter(&roster), &listed(&roster));
        // The new voters may not have found each other again after a cut.
        within(TIMEOUT, || match self.fleet.run(name, &line) {
            done if done.status.success() => Ok(()),
            done => Err(text(&done.stderr)),
        });
        self.await_roster(&roster.clone(), roster);
        Some(())
    }

    fn await_roster(&mut self, told: &Names, roster: Names) {
        let is_saved = |name: &char| {
            let state: serde_json::Value =
                serde_json::from_slice(&self.fleet.state(*name).unwrap_or_default()).unwrap_or_default();
            state["lease"]["era"]["roster"] == listed(&roster) && state["lease"]["pledge"].is_null()
        };
        within(TIMEOUT, || {
            roster.iter().all(is_saved).then_some(()).ok_or_else(|| "the roster is not in force".into())
        });
        self.model.flags.extend(told.iter().map(|name| (*name, roster.clone())));
        self.former_rosters.push(std::mem::replace(&mut self.model.roster, roster));
    }

    fn set_flags(&mut self, name: char, flags: Option<Names>) {
        self.fleet.configure(name, &flags.as_ref().map(listed).unwrap_or_default());
        self.model.flags.remove(&name);
        self.model.flags.extend(flags.map(|flags| (name, flags)));
    }

    fn make_room(&mut self, name: char) {
        self.model.full_disks.remove(&name);
        self.fleet.set_disk_full(name, false);
    }

    fn cut(&mut self, from: char, to: char) {
        self.fleet.lan.cut_one_way(place(from), place(to));
        self.model.cuts.insert((from, to));
    }

    fn pick<T>(&mut self, among: impl IntoIterator<Item = T>) -> Option<T> {
        self.rng.choice(Vec::from_iter(among))
    }
}
