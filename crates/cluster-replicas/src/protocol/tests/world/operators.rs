//! Operators who create, change and abandon layouts at any machine, and the rounds that decide their proposals.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_manager::Life;
use cluster_sites::planted;

use super::{MACHINES, World, machine_of, pick};
use crate::protocol::agreement::{Answer, Ballot, Motion, Proposal, Round, Step};
use crate::protocol::change::{Candidate, Candidates, Change, FirstLayout, NewStore};
use crate::protocol::id::LayoutId;
use crate::protocol::layout::{Layout, Phase};
use crate::protocol::tests::name;

/// Empty once the round has ended.
type Running = Rc<RefCell<Option<Round>>>;

type Answered = Box<dyn FnOnce(&mut World, Answer)>;

impl World {
    pub(super) fn operate(&mut self) {
        let machine = self.any_machine();
        self.operate_at(machine);
    }

    fn operate_at(&mut self, machine: usize) {
        let Some(process) = &self.machines[machine].process else { return };
        let base = process.known.clone();
        let as_candidate = |disk| Candidate { disk, zone: None, place: None };
        let candidates = process.notices.0.iter().map(|(name, notice)| (name.clone(), as_candidate(notice.disk)));
        let candidates: Candidates = candidates.collect();
        let value = match &base {
            None if self.judge.newest().is_none() => self.creation(&candidates),
            Some(layout) if layout.phase() == Phase::Stable && self.judge.healed.is_none() => {
                let change = if self.is_faulty() { self.any_change(layout) } else { self.repair(layout) };
                change.resolve(layout, &candidates).ok()
            }
            Some(layout) if layout.phase() == Phase::Copying && !planted!(NeverAbandons) => {
                let is_stuck = layout.last_ring().stores().iter().any(|store| !self.exists(store.disk));
                (is_stuck || self.mishap(self.odds.abandon)).then(|| layout.abandoned())
            }
            _ => None,
        };
        if let Some(value) = value {
            self.propose(machine, Proposal { base, value });
        }
    }

    /// Competing first layouts have at least the first machine in common.
    fn creation(&mut self, candidates: &Candidates) -> Option<Layout> {
        let others = Vec::from_iter((1..MACHINES).filter(|_| self.chance(0.45)));
        let stores = Vec::from_iter([0].into_iter().chain(others).map(|machine| self.new_store(machine)));
        FirstLayout::new(stores, self.replicas).resolve(LayoutId::new(self.next_serial()), candidates).ok()
    }

    fn new_store(&mut self, machine: usize) -> NewStore {
        let store =
            NewStore::new(name(machine)).with_zone(self.any_zone()).with_weight(pick(&mut self.draws, &[1, 1, 4]));
        if self.chance(0.3) { store.with_place(format!("place {}", self.next_serial())) } else { store }
    }

    fn any_zone(&mut self) -> String {
        if self.odds.zones == 0 || self.chance(0.1) {
            String::new()
        } else {
            self.draws.below(self.odds.zones).to_string()
        }
    }

    /// It may be invalid.
    fn any_change(&mut self, layout: &Layout) -> Change {
        let mut change = Change::new();
        for machine in 0..MACHINES {
            let store = name(machine);
            change = match (layout.ring().named(&store), self.draws.below(12)) {
                (None, 0..6) => change.adding(self.new_store(machine)),
                (Some(slot), 0..8) if !self.exists(slot.disk) => change.replacing(store.clone(), store),
                (Some(_), 0..4) => change.removing(store),
                (Some(_), 4) => change.with_weight(store, pick(&mut self.draws, &[1, 2, 8])),
                (Some(_), 5) => change.with_zone(store, self.any_zone()),
                (Some(_), 6) if self.chance(0.3) => change.replacing(store, name(self.any_machine())),
                _ => change,
            };
        }
        change
    }

    /// Replaces the lost disks, and changes a weight so that there is always something to do.
    fn repair(&self, layout: &Layout) -> Change {
        let stores = layout.ring().stores();
        let change = Change::new().with_weight(stores[0].name.clone(), stores[0].weight + 1);
        let lost = stores.iter().filter(|store| !self.exists(store.disk));
        lost.fold(change, |change, store| change.replacing(store.name.clone(), store.name.clone()))
    }

    pub(super) fn propose(&mut self, machine: usize, proposal: Proposal) {
        let process = self.process(machine);
        process.round += 1;
        let life = Life::from_raw(if planted!(BallotLacksLife) { 0 } else { process.life });
        let ballot = Ballot { round: process.round, node: name(machine), life };
        self.send_motions(machine, &Rc::new(RefCell::new(Some(Round::new(proposal, ballot)))));
    }

    fn send_motions(&mut self, proposer: usize, round: &Running) {
        let life = self.life(proposer);
        for (acceptor, motion) in round.borrow().iter().flat_map(Round::motions) {
            let (acceptor, disk, round) = (machine_of(&acceptor), motion.disk, Rc::clone(round));
            let answered = move |world: &mut Self, answer| {
                let step = round.borrow_mut().as_mut().and_then(|round| round.handle_answer(disk, answer));
                if let Some(step) = step.filter(|_| world.life(proposer) == life) {
                    world.take_step(proposer, &round, step);
                }
            };
            self.send(acceptor, move |world| world.consider(acceptor, motion, Box::new(answered)));
        }
    }

    fn consider(&mut self, acceptor: usize, motion: Motion, answered: Answered) {
        let Some(process) = &mut self.machines[acceptor].process else { return };
        if process.is_saving {
            return self.after(500, self.within(acceptor, move |world| world.consider(acceptor, motion, answered)));
        }
        let (record, answer) = process.keeper.consider(motion);
        if record.layout.as_ref().is_some_and(|layout| layout.supersedes(process.known.as_ref())) {
            process.known.clone_from(&record.layout);
        }
        self.save(acceptor, record, move |world| {
            if answer == Answer::Voted {
                world.ambush(Self::crash, acceptor);
            }
            world.send(acceptor, move |world| answered(world, answer));
        });
    }

    fn take_step(&mut self, proposer: usize, round: &Running, step: Step) {
        if step != Step::AskForVotes {
            round.take();
        }
        match step {
            Step::AskForVotes => self.send_motions(proposer, round),
            Step::Outbid(higher) => self.process(proposer).round = higher.max(self.process(proposer).round),
            Step::TakeOver(value) => self.propose(proposer, Proposal { base: None, value }),
            Step::Decided(layout) => {
                self.note_decision(&layout);
                self.learn(proposer, &layout);
                for store in layout.stores().map(|store| machine_of(&store.name)) {
                    if self.chance(self.odds.gossip / 2.0) {
                        let layout = layout.clone();
                        self.send(proposer, move |world| world.learn(store, &layout));
                    }
                }
                self.ambush(Self::retire, proposer);
                self.ambush(Self::operate_at, proposer);
            }
        }
    }

    /// The only node that knows an outcome is lost, and so are the stores that the outcome has removed.
    fn retire(&mut self, proposer: usize) {
        self.crash(proposer);
        for machine in 0..MACHINES {
            let disk = self.machines[machine].file.disk;
            if machine == proposer || self.judge.newest().is_some_and(|layout| !layout.has(disk)) {
                self.wipe(machine);
            }
        }
    }
}
