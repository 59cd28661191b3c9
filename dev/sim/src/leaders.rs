//! Plays a [`Schedule`] in the engine world and checks after every event: never two valid terms, tokens that rise, and
//! never two nodes in good standing of which one leaves the other out. At the end, a majority must have a leader.

mod schedules;

use std::time::Duration;

use cluster_gossip::MajorityStanding;
use cluster_lease::Roster;
use cluster_manager::internal::engine::LeaseSetup;
use cluster_testkit::internal::{EngineWorldInternals, name_of, run_one};
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{Instant, State};

pub use schedules::{Schedule, Step};

const NAME: &str = "job";

/// The time in which a node that starts gets its standing and its vote, and in which a silent one is replaced.
const SETTLE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(9);
/// The time from a leave to the end of the process.
const LEAVING: Duration = Duration::from_millis(100);
/// How long the world is watched after the last step: a pause, a verdict and a return to good standing.
const TAIL: Duration = Duration::from_secs(20);

/// The times between steps: too short for anything to be noticed, and long enough for all that follows.
pub const PACES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(16)];

/// What the majority of the nodes is counted in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Majority {
    /// The first nodes are the roster, and all campaign for one name. They trust the kernel's reports.
    OfRoster,
    /// There is no roster, and each node expects as many members as there are at first.
    OfExpected,
}

/// How the nodes of a schedule are set up.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Trial {
    /// The world.
    pub config: WorldConfig,
    /// What counts as a majority.
    pub majority: Majority,
    /// The time between two steps.
    pub pace: Duration,
}

impl Trial {
    /// A trial on a local network.
    #[must_use]
    pub fn new(majority: Majority, pace: Duration) -> Self {
        Self { config: WorldConfig::default(), majority, pace }
    }

    /// Plays a schedule.
    ///
    /// # Errors
    /// The first promise that was broken.
    pub fn play(&self, schedule: &Schedule) -> Result<(), String> {
        let mut run = Run::start(self, schedule.nodes);
        let mut play = || {
            run.establish()?;
            for (place, step) in schedule.steps.iter().enumerate() {
                run.take(*step)?;
                run.watch(if place + 1 == schedule.steps.len() { TAIL } else { self.pace })?;
            }
            run.has_a_leader_if_it_can()
        };
        play().map_err(|what| format!("{what}: {schedule}, {:?} apart, majority {:?}", self.pace, self.majority))
    }
}

struct Run {
    world: EngineWorld,
    /// The number of voters; 0 without a roster.
    voters: usize,
    /// For each node, the first node on whose side of a cut it is.
    beside: Vec<usize>,
    cut: u8,
    /// When each stopped node goes on.
    resumes: Vec<(Instant, usize)>,
    /// The node and the token of the latest term.
    latest: (usize, u64),
}

impl Run {
    fn start(trial: &Trial, nodes: usize) -> Self {
        let mut world = EngineWorld::new(trial.config.clone(), 1).with_lifelines(true);
        let mut setup = LeaseSetup::default();
        let voters = if trial.majority == Majority::OfRoster { nodes } else { 0 };
        let names: Vec<_> = (0..voters).map(name_of).collect();
        setup.roster = Roster::new(names.iter().map(|name| name.as_str())).ok();
        setup.expect = Some(nodes);
        setup.trust_kernel = true;
        world.set_lease_setup(setup);
        world.start_cluster(nodes);
        (0..nodes).for_each(|node| world.keep_standing(node));
        Self { world, voters, beside: (0..nodes).collect(), cut: 0, resumes: Vec::new(), latest: (0, 0) }
    }

    fn establish(&mut self) -> Result<(), String> {
        self.campaign(0);
        self.world.run_for(SETTLE);
        (1..self.voters).for_each(|node| self.campaign(node));
        if let Some(node) = (0..self.beside.len()).find(|node| !is_good(&self.world, *node)) {
            return Err(format!("{node} is not in good standing before anything happens"));
        }
        self.has_a_leader_if_it_can()
    }

    fn campaign(&mut self, node: usize) {
        if node < self.voters {
            self.world.change_lease(node, |lease| lease.campaign(NAME.into(), false));
        }
    }

    fn boot(&mut self, node: usize, seeds: &[usize]) {
        self.world.start(node, seeds);
        self.world.keep_standing(node);
        self.campaign(node);
    }

    fn sides(&self) -> (Vec<usize>, Vec<usize>) {
        (0..self.beside.len()).partition(|node| self.cut >> self.beside[*node] & 1 == 0)
    }

    fn set_cut(&mut self, cut: u8) {
        self.cut = cut;
        let (left, right) = self.sides();
        self.world.heal();
        self.world.partition(&left, &right);
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Cut(nodes) => self.set_cut(nodes),
            Step::Heal => self.set_cut(0),
            Step::Kill(node) => self.world.crash(node),
            Step::Restart(node) => {
                if self.world.is_running(node) {
                    self.world.crash(node);
                }
                self.watch(LEAVING)?;
                self.boot(node, &Vec::from_iter((0..self.beside.len()).filter(|seed| *seed != node)));
            }
            Step::Join(through) => {
                self.beside.push(through);
                self.set_cut(self.cut);
                self.boot(self.beside.len() - 1, &[through]);
            }
            Step::Leave(node) => {
                self.world.resume(node);
                self.world.change_lease(node, |lease| lease.resign(NAME));
                self.world.leave(node);
                self.watch(LEAVING)?;
                self.world.exit(node);
            }
            Step::Pause(node) if self.world.is_stopped(node) => {}
            Step::Pause(node) => {
                self.world.pause(node);
                self.resumes.push((self.world.now() + PAUSE, node));
            }
        }
        Ok(())
    }

    /// A term or a good standing begins only with an event, so nothing escapes these checks.
    fn watch(&mut self, span: Duration) -> Result<(), String> {
        let end = self.world.now() + span;
        loop {
            let resume = self.resumes.first().copied().filter(|(at, _)| *at <= end);
            while run_one(&mut self.world, resume.map_or(end, |(at, _)| at)) {
                self.check()?;
            }
            let Some((_, node)) = resume else { return Ok(()) };
            self.resumes.remove(0);
            self.world.resume(node);
        }
    }

    /// The nodes with valid terms, and their tokens.
    fn leaders(&self) -> Vec<(usize, u64)> {
        let term = |node| Some((node, self.world.engine(node).lease().0.term(NAME)?));
        let terms = (0..self.voters).filter(|node| self.world.is_running(*node)).filter_map(term);
        terms.filter(|(_, held)| held.until > self.world.now()).map(|(node, held)| (node, held.token)).collect()
    }

    fn check(&mut self) -> Result<(), String> {
        let world = &self.world;
        let at = world.now().since_origin().saturating_sub(SETTLE);
        match self.leaders()[..] {
            [] => {}
            [leader] if leader == self.latest || leader.1 > self.latest.1 => self.latest = leader,
            [(node, _)] => return Err(format!("the token of {node} has not risen after {at:?}")),
            [(one, _), (other, _), ..] => return Err(format!("{one} and {other} both lead after {at:?}")),
        }
        let good: Vec<usize> = (0..self.beside.len()).filter(|node| is_good(world, *node)).collect();
        for &one in &good {
            let is_left_out =
                |other: &&usize| **other != one && !world.state(one, **other).is_some_and(State::keeps_its_place);
            if let Some(other) = good.iter().find(is_left_out) {
                return Err(format!("{one} leaves {other} out after {at:?}, both in good standing"));
            }
        }
        Ok(())
    }

    fn has_a_leader_if_it_can(&self) -> Result<(), String> {
        let votes =
            |side: &[usize]| side.iter().filter(|node| **node < self.voters && self.world.is_running(**node)).count();
        let (left, right) = self.sides();
        let can = 2 * votes(&left).max(votes(&right)) > self.voters;
        if can && self.leaders().is_empty() { Err("a majority has no leader".into()) } else { Ok(()) }
    }
}

fn is_good(world: &EngineWorld, node: usize) -> bool {
    world.is_running(node) && matches!(world.engine(node).standing(world.now()), MajorityStanding::Good { .. })
}
