//! Rounds of overlapping faults, with an operator who does all that `docs/dev/leases.md` allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use cluster_manager::types::Rng;
use cluster_testkit::internal::name_of;
use cluster_testkit::{Act, Nemesis, SimNode};

use crate::world::{CALLS_PER_SECOND, Failure, NODES, S, TIMEOUT, World};

/// No round begins after this time.
const LAST_ROUND: Duration = Duration::from_secs(60);

/// A voter that starts waits for P, and a change of roster may take another; the rest is for the members to meet again.
const RECOVERY_TIME: Duration = Duration::from_secs(25);

/// The simulated world gives a shutdown 8 s.
const SHUTDOWN_TIME: Duration = Duration::from_secs(9);

struct Chaos {
    nemesis: Nemesis,
    draws: Rng,
    apply_weight: fn(&SimNode, u32),
    paused: BTreeSet<usize>,
    /// With the time at which each process has ended.
    down: BTreeMap<usize, Duration>,
}

/// Turns the load on, injects the faults, and then checks that goodput returns. One of the faults calls `apply_weight`
/// to change a node's share of the shards.
pub async fn run(nemesis: Nemesis, apply_weight: fn(&SimNode, u32)) -> Result<(), Failure> {
    let mut chaos =
        Chaos { draws: nemesis.rng("faults"), nemesis, apply_weight, paused: BTreeSet::new(), down: BTreeMap::new() };
    chaos.with(|world| world.is_under_load = true);
    while chaos.nemesis.now() < LAST_ROUND {
        chaos.round().await?;
    }
    chaos.check_goodput().await
}

impl Chaos {
    fn with<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        access(&mut self.nemesis.shared::<Mutex<World>>().lock().unwrap())
    }

    fn node(&self, index: usize) -> Option<SimNode> {
        self.nemesis.nodes().into_iter().find(|node| node.index() == index)
    }

    fn shuffled(&mut self, nodes: impl IntoIterator<Item = usize>) -> Vec<usize> {
        let mut nodes = Vec::from_iter(nodes);
        self.draws.shuffle(&mut nodes);
        nodes
    }

    /// From 4 ms to 4 s, so that some faults strike in the middle of a move.
    async fn wait_a_little(&mut self) {
        self.nemesis.sleep(Duration::from_millis(4 << self.draws.below(11))).await;
    }

    async fn round(&mut self) -> Result<(), Failure> {
        let voters = self.shuffled(self.with(|world| world.voters));
        let others = self.shuffled((0..NODES).filter(|node| !voters.contains(node)));
        self.wait_a_little().await;
        let operation = self.draws.below(10);
        if operation == 0 {
            self.recover([voters[0], others[0], others[1]], &voters[1..]).await?;
        }
        self.fault().await?;
        match operation {
            1 | 2 => self.set_roster([voters[0], voters[1], others[0]]),
            3 => self.lose_state_files(&voters[..1]).await?,
            4 => self.lose_state_files(&voters).await?,
            5 => self.restore_first_state_file(voters[0]).await?,
            _ => {}
        }
        for _ in 0..self.draws.below(3) {
            self.fault().await?;
        }
        self.nemesis.sleep((14 * S).mul_f64(self.draws.fraction())).await;
        self.mend().await?;
        if operation <= 5 { self.until_roster_is_in_force().await } else { Ok(()) }
    }

    async fn fault(&mut self) -> Result<(), Failure> {
        let nodes = self.shuffled(0..NODES);
        let (few, rest) = nodes.split_at(1 + self.draws.below(3) as usize);
        let is_well = |node: &&usize| !self.paused.contains(node) && !self.down.contains_key(node);
        let Some(&node) = nodes.iter().find(is_well) else { return Ok(()) };
        match self.draws.below(12) {
            0 | 1 => self.nemesis.split(few, rest).await?,
            2 => self.nemesis.split(few, &rest[1..]).await?,
            3 => self.nemesis.act(Act::Cut { from: few.to_vec(), to: rest.to_vec() }).await?,
            4 => self.pause(node, Act::Pause(node)).await?,
            5 => self.pause(node, Act::BlockApplication(node)).await?,
            6 => self.stop(node, Act::Crash(node)).await?,
            7 => self.stop(node, Act::Leave(node)).await?,
            8 => self.stop(node, Act::GoAway { node, back_within_ms: 30_000 }).await?,
            9 => self.set_weight(node),
            _ => self.with(|world| world.is_database_flaky = true),
        }
        self.wait_a_little().await;
        Ok(())
    }

    async fn pause(&mut self, node: usize, how: Act) -> Result<(), String> {
        self.paused.insert(node);
        self.nemesis.act(how).await
    }

    async fn stop(&mut self, node: usize, how: Act) -> Result<(), String> {
        self.paused.remove(&node);
        if self.down.contains_key(&node) {
            return Ok(());
        }
        let takes = if how == Act::Crash(node) { Duration::ZERO } else { SHUTDOWN_TIME };
        self.down.insert(node, self.nemesis.now() + takes);
        self.nemesis.act(how).await
    }

    async fn start(&mut self, node: usize) -> Result<(), String> {
        let ended = self.down.remove(&node).unwrap_or_default();
        self.nemesis.sleep(ended.saturating_sub(self.nemesis.now())).await;
        self.nemesis.act(Act::Start { node, seeds: (0..NODES).filter(|seed| *seed != node).collect() }).await
    }

    fn set_weight(&mut self, node: usize) {
        // The first node always takes shards.
        let weight = self.draws.below(4) as u32 + u32::from(node == 0);
        self.nemesis.note(&format!("node {node} gets the weight {weight}"));
        if let Some(node) = self.node(node) {
            (self.apply_weight)(&node, weight);
        }
    }

    fn set_roster(&self, voters: [usize; 3]) {
        self.nemesis.note(&format!("the roster becomes {voters:?}"));
        self.with(|world| {
            world.voters = voters;
            world.with_roster.extend(voters);
            for node in world.with_roster.iter().filter_map(|node| self.node(*node)) {
                node.cluster().set_roster(world.roster()).expect("every simulated node may vote");
            }
        });
    }

    async fn restart_with(&mut self, node: usize, state_file: u64) -> Result<(), String> {
        self.nemesis.note(&format!("node {node} gets the state file {state_file}"));
        self.stop(node, Act::Crash(node)).await?;
        self.with(|world| world.state_files[node] = state_file);
        self.start(node).await?;
        // The world expects a node to notice each pause, which it cannot before its process has run.
        self.nemesis.sleep(Duration::from_millis(1)).await;
        Ok(())
    }

    async fn lose_state_files(&mut self, voters: &[usize]) -> Result<(), String> {
        let unused = self.draws.next_u64();
        for voter in voters {
            self.restart_with(*voter, unused).await?;
        }
        Ok(())
    }

    /// It is out of date if the voter has lost a file since.
    async fn restore_first_state_file(&mut self, voter: usize) -> Result<(), String> {
        self.restart_with(voter, 0).await
    }

    /// Two voters are lost for good. Their machines return later with empty disks.
    async fn recover(&mut self, voters: [usize; 3], lost: &[usize]) -> Result<(), Failure> {
        let unused = self.draws.next_u64();
        for &node in lost {
            self.stop(node, Act::Crash(node)).await?;
            self.with(|world| world.state_files[node] = unused);
        }
        self.set_roster(voters);
        let stopped = Vec::from_iter(lost.iter().copied().map(name_of));
        let survivor = self.node(voters[0]).ok_or("the last voter does not run")?;
        let deadline = self.nemesis.now() + RECOVERY_TIME;
        // It is refused for as long as the lost voters seem to answer.
        while let Err(error) =
            survivor.cluster().recover_roster(self.with(|world| world.roster()), &stopped, None).await
        {
            if self.nemesis.now() > deadline {
                return Err(error.into());
            }
            self.nemesis.sleep(S).await;
        }
        Ok(())
    }

    async fn mend(&mut self) -> Result<(), String> {
        self.with(|world| world.is_database_flaky = false);
        self.nemesis.heal().await?;
        while let Some(node) = self.paused.pop_first() {
            self.nemesis.resume(node).await?;
        }
        while let Some(&node) = self.down.keys().next() {
            self.start(node).await?;
        }
        Ok(())
    }

    /// The operator finishes one thing before the next.
    async fn until_roster_is_in_force(&self) -> Result<(), Failure> {
        let roster = self.with(|world| world.roster());
        let deadline = self.nemesis.now() + RECOVERY_TIME;
        for voter in self.with(|world| world.voters) {
            loop {
                self.nemesis.sleep(S / 4).await;
                let health = self.node(voter).ok_or("a voter does not run")?.cluster().health().await;
                if health.quorum.as_ref().is_some_and(|quorum| quorum.in_force.as_ref() == Some(&roster)) {
                    break;
                }
                if self.nemesis.now() > deadline {
                    return Err(format!("{roster} is not in force at node {voter}: {health}").into());
                }
            }
        }
        Ok(())
    }

    /// All nodes must call for five seconds without one failure, beginning within the recovery time.
    async fn check_goodput(&self) -> Result<(), Failure> {
        let deadline = self.nemesis.now() + RECOVERY_TIME;
        loop {
            let is_last_chance = self.nemesis.now() + 5 * S + TIMEOUT > deadline;
            let first = self.with(|world| world.history.next_number());
            self.nemesis.sleep(5 * S).await;
            let calls = first..self.with(|world| world.history.next_number());
            self.nemesis.sleep(TIMEOUT).await;
            let too_few = (calls.len() < NODES * (5 * CALLS_PER_SECOND as usize - 1)).then(|| "too few calls".into());
            match self.with(|world| world.history.first_failure(calls)).or(too_few) {
                Some(failure) if is_last_chance => return Err(format!("goodput is not back: {failure}").into()),
                Some(_) => {}
                None => break,
            }
        }
        self.with(|world| {
            world.has_recovered = true;
            world.is_under_load = false;
        });
        Ok(())
    }
}
