//! Five agents of 0.9.0 become this version and go back, one at a time, while all talk to all, contend for a lock and
//! write member keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_testkit::internal::lan::Lan;
use rustix::process::Signal;
use serde_json::Value;

use super::keys::Keys;
use super::lock::Lock;
use super::previous;
use super::traffic::{Round, Traffic, post};
use crate::agent::{Agent, Site, checked, command_of_by, current};

const NODES: usize = 5;

/// The agents, and the output of their former processes.
struct Fleet {
    lan: Lan,
    site: Site,
    agents: BTreeMap<usize, Agent>,
    ended: Vec<Value>,
    /// The member and the incarnation of each process that was killed.
    killed: Vec<(Value, u64)>,
    lock: Lock,
    keys: Keys,
}

pub(super) fn name(i: usize) -> String {
    format!("n{}", i + 1)
}

fn file(site: &Site, i: usize, kind: &str) -> PathBuf {
    site.dir.path().join(format!("{}.{kind}", name(i)))
}

fn sockets(site: &Site) -> Vec<PathBuf> {
    (0..NODES).map(|i| file(site, i, "admin")).collect()
}

impl Fleet {
    fn new() -> Self {
        let site = Site::of(&previous(), "prod");
        Self {
            lan: Lan::new(NODES),
            agents: BTreeMap::new(),
            ended: Vec::new(),
            killed: Vec::new(),
            lock: Lock::new(&site.program, sockets(&site)),
            keys: Keys::new(sockets(&site)),
            site,
        }
    }

    /// Only the first start has a seed: later ones depend on the state file that the other version wrote.
    fn start(&mut self, i: usize, program: &Path, seed: &[&str]) {
        let socket = file(&self.site, i, "admin");
        let state = file(&self.site, i, "json");
        let files = ["--admin", socket.to_str().expect("a path"), "--state", state.to_str().expect("a path")];
        let mut command = command_of_by(program, "ip", &["netns", "exec", &name(i)]);
        command.env("CLUSTER_ROSTER", Vec::from_iter((0..NODES).map(name)).join(","));
        let agent =
            self.site.spawn_with(command, &name(i), &format!("{}:7000", Lan::ip(i + 1)), &[&files, seed].concat());
        self.agents.insert(i, agent.ready());
    }

    fn await_members(&mut self, i: usize) {
        let agent = self.agents.get_mut(&i).expect("it runs");
        (0..NODES).filter(|other| *other != i).for_each(|other| drop(agent.until_event("joined", &name(other))));
    }

    /// How many lines each agent has written.
    fn marks(&mut self) -> BTreeMap<usize, usize> {
        self.agents.iter_mut().map(|(i, agent)| (*i, agent.catch_up().len())).collect()
    }

    /// Waits until each running agent reports this about agent `i`, after its mark. Returns the lines.
    fn await_event(&mut self, marks: &BTreeMap<usize, usize>, event: &str, i: usize) -> Vec<Value> {
        let wanted = |line: &Value| line["event"] == event && line["node"] == name(i);
        self.agents.iter_mut().map(|(by, agent)| agent.until_from(marks[by], event, wanted)).collect()
    }

    fn replace(&mut self, traffic: &Traffic, i: usize, program: &Path) {
        traffic.restart_begins(i);
        let marks = self.marks();
        post(&file(&self.site, i, "admin"), "/leave", r#"{"restart_within_ms": 60000}"#).expect("it leaves");
        let (code, lines, log) = self.agents.remove(&i).expect("it runs").wait();
        assert_eq!(code, Some(0), "{log}");
        self.ended.extend(lines);
        self.await_event(&marks, "away", i);
        self.come_back(traffic, i, program);
    }

    fn kill(&mut self, traffic: &Traffic, i: usize, program: &Path) {
        traffic.restart_begins(i);
        let marks = self.marks();
        let mut agent = self.agents.remove(&i).expect("it runs");
        // An agent acknowledges a message before it prints it, and the judge expects to see these.
        for text in traffic.last_undisturbed_to(i) {
            agent.until_from(0, &text, |line| line["text"] == text);
        }
        agent.signal(Signal::KILL);
        self.ended.extend(agent.wait().1);
        let verdicts = self.await_event(&marks, "failed", i);
        let last = verdicts.iter().filter_map(|verdict| verdict["incarnation"].as_u64()).max();
        self.killed.push((name(i).into(), last.expect("an incarnation")));
        self.come_back(traffic, i, program);
    }

    fn come_back(&mut self, traffic: &Traffic, i: usize, program: &Path) {
        self.lock.await_holder_without(i);
        self.keys.forget(i);
        self.start(i, program, &[]);
        self.await_members(i);
        traffic.restart_ends(i);
        self.keys.write();
        self.keys.await_convergence();
    }

    /// Cuts two agents off from the others until each side suspects the other, which is within the failure timeout.
    fn partition(&mut self, traffic: &Traffic, apart: [usize; 2]) {
        let marks = self.marks();
        apart.iter().for_each(|i| self.lan.switch(i + 1, 1));
        self.keys.write();
        for (i, agent) in &mut self.agents {
            agent.until_from(marks[i], "suspected", |line| line["event"] == "suspected");
        }
        apart.iter().for_each(|i| self.lan.switch(i + 1, 0));
        traffic.await_all_pairs();
        self.keys.await_convergence();
    }

    /// Stops all agents; returns every line that any process wrote.
    fn end(&mut self) -> Vec<Value> {
        self.agents.values().for_each(|agent| agent.signal(Signal::TERM));
        let last = std::mem::take(&mut self.agents).into_values().flat_map(|agent| agent.wait().1);
        self.ended.drain(..).chain(last).collect()
    }
}

#[test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
fn a_cluster_rolls_forward_and_back_under_load_with_a_held_lock_and_member_keys() {
    let mut fleet = Fleet::new();
    let old = previous();
    let new = current();
    (0..NODES).for_each(|i| fleet.start(i, &old, &["--join", &format!("{}:7000", Lan::ip(1))]));
    (0..NODES).for_each(|i| fleet.await_members(i));
    let traffic = Traffic::begin(sockets(&fleet.site));
    traffic.await_all_pairs();
    fleet.keys.write();
    fleet.keys.await_convergence();
    // Forward, an old agent is killed; on the way back, a new one. Each side of the partition has both versions.
    for (from, to) in [(&old, &new), (&new, &old)] {
        for i in 0..NODES {
            // In turn the holder restarts, and a voter under a holder of the other version. The last agent has only
            // the other version to pass the lock to.
            fleet.lock.hand_to(i - i % 2);
            fleet.replace(&traffic, i, to);
            if i == 1 {
                fleet.lock.hand_to(NODES - 1);
                fleet.kill(&traffic, NODES - 1, from);
                fleet.lock.hand_to(1);
                fleet.partition(&traffic, [1, 2]);
            }
        }
    }
    let services = format!(
        "; {} terms of a lock, one at a time, with rising tokens; all read {} batches of keys",
        fleet.lock.end(),
        fleet.keys.batches
    );
    let (rounds, lines) = (traffic.end(), fleet.end());
    let was_killed = |line: &Value| {
        let is_it = |(node, last): &(Value, u64)| line["node"] == *node && line["incarnation"] == *last;
        fleet.killed.iter().any(is_it)
    };
    let wrong: Vec<&Value> = lines.iter().filter(|line| line["event"] == "failed" && !was_killed(line)).collect();
    assert!(wrong.is_empty(), "running nodes were declared failed: {wrong:#?}");
    checked(NODES, &(judge(&rounds, &lines) + &services));
}

/// Between two agents that run, everything arrives. During a restart a sender may be told of a failure, but what it is
/// told was delivered has arrived. Nothing arrives twice.
fn judge(rounds: &[Round], lines: &[Value]) -> String {
    let mut arrived: BTreeMap<&str, usize> = BTreeMap::new();
    for text in lines.iter().filter(|line| line["event"] == "message").filter_map(|line| line["text"].as_str()) {
        *arrived.entry(text).or_default() += 1;
    }
    for round in rounds {
        let times = arrived.get(round.text.as_str()).copied().unwrap_or(0);
        assert!(!round.undisturbed || (round.delivered.is_ok() && round.answered.is_ok()), "{round:?}");
        // A process that is killed may not have printed what it had just received.
        let may_be_unprinted = !round.undisturbed && round.to == NODES - 1;
        assert!(
            times == 1 || (times == 0 && (round.delivered.is_err() || may_be_unprinted)),
            "{times} times: {round:?}"
        );
    }
    let undisturbed = rounds.iter().filter(|round| round.undisturbed).count();
    let refused = rounds.iter().filter(|round| round.delivered.is_err()).count();
    let disturbed = rounds.len() - undisturbed;
    format!(
        "10 restarts, 2 kills, 2 partitions: {undisturbed} messages and as many requests between running nodes, none \
         lost; of {disturbed} from or to a restarting one, {refused} reported as failed; no running node declared failed"
    )
}
