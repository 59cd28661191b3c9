//! What can be done to a stack world: to its processes, clocks and paths.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::host::WallClock;
use cluster_manager::{Cluster, Metadata};
use cluster_pool::identity::Validity;

use super::game::Game;
use super::supervisor::Cutoff;
use super::{SHUTDOWN_TIMEOUT, StackWorld};
use crate::bounds::SPAN_MAX;
use crate::host::Process;
use crate::host::gate::Gate;
use crate::host::signal::StopSignal;
use crate::net::LinkModel;
use crate::panics::ProblemLog;
use crate::scenario::{DiskFault, Phase};
use crate::sometimes;
use crate::world::ORIGIN_UNIX_MS;

/// A closed connection drains for three probe timeouts (RFC 9000, section 10.2), and the probe timeout may have doubled
/// several times before.
const DRAINED_WITHIN: Duration = Duration::from_secs(120);

impl StackWorld {
    /// Kills a node. Nothing in it runs any more, its last packets are not waited for, and it does not announce its
    /// departure.
    pub fn crash(&mut self, i: usize) {
        self.note(&format!("crash {i}"));
        self.cut_off(i, Cutoff::Crash);
        if let Some(addr) = self.own_addr(i) {
            self.net.unbind(addr);
        }
        self.hosts[i].disk.go_down();
        self.compare_numbers(i);
        self.live.remove(i);
        if let Some(process) = self.hosts[i].process.take() {
            process.kill();
            self.hosts[i].ended = Some(self.origin_elapsed());
        }
    }

    /// Forges packets of a machine: its lifelines at these observers end. If `refused`, their connection attempts to it
    /// are refused, too, until everything is healed.
    pub fn forge(&mut self, at: &[usize], about: usize, orderly: bool, refused: bool) {
        self.note(&format!("to {at:?} it is said that {about} has ended"));
        self.net.forge(at, about, orderly, refused);
    }

    /// Erases a node's disk: its key, certificate and secret. It gets new ones under the same name. A running process
    /// does not notice.
    ///
    /// # Panics
    /// If the system provides no randomness for keys.
    pub fn wipe(&mut self, i: usize) {
        self.note(&format!("wipe {i}"));
        self.hosts[i].disk.wipe();
        self.hosts[i].credentials = self.issue(&self.hosts[i].name, Validity::days(ORIGIN_UNIX_MS / 1_000, 30));
    }

    /// Delays every write to a node's disk by `slow_by` from now on. If `full`, writes fail.
    pub fn set_disk(&mut self, i: usize, slow_by: Duration, full: bool) {
        self.note(&format!("disk of {i}: {slow_by:?}, full: {full}"));
        self.hosts[i].disk.set(slow_by, full);
    }

    /// Gives a node's disk a fault from now on, or none.
    pub fn set_disk_fault(&mut self, i: usize, fault: Option<DiskFault>) {
        self.note(&format!("disk of {i}: {fault:?}"));
        self.hosts[i].disk.set_fault(fault);
    }

    /// Gives a node a new certificate that is valid for `valid_s` seconds from now, at most for thirty years. The node
    /// presents it at once.
    ///
    /// # Panics
    /// If the system provides no randomness for keys.
    pub fn rotate(&mut self, i: usize, valid_s: u64) {
        self.note(&format!("rotate the certificate of {i}, valid for {valid_s} s"));
        let now = self.hosts[i].wall_clock.unix_ms() / 1_000;
        let validity =
            Validity { from_unix_s: now.saturating_sub(86_400), until_unix_s: now + valid_s.min(SPAN_MAX.as_secs()) };
        let credentials = self.issue(&self.hosts[i].name, validity);
        let running = self.hosts[i].running().and_then(Process::cluster);
        let taken = running.map(|cluster| cluster.this_node().reload(&credentials));
        if let Some(Err(error)) = taken {
            self.troubles.add(format!("node {i} rejected its new certificate: {error}"));
        }
        self.hosts[i].credentials = credentials;
    }

    /// Moves the machine of a node whose process has ended to another address, at which the next process will start.
    pub fn readdress(&mut self, i: usize, addr: SocketAddr) {
        if let Some(former) = self.own_addr(i) {
            self.net.vacate(former);
        }
        self.hosts[i].addr = addr;
    }

    /// The address of a node's machine, unless another machine has taken it.
    pub(super) fn own_addr(&self, i: usize) -> Option<SocketAddr> {
        let addr = self.hosts[i].addr;
        self.net.host_at(addr).is_none_or(|host| host == i).then_some(addr)
    }

    /// Moves it to an address that no machine has had.
    pub(super) fn move_machine(&mut self, i: usize) {
        let [.., high, low] = (i as u64).to_be_bytes();
        let port = self.hosts[i].addr.port().wrapping_add(1).max(1);
        self.move_machine_to(i, SocketAddr::from(([172, 16, high, low], port)));
    }

    /// Moves it to this address, once its process has been released.
    pub(super) fn move_machine_to(&mut self, i: usize, addr: SocketAddr) {
        self.note(&format!("move {i}"));
        if self.hosts[i].stopping {
            let left = self.reap(i);
            self.note_leak(i, left);
        }
        self.readdress(i, addr);
    }

    /// Makes a node's wall clock run fast by `ppm` parts per million; slow if negative.
    pub fn drift(&mut self, i: usize, ppm: i64) {
        self.note(&format!("drift of {i}: {ppm} ppm"));
        self.hosts[i].wall_clock.drift(ppm);
    }

    /// Tells a node to leave and stop, as SIGTERM does. User tasks that still run on it end once it has shut down.
    pub fn leave(&mut self, i: usize) {
        self.leave_in_words(i, None, None);
    }

    /// Like [`leave`](Self::leave), for a planned restart: the node says that it will be back within this time.
    pub fn go_away(&mut self, i: usize, back_within: Duration) {
        self.leave_in_words(i, Some(back_within), None);
    }

    fn leave_in_words(&mut self, i: usize, back_within: Option<Duration>, troubles: Option<ProblemLog>) {
        self.note(&format!("leave {i}"));
        self.hosts[i].stopping = true;
        self.hosts[i].ended = Some(self.origin_elapsed());
        self.live.remove(i);
        if self.signal(i, StopSignal { back_within }) {
            return;
        }
        self.hosts[i].process.iter().for_each(|process| process.asked_to_stop.store(true, Ordering::Relaxed));
        if self.started(i).is_none() {
            // The process has not started its node yet, and now never will.
            self.hosts[i].process.iter().for_each(Process::kill);
        }
        if let Some((process, cluster)) = self.started(i) {
            let (cluster, workload) = (cluster.clone(), process.workload.clone());
            process.application.spawn_here(async move {
                let report = match back_within {
                    Some(within) => cluster.shutdown_to_restart(within, SHUTDOWN_TIMEOUT).await,
                    None => cluster.shutdown(SHUTDOWN_TIMEOUT).await,
                };
                workload.kill();
                // At the end of a world, no member is left to take the state of shards.
                if let Some(troubles) = troubles
                    && report.phases.iter().any(|phase| !phase.ok)
                {
                    troubles.add(format!("node {i} did not stop cleanly: {report}"));
                }
            });
        }
    }

    pub(super) fn note_leak(&self, i: usize, left: usize) {
        if left > 0 {
            self.troubles.add(format!("node {i} has stopped and left {left} tasks"));
        }
    }

    /// Reports where each leftover task was spawned, if backtraces are enabled.
    fn note_origins(&self, i: usize, node: &Gate) {
        node.origins().into_iter().for_each(|origin| self.troubles.add(format!("node {i} leaked a task: {origin}")));
    }

    /// Releases a node that has stopped, and ends the user tasks that still run on it. Returns how many of the node's
    /// own tasks are left; there should be none.
    ///
    /// # Panics
    /// If the node was not told to stop.
    #[must_use = "tasks that are left are a leak"]
    pub fn reap(&mut self, i: usize) -> usize {
        let Some((node, left)) = self.let_go(i) else { return 0 };
        node.kill();
        left
    }

    /// Releases a node that has stopped. Returns the gate of its tasks, and how many of them are left besides the
    /// transport's own.
    fn let_go(&mut self, i: usize) -> Option<(Gate, usize)> {
        assert!(self.hosts[i].stopping, "node {i} was not told to stop");
        self.cut_off(i, Cutoff::MachineNeeded);
        self.compare_numbers(i);
        // This also drops the world's own handle to the node.
        let Process { node, application, workload, observer, .. } = self.hosts[i].process.take()?;
        application.kill();
        workload.kill();
        self.run_for(Duration::from_millis(10));
        let left = node.live_but_transport();
        if left > 0 {
            self.note_origins(i, &node);
        }
        if let Some(addr) = self.own_addr(i) {
            self.net.unbind(addr);
        }
        observer.kill();
        Some((node, left))
    }

    /// Stops a node's process, as SIGSTOP does: none of its tasks and timers run, and arriving packets wait in its
    /// socket.
    pub fn pause(&mut self, i: usize) {
        self.note(&format!("pause {i}"));
        if let Some(process) = &self.hosts[i].process {
            [&process.node, &process.application, &process.workload].into_iter().for_each(Gate::stop);
        }
        self.note_stop(i);
    }

    /// Records that the node's loop does not turn from now on. A process has no loop until it has started its node.
    fn note_stop(&mut self, i: usize) {
        if self.started(i).is_some() {
            let now = self.origin_elapsed();
            self.hosts[i].stops.stop(now);
        }
    }

    /// Stops a node's membership loop and user tasks, while its transport continues to acknowledge what arrives.
    pub fn half_stop(&mut self, i: usize) {
        self.note(&format!("half stop {i}"));
        if let Some(process) = &self.hosts[i].process {
            process.node.half_stop();
            [&process.application, &process.workload].into_iter().for_each(Gate::stop);
        }
        self.note_stop(i);
    }

    /// The process of a node and its handle, if the process has started the node.
    pub(super) fn started(&self, i: usize) -> Option<(&Process, &Cluster)> {
        let process = self.hosts[i].process.as_ref()?;
        Some((process, process.cluster()?))
    }

    /// How far the process of a node is.
    pub(crate) fn phase(&self, i: usize) -> Phase {
        let Some(process) = self.hosts.get(i).and_then(|host| host.process.as_ref()) else { return Phase::Down };
        if self.hosts[i].stopping {
            // The end of the shutdown kills the user's tasks.
            if process.workload.is_dead() { Phase::Down } else { Phase::Leaving }
        } else if process.cluster().is_some() {
            Phase::Running
        } else {
            Phase::Booting
        }
    }

    /// Resumes a stopped process: its overdue timers fire, and it reads what has arrived.
    pub fn resume(&mut self, i: usize) {
        self.note(&format!("resume {i}"));
        if let Some(process) = &self.hosts[i].process {
            [&process.node, &process.application, &process.workload].into_iter().for_each(Gate::resume);
        }
        let now = self.origin_elapsed();
        self.hosts[i].stops.resume(now);
    }

    /// Nodes that start from now on run their data links, handlers and shards among the user tasks, as a real node does
    /// by default. [`block_application`](Self::block_application) then stops those too.
    pub const fn run_handlers_in_application(&mut self) {
        self.has_handlers_in_application = true;
    }

    /// Blocks the user tasks on a node, while the node itself continues.
    pub fn block_application(&mut self, i: usize) {
        self.note(&format!("block the application of {i}"));
        if let Some(process) = &self.hosts[i].process {
            [&process.application, &process.workload].into_iter().for_each(Gate::stop);
        }
    }

    /// Closes a node's links to another node, as after a change of path. They are dialled again when needed.
    pub fn close_links(&mut self, i: usize, to: usize) {
        self.note(&format!("close links of {i} to {to}"));
        if let Some((_, cluster)) = self.started(i) {
            cluster.close_links(&self.hosts[to].name);
        }
    }

    /// Describes the peers of each running node.
    #[must_use]
    pub fn peer_reports(&self) -> Vec<String> {
        let of = |i: usize| {
            let peers = self.process(i).cluster().map_or_else(Vec::new, |cluster| cluster.links().peers());
            peers.into_iter().map(move |report| format!("of node {i}: {report}"))
        };
        self.running().into_iter().flat_map(of).collect()
    }

    /// Ends the user tasks on all nodes, and all clients.
    pub(crate) fn end_workloads(&self) {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        processes.for_each(|process| process.workload.kill());
        self.end_clients();
    }

    /// Shuts the world down: all nodes leave at once, on a network without faults. Describes what went wrong in the
    /// world and what is left over: tasks of nodes that have stopped, transfers that never ended, and tasks that belong
    /// to no node.
    pub fn stop_all(&mut self) -> Vec<String> {
        self.heal();
        self.set_link(LinkModel::lan());
        let running: Vec<u64> = self.hosts.iter().map(|host| if host.is_running() { host.boots } else { 0 }).collect();
        for what in self.ledger.balance(|(node, boots)| running[node] != boots) {
            self.troubles.add(format!("the ledger does not balance: {what}"));
        }
        sometimes!(
            self.ledger.sent_and_arrived().1 > 100,
            "over a hundred items of test traffic are known to have arrived"
        );
        self.end_workloads();
        for Game { from, to, rounds } in self.games.unfinished() {
            self.troubles.add(format!("the game of {rounds} rounds between {from} and {to} did not finish"));
        }
        for transfer in self.transfers.unfinished() {
            // A transfer cannot end if its sender or receiver has ended since it began.
            let ends = [transfer.from, transfer.to].map(|i| (self.hosts[i].ended, self.hosts[i].is_running()));
            if ends.iter().all(|(ended, runs)| *runs && ended.is_none_or(|at| at < transfer.begun)) {
                self.troubles.add(format!("a transfer from {} to {} did not end", transfer.from, transfer.to));
            }
        }
        let there: Vec<usize> = (0..self.hosts.len()).filter(|&i| self.hosts[i].process.is_some()).collect();
        for &i in &there {
            self.resume(i);
            if !self.hosts[i].stopping {
                self.leave_in_words(i, None, Some(self.troubles.clone()));
            }
        }
        self.run_for(SHUTDOWN_TIMEOUT + Duration::from_secs(1));
        let mut draining = Vec::new();
        for i in there {
            if let Some((node, left)) = self.let_go(i) {
                self.note_leak(i, left);
                draining.push((i, node));
            }
        }
        self.run_until(DRAINED_WITHIN, |_| draining.iter().all(|(_, node)| node.live() == 0));
        for (i, node) in draining.iter().filter(|(_, node)| node.live() > 0) {
            self.note_leak(*i, node.live());
            self.note_origins(*i, node);
            node.kill();
        }
        self.run_for(Duration::from_millis(1));
        // The only task that should remain is the network's own.
        let strays = self.runtime.metrics().num_alive_tasks().saturating_sub(1);
        if strays > 0 {
            self.troubles.add(format!("{strays} tasks belong to no node: `SimNode::spawn` is the way to spawn"));
        }
        self.escaped.all().into_iter().take(1).for_each(|what| self.troubles.add(what));
        self.troubles.all()
    }

    /// Moves a node's wall clock forward, or back if negative, by `by_ms` milliseconds.
    pub fn step_wall_clock(&mut self, i: usize, by_ms: i64) {
        self.note(&format!("step the wall clock of {i} by {by_ms} ms"));
        self.hosts[i].wall_clock.step(by_ms);
    }

    /// Changes a node's metadata.
    pub fn set_metadata(&mut self, i: usize, metadata: Metadata) {
        self.note(&format!("metadata of {i}: {metadata:?}"));
        if let Some((process, cluster)) = self.started(i).filter(|_| !self.hosts[i].stopping) {
            let cluster = cluster.clone();
            process.application.spawn_here(async move { cluster.set_metadata(metadata).await });
        }
    }

    /// Broadcasts a user message from a node.
    pub fn broadcast(&mut self, i: usize, payload: Vec<u8>) {
        self.note(&format!("broadcast {} B of {i}", payload.len()));
        if let Some((process, cluster)) = self.started(i).filter(|_| !self.hosts[i].stopping) {
            let (cluster, troubles) = (cluster.clone(), self.troubles.clone());
            process.application.spawn_here(async move {
                if let Err(error) = cluster.broadcast(payload).await {
                    troubles.add(format!("a broadcast of node {i} was rejected: {error}"));
                }
            });
        }
    }
}
