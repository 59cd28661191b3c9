//! Seven machines that run the core, with everything between them late, lost or out of order.
//!
//! The seed also draws the number of replicas and how often each fault happens. Every write sets a bit of its own in its
//! key's value, so that no later write hides a loss.

mod judge;
mod operators;
mod requests;
mod stores;

use std::collections::BTreeMap;

use cluster_manager::types::{Rng, Seed};

use crate::protocol::id::DiskId;
use crate::protocol::keeper::Keeper;
use crate::protocol::layout::Layout;
use crate::protocol::notice::Notices;
use crate::protocol::record::Record;
use judge::Judge;

const MACHINES: usize = 7;
const KEYS: usize = 4;

/// All times are in milliseconds.
const S: u64 = 1_000;
const FAULTS_END: u64 = 900 * S;
const RUN_END: u64 = 4_000 * S;

type Action = Box<dyn FnOnce(&mut World)>;
pub(super) type Counts = BTreeMap<&'static str, u64>;

pub(super) struct World {
    draws: Rng,
    odds: Odds,
    now: u64,
    events: BTreeMap<(u64, u64), Action>,
    /// Numbers events, lives and disks.
    serial: u64,
    replicas: u8,
    hashes: [u64; KEYS],
    machines: Vec<Machine>,
    judge: Judge,
    counts: Counts,
}

struct Machine {
    file: Record,
    data: [u128; KEYS],
    cut_until: u64,
    process: Option<Process>,
}

struct Process {
    life: u64,
    keeper: Keeper,
    known: Option<Layout>,
    notices: Notices,
    is_saving: bool,
    /// The version for which a scan runs.
    scan: Option<u64>,
    round: u64,
}

struct Odds {
    loss: f64,
    slowness: f64,
    crash: f64,
    cut: f64,
    wipe: f64,
    abandon: f64,
    /// Of an untimely fault right after a delicate step.
    ambush: f64,
    gossip: f64,
    outage_max: u64,
    deletion_max: u64,
    save_max: u64,
    /// How long a caller may pause between two owners.
    pause_max: u64,
    /// How many versions a caller may be behind.
    lag_max: u64,
    zones: u64,
    /// Whether every key keeps a quorum of its disks. Otherwise changes need not finish.
    is_bounded: bool,
}

fn pick<T: Copy>(draws: &mut Rng, choices: &[T]) -> T {
    choices[draws.below(choices.len() as u64) as usize]
}

impl World {
    pub(super) fn run(seed: u64) -> Result<Counts, String> {
        let mut world = Self::new(seed);
        for machine in 0..MACHINES {
            world.start(machine);
            world.every(6 * S, move |world| world.tick(machine));
        }
        world.every(15 * S, Self::operate);
        world.every(15 * S, Self::operate);
        world.every(3 * S, Self::call);
        world.every(5 * S, Self::harm);
        while world.is_faulty() || (world.odds.is_bounded && !world.judge.has_recovered()) {
            let ((at, _), action) = world.events.pop_first().expect("the periodic events never end");
            world.now = at;
            action(&mut world);
            world.judge.verdict()?;
            if world.now > RUN_END {
                return Err(format!("no change finishes after the faults have stopped: {:?}", world.judge.newest()));
            }
        }
        Ok(world.counts)
    }

    fn new(seed: u64) -> Self {
        let mut draws = Seed::new(seed).derive("world", 0).stream();
        let odds = Odds {
            loss: pick(&mut draws, &[0.0, 0.05, 0.2]),
            slowness: pick(&mut draws, &[0.02, 0.1, 0.25]),
            crash: pick(&mut draws, &[0.0, 0.1, 0.5]),
            cut: pick(&mut draws, &[0.0, 0.05, 0.15]),
            wipe: pick(&mut draws, &[0.0, 0.03, 0.2]),
            abandon: pick(&mut draws, &[0.0, 0.1, 0.6]),
            ambush: pick(&mut draws, &[0.0, 0.05, 0.3]),
            gossip: pick(&mut draws, &[0.1, 0.3, 1.0]),
            outage_max: pick(&mut draws, &[S, S, 20 * S, 300 * S]),
            deletion_max: pick(&mut draws, &[S, 40 * S, 200 * S]),
            save_max: pick(&mut draws, &[10, S, 20 * S]),
            pause_max: pick(&mut draws, &[0, 0, 30 * S]),
            lag_max: pick(&mut draws, &[0, 2, 4]),
            zones: pick(&mut draws, &[0, 2, 3, 4]),
            is_bounded: draws.fraction() < 0.85,
        };
        let machine = |number: usize| Machine {
            file: Record::new(super::name(number), DiskId::new(number as u64)),
            data: [0; KEYS],
            cut_until: 0,
            process: None,
        };
        Self {
            replicas: pick(&mut draws, &[1, 2, 3, 3, 3, 4, 5]),
            hashes: std::array::from_fn(|_| draws.next_u64()),
            draws,
            odds,
            now: 0,
            events: BTreeMap::new(),
            serial: MACHINES as u64,
            machines: (0..MACHINES).map(machine).collect(),
            judge: Judge::default(),
            counts: Counts::new(),
        }
    }

    const fn is_faulty(&self) -> bool {
        self.now < FAULTS_END
    }

    fn chance(&mut self, odds: f64) -> bool {
        self.draws.fraction() < odds
    }

    /// Never happens once the faults have stopped.
    fn mishap(&mut self, odds: f64) -> bool {
        self.is_faulty() && self.chance(odds)
    }

    fn any_machine(&mut self) -> usize {
        self.draws.below(MACHINES as u64) as usize
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn after(&mut self, delay: u64, action: impl FnOnce(&mut Self) + 'static) {
        let turn = (self.now + delay, self.next_serial());
        self.events.insert(turn, Box::new(action));
    }

    fn every(&mut self, period: u64, action: impl Fn(&mut Self) + 'static) {
        let delay = self.draws.below(2 * period);
        self.after(delay, move |world| {
            action(world);
            world.every(period, action);
        });
    }

    fn delay(&mut self) -> u64 {
        let longest = if self.mishap(self.odds.slowness) { 60 * S } else { S };
        self.draws.below(longest)
    }

    /// A message to or from this machine.
    fn send(&mut self, machine: usize, action: impl FnOnce(&mut Self) + 'static) {
        let is_cut = self.is_faulty() && self.now < self.machines[machine].cut_until;
        if !is_cut && !self.mishap(self.odds.loss) {
            let delay = self.delay();
            self.after(delay, action);
        }
    }

    fn life(&self, machine: usize) -> Option<u64> {
        self.machines[machine].process.as_ref().map(|process| process.life)
    }

    fn process(&mut self, machine: usize) -> &mut Process {
        self.machines[machine].process.as_mut().expect("the machine is up")
    }

    /// The action, unless the machine's present process has ended by then.
    fn within<F: FnOnce(&mut Self)>(&self, machine: usize, action: F) -> impl FnOnce(&mut Self) + use<F> {
        let life = self.life(machine);
        move |world| {
            if life.is_some() && world.life(machine) == life {
                action(world);
            }
        }
    }

    fn start(&mut self, machine: usize) {
        let file = self.machines[machine].file.clone();
        self.machines[machine].process = Some(Process {
            life: self.next_serial(),
            known: file.layout.clone(),
            keeper: Keeper::new(file),
            notices: Notices::default(),
            is_saving: false,
            scan: None,
            round: 0,
        });
    }

    fn harm(&mut self) {
        let machine = self.any_machine();
        if self.mishap(self.odds.cut) {
            self.machines[machine].cut_until = self.now + self.draws.below(100 * S);
        }
        if self.mishap(self.odds.crash) {
            self.crash(machine);
        }
        if self.mishap(self.odds.wipe) {
            self.wipe(machine);
        }
    }

    fn ambush(&mut self, fault: fn(&mut Self, usize), machine: usize) {
        if self.mishap(self.odds.ambush) {
            self.after(0, move |world| fault(world, machine));
        }
    }

    fn crash(&mut self, machine: usize) {
        if self.machines[machine].process.take().is_some() {
            self.count("crashes");
            let outage = self.draws.below(self.odds.outage_max);
            self.after(outage, move |world| world.start(machine));
        }
    }

    fn wipe(&mut self, machine: usize) {
        if self.judge.newest().is_none() || (self.odds.is_bounded && !self.may_lose(machine)) {
            return;
        }
        self.count("lost disks");
        self.crash(machine);
        self.machines[machine].file = Record::new(super::name(machine), DiskId::new(self.next_serial()));
        self.machines[machine].data = [0; KEYS];
    }

    fn exists(&self, disk: DiskId) -> bool {
        self.machines.iter().any(|machine| machine.file.disk == disk)
    }
}

fn machine_of(name: &cluster_manager::NodeId) -> usize {
    name.as_str()[1..].parse().unwrap()
}
