//! Rounds of overlapping faults for replicas whose arbiter is their store. A process that ends is replaced under a new name.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use campaign_support::world::{Failure, NODES, S, TIMEOUT, World};
use cluster_durable::store::Tables;
use cluster_manager::health::ProblemKind;
use cluster_manager::types::Rng;
use cluster_testkit::{Act, Nemesis, SimNode, SimStore, StoreFault};

use super::process::SHARDS;

/// No round begins after this time.
const LAST_ROUND: Duration = Duration::from_secs(60);

/// P for the rows of ended processes, and the rest for the members to meet again.
const RECOVERY_TIME: Duration = Duration::from_secs(25);

/// A member that has crashed repeatedly gets no shards for up to 16 P, and health says so.
const BACK_OFF_MAX: Duration = Duration::from_secs(101);

struct Platform {
    nemesis: Nemesis,
    draws: Rng,
    /// Those that have not been told to end.
    running: BTreeSet<usize>,
    paused: BTreeSet<usize>,
    next: usize,
}

pub(super) async fn run(nemesis: Nemesis) -> Result<(), Failure> {
    let draws = nemesis.rng("faults");
    let mut platform = Platform { nemesis, draws, running: (0..NODES).collect(), paused: BTreeSet::new(), next: NODES };
    platform.with(|world| world.is_under_load = true);
    while platform.nemesis.now() < LAST_ROUND {
        for _ in 0..=platform.draws.below(4) {
            platform.fault().await?;
            // From 4 ms to 4 s, so that some faults strike in the middle of a move.
            platform.nemesis.sleep(Duration::from_millis(4 << platform.draws.below(11))).await;
        }
        platform.nemesis.sleep((20 * S).mul_f64(platform.draws.fraction())).await;
        platform.mend().await?;
    }
    platform.check_settled().await
}

impl Platform {
    fn with<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        access(&mut self.nemesis.shared::<Mutex<World>>().lock().unwrap())
    }

    fn nodes(&self) -> impl Iterator<Item = SimNode> {
        self.nemesis.nodes().into_iter().filter(|node| self.running.contains(&node.index()))
    }

    async fn fault(&mut self) -> Result<(), String> {
        let mut nodes = Vec::from_iter(self.running.iter().copied());
        self.draws.shuffle(&mut nodes);
        let Some(node) = nodes.iter().copied().find(|node| !self.paused.contains(node)).filter(|_| nodes.len() > 1)
        else {
            return self.start().await;
        };
        let (few, rest) = nodes.split_at(1 + self.draws.below(nodes.len() as u64 / 2) as usize);
        match self.draws.below(14) {
            0 | 1 => self.nemesis.split(few, rest).await,
            2 if rest.len() > 1 => self.nemesis.split(few, &rest[1..]).await,
            3 => self.nemesis.act(Act::Cut { from: few.to_vec(), to: rest.to_vec() }).await,
            4 => self.pause(node, Act::Pause(node)).await,
            5 => self.pause(node, Act::BlockApplication(node)).await,
            6 => self.end(node, Act::Crash(node)).await,
            7 => self.end(node, Act::Leave(node)).await,
            8 => {
                self.nemesis.note("the machine is lost");
                self.nemesis
                    .split(&[node], &Vec::from_iter(nodes.iter().copied().filter(|other| *other != node)))
                    .await?;
                self.end(node, Act::Crash(node)).await
            }
            9 => {
                self.nemesis.act(Act::Crash(node)).await?;
                self.boot(node).await
            }
            10 => {
                for node in nodes.iter().skip(self.draws.below(2) as usize) {
                    let is_orderly = !self.paused.contains(node) && self.draws.below(2) == 0;
                    self.end(*node, if is_orderly { Act::Leave(*node) } else { Act::Crash(*node) }).await?;
                }
                Ok(())
            }
            11 => {
                let fault = [StoreFault::Down, StoreFault::Slow(4 * S)][self.draws.below(2) as usize];
                self.nemesis.note(&format!("the store's fault for the nodes {few:?} is {fault:?}"));
                self.set_store_fault(|node| few.contains(&node), Some(fault));
                Ok(())
            }
            _ => self.start().await,
        }
    }

    fn set_store_fault(&self, is_struck: impl Fn(usize) -> bool, fault: Option<StoreFault>) {
        let pools = self.nodes().filter(|node| is_struck(node.index())).filter_map(|node| node.exposed());
        pools.for_each(|pool: std::sync::Arc<SimStore<Tables>>| pool.set_pool_fault(fault));
    }

    async fn pause(&mut self, node: usize, how: Act) -> Result<(), String> {
        self.paused.insert(node);
        self.nemesis.act(how).await
    }

    async fn end(&mut self, node: usize, how: Act) -> Result<(), String> {
        self.paused.remove(&node);
        self.running.remove(&node);
        self.nemesis.act(how).await
    }

    async fn start(&mut self) -> Result<(), String> {
        self.running.insert(self.next);
        self.next += 1;
        self.boot(self.next - 1).await
    }

    async fn boot(&self, node: usize) -> Result<(), String> {
        self.nemesis.act(Act::Start { node, seeds: Vec::new() }).await?;
        // The world expects a node to notice each pause, which it cannot before its process has run.
        self.nemesis.sleep(Duration::from_millis(1)).await;
        Ok(())
    }

    async fn mend(&mut self) -> Result<(), String> {
        self.set_store_fault(|_| true, None);
        self.nemesis.heal().await?;
        while let Some(node) = self.paused.pop_first() {
            self.nemesis.resume(node).await?;
            // Otherwise the next pause could be the same one to the node, and the world would miss it in the metrics.
            self.nemesis.sleep(Duration::from_millis(1)).await;
        }
        while self.running.len() < 2 + self.draws.below(4) as usize {
            self.start().await?;
        }
        Ok(())
    }

    /// The shards of each node, if all are ready, and the store has no other rows.
    async fn shares(&self) -> Result<Vec<Vec<u32>>, String> {
        let mut shares = Vec::new();
        for node in self.nodes() {
            let health = node.cluster().health().await;
            let own = health.shards.first().and_then(|group| group.member(node.name().as_str()));
            let own = own.filter(|_| health.is_ready() && health.shards[0].unowned == 0);
            shares.push(own.ok_or_else(|| format!("node {} is {health}", node.index()))?.shards.clone());
        }
        let rows = self.nemesis.shared::<SimStore<Tables>>().inspect(Tables::nodes);
        let is_whole = shares.concat().len() == SHARDS as usize && rows == self.running.len();
        if is_whole { Ok(shares) } else { Err(format!("the store has {rows} rows, and the shares are {shares:?}")) }
    }

    async fn is_any_backing_off(&self) -> bool {
        let mut kinds = Vec::new();
        for node in self.nodes() {
            kinds.extend(node.cluster().health().await.diagnose().into_iter().map(|problem| problem.kind));
        }
        kinds.contains(&ProblemKind::SHARDS_CRASH_LOOP)
    }

    /// For five seconds no call may fail and no shard move, beginning within the recovery time.
    async fn check_settled(&self) -> Result<(), Failure> {
        let goodput_deadline = self.nemesis.now() + RECOVERY_TIME;
        let (mut deadline, latest) = (goodput_deadline, goodput_deadline + BACK_OFF_MAX);
        loop {
            if self.is_any_backing_off().await {
                deadline = latest.min(self.nemesis.now() + RECOVERY_TIME);
            }
            let began = self.nemesis.now();
            let (before, first) = (self.shares().await, self.with(|world| world.history.next_number()));
            self.nemesis.sleep(5 * S).await;
            let calls = first..self.with(|world| world.history.next_number());
            self.nemesis.sleep(TIMEOUT).await;
            let after = self.shares().await;
            let has_moved = (before != after || calls.is_empty()).then(|| format!("{before:?} became {after:?}"));
            let failed = self.with(|world| world.history.first_failure(calls));
            if let Some(failure) = failed.as_ref().filter(|_| began > goodput_deadline) {
                return Err(format!("goodput is not back: {failure}").into());
            }
            match after.err().or(has_moved).or(failed) {
                Some(failure) if began > deadline => {
                    return Err(format!("the shards have not settled: {failure}").into());
                }
                Some(_) => {}
                None => break,
            }
        }
        self.with(|world| world.is_under_load = false);
        Ok(())
    }
}
