//! Supervises a process whose system handles the stop signal itself.
//!
//! Such a system decides when its node leaves, and what it announces. So the act that sent the signal does not tell what
//! happened, and the supervisor keeps a record for the judge. It also kills a process that does not exit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::internal::ClusterInternals;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Claim, Empty};

use super::{SHUTDOWN_TIMEOUT, StackWorld};
use crate::host::Process;
use crate::host::owner::Owner;
use crate::host::signal::StopSignal;
use crate::program::ProgramErrors;
use crate::scenario::Act;

/// How long a process may run after the signal. It is the default of Kubernetes.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// A shutdown is dated to the last look before it, so up to this much too early.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// What a process has done since its signal. Times count from the world's origin.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    signalled_at: Duration,
    /// The last time at which the shutdown of its node had not begun.
    serving_at: Duration,
    has_begun_shutdown: bool,
    /// Whether it was paused or blocked, and so may have had less time than the schedule suggests.
    was_halted: bool,
    ended_at: Option<Duration>,
}

/// Why a process that has not exited is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cutoff {
    GracePeriod,
    /// The schedule starts another process on the machine, or moves it.
    MachineNeeded,
    EndOfRun,
    Crash,
}

struct Supervisor {
    process: Process,
    record: Arc<Mutex<Record>>,
    errors: ProgramErrors,
    has_random_starts: bool,
}

impl Supervisor {
    async fn run(self) {
        let mut ran = Duration::ZERO;
        while ran < GRACE_PERIOD {
            tokio::time::sleep(LOOK_EVERY).await;
            if self.look().ended_at.is_some() {
                return;
            }
            if !self.process.workload.is_stopped() {
                ran += LOOK_EVERY;
            }
        }
        self.cut_off(Cutoff::GracePeriod);
    }

    /// Updates the record, and lets the process exit if nothing is left to do.
    fn look(&self) -> Record {
        let (now, mut record) = (self.now(), self.record.lock());
        if record.ended_at.is_some() {
            return *record;
        }
        record.was_halted |= self.process.workload.is_stopped();
        record.has_begun_shutdown = self.process.cluster().is_some_and(|cluster| cluster.stopping().is_cancelled());
        if !record.has_begun_shutdown {
            record.serving_at = now;
        }
        if self.unfinished().is_none() {
            self.process.workload.kill();
            record.ended_at = Some(now);
        }
        *record
    }

    /// What keeps the process from exiting, and what to do about it.
    fn unfinished(&self) -> Option<&'static str> {
        match (self.process.has_returned.load(Ordering::Relaxed), self.process.cluster().is_none_or(has_shut_down)) {
            (true, true) => None,
            (true, false) => Some("its node had not shut down: await `shutdown` or `shutdown_to_restart`"),
            (false, true) => Some("it had not returned: return once the node has shut down"),
            (false, false) => Some("it was still running: after `stopping`, shut the node down and return"),
        }
    }

    /// Kills the process unless it has exited. Returns whether that fails the seed.
    fn cut_off(&self, cutoff: Cutoff) -> bool {
        let Record { signalled_at, was_halted, ended_at: None, .. } = self.look() else { return false };
        let is_early_by_chance = self.has_random_starts && self.now() - signalled_at < SHUTDOWN_TIMEOUT;
        let when = match cutoff {
            Cutoff::GracePeriod => Some(format!("{GRACE_PERIOD:?} after the stop signal")),
            Cutoff::MachineNeeded if !was_halted && !is_early_by_chance => {
                Some("when the schedule started or moved its machine".to_owned())
            }
            Cutoff::EndOfRun if !was_halted => Some("at the end of the run".to_owned()),
            Cutoff::MachineNeeded | Cutoff::EndOfRun | Cutoff::Crash => None,
        };
        let machine = &self.process.machine;
        if let Some((when, what)) = when.as_ref().zip(self.unfinished()) {
            self.errors.add(Owner::Node(machine.index), &format!("it was told to stop, but {when}, {what}"));
        }
        self.record.lock().ended_at = Some(self.now());
        if cutoff != Cutoff::Crash {
            machine.note(&format!("kill {}, which has not exited", machine.index));
            machine.net.unbind(machine.addr);
            self.process.kill();
        }
        when.is_some()
    }

    fn now(&self) -> Duration {
        self.process.machine.witness.origin.elapsed()
    }
}

/// The last phase of a shutdown closes the node's events.
fn has_shut_down(cluster: &Cluster) -> bool {
    let mut events = cluster.subscribe();
    let _snapshot = events.try_recv();
    matches!(events.try_recv(), Err(Empty::Closed))
}

impl StackWorld {
    /// Says that a swarm or a nemesis may start a node right after its signal, which is then no fault of its system.
    pub(crate) const fn expect_random_starts(&mut self) {
        self.has_random_starts = true;
    }

    /// Sends the stop signal to a process, if its system awaits it. Returns whether it does.
    pub(super) fn signal(&mut self, i: usize, signal: StopSignal) -> bool {
        // At the end of a world the systems are gone, and the world shuts their nodes down.
        let listens = |process: &&Process| process.machine.signal.is_awaited() && !process.workload.is_dead();
        let Some(process) = self.hosts[i].process.as_ref().filter(listens) else { return false };
        process.machine.signal.send(signal);
        let (now, was_halted) = (self.origin_elapsed(), process.workload.is_stopped());
        let record =
            Record { signalled_at: now, serving_at: now, has_begun_shutdown: false, was_halted, ended_at: None };
        self.signalled.insert((i, self.hosts[i].boots), Arc::new(Mutex::new(record)));
        if let Some(supervisor) = self.supervisor(i) {
            process.observer.spawn_here(supervisor.run());
        }
        true
    }

    fn supervisor(&self, i: usize) -> Option<Supervisor> {
        let record = Arc::clone(self.signalled.get(&(i, self.hosts[i].boots))?);
        Some(Supervisor {
            process: self.hosts[i].process.clone()?,
            record,
            errors: self.program_errors.clone(),
            has_random_starts: self.has_random_starts,
        })
    }

    /// Kills a process that has got the signal and has not exited. Returns whether that fails the seed.
    pub(super) fn cut_off(&mut self, i: usize, cutoff: Cutoff) -> bool {
        let Some(supervisor) = self.supervisor(i) else { return false };
        let fails = self.within(|| supervisor.cut_off(cutoff));
        self.hosts[i].ended = supervisor.record.lock().ended_at;
        fails
    }

    /// Does so for all processes, because the run is over.
    pub(crate) fn cut_off_all(&mut self) -> bool {
        (0..self.hosts.len()).filter(|i| self.cut_off(*i, Cutoff::EndOfRun)).count() > 0
    }

    /// The act that has the effect of a process's own stop, and its time. `None` if the process has not got the signal.
    pub(crate) fn stop_as_act(&self, node: usize, boot: u64) -> Option<(Duration, Act)> {
        let record = *self.signalled.get(&(node, boot))?.lock();
        if !record.has_begun_shutdown {
            return Some((record.ended_at?, Act::Crash(node)));
        }
        let mut starts = self.starts().into_iter().filter(|(of, ..)| *of == node).zip(self.lives(node));
        let ((.., started_at), life) = starts.find(|((_, of_boot, _), _)| *of_boot == boot)?;
        let reports = self.reports.lock();
        let mut claims = reports.iter().filter_map(|report| Some(&report.kind.member()?.claim));
        let is_its_own = |claim: &Claim| claim.node == self.hosts[node].name && claim.life == life;
        let act = match claims.find_map(|claim| claim.facts.returns_within().filter(|_| is_its_own(claim))) {
            Some(within) => Act::GoAway { node, back_within_ms: within.as_secs() * 1_000 },
            None => Act::Leave(node),
        };
        Some((record.serving_at.max(started_at), act))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StackConfig;
    use crate::program::system::system;
    use crate::world::World;

    const S: Duration = Duration::from_secs(1);

    /// Node 1 is told to leave at 2 s, and announces a restart at 5 s. This act comes at 4 s.
    fn as_judged(act: &Act) -> (Duration, Act) {
        let mut world = StackWorld::new(StackConfig::default(), 0);
        let restarts = system(|node| async move {
            let cluster = node.start(node.builder()).await.unwrap();
            node.stopping().await;
            node.sleep(3 * S).await;
            cluster.shutdown_to_restart(7 * S, S).await;
        });
        world.set_system(restarts, 2);
        world.start_cluster(2);
        for act in [&Act::Leave(1), act] {
            world.run_for(2 * S);
            world.act(act);
        }
        world.run_for(3 * S);
        world.stop_as_act(1, 1).unwrap()
    }

    #[test]
    fn the_judge_learns_what_a_process_did_and_when() {
        let (at, act) = as_judged(&Act::Heal);
        assert_eq!(act, Act::GoAway { node: 1, back_within_ms: 7_000 });
        assert!((5 * S - LOOK_EVERY..=5 * S).contains(&at), "{at:?}");
        assert_eq!(as_judged(&Act::Crash(1)), (4 * S, Act::Crash(1)));
    }
}
