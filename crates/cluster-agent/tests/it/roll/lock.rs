//! One lock for which `cluster lock` contends at every agent. The kernel is the witness: each job also takes a file
//! lock, which it keeps until its process ends, so a job that finds the file locked has overlapped with another.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use outside_tools::KilledOnDrop;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

use crate::agent::{TIMEOUT, command_of_by, within};

/// Appends a [`Term`] to the file `terms`, and holds on.
const JOB: &str = r#"exec 9>>terms
if flock --nonblock 9; then alone=true; else alone=false; fi
echo "{\"agent\": $AGENT, \"token\": $CLUSTER_LOCK_TOKEN, \"alone\": $alone, \"client\": $CLIENT}" >&9
exec sleep 1000"#;

#[derive(Debug, Deserialize)]
struct Term {
    agent: usize,
    token: u64,
    alone: bool,
    /// The process id of its `cluster lock`.
    client: u32,
}

/// A `cluster lock`. Killed when dropped, and its job with it.
struct Client(KilledOnDrop);

impl Client {
    fn is_running(&mut self) -> bool {
        self.0.0.try_wait().expect("it can be waited for").is_none()
    }

    /// Unlike a kill, this ends the job before the lock is released.
    fn stop(mut self) {
        if self.is_running() {
            kill_process(Pid::from_child(&self.0.0), Signal::TERM).expect("the signal is sent");
        }
        within(TIMEOUT, || if self.is_running() { Err("`cluster lock` does not end".into()) } else { Ok(()) });
    }
}

pub(super) struct Lock {
    dir: tempfile::TempDir,
    /// The clients stay at this version, as scripts do that outlive an upgrade of their agent.
    program: PathBuf,
    sockets: Vec<PathBuf>,
    clients: BTreeMap<usize, Client>,
}

impl Lock {
    pub(super) fn new(program: &Path, sockets: Vec<PathBuf>) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(dir.path().join("terms"), "").expect("written");
        Self { dir, program: program.to_owned(), sockets, clients: BTreeMap::new() }
    }

    /// Makes this agent the holder, with a client waiting at every other one.
    pub(super) fn hand_to(&mut self, holder: usize) {
        let others = self.all_but(holder);
        others.iter().filter_map(|agent| self.clients.remove(agent)).for_each(Client::stop);
        self.await_holder_among(&[holder]);
        others.into_iter().for_each(|agent| self.contend(agent));
    }

    /// Waits until the lock is held although this agent is down.
    pub(super) fn await_holder_without(&mut self, down: usize) {
        self.await_holder_among(&self.all_but(down));
    }

    /// Ends all clients, and returns the number of terms.
    pub(super) fn end(&mut self) -> usize {
        std::mem::take(&mut self.clients).into_values().for_each(Client::stop);
        self.checked_terms().len()
    }

    fn all_but(&self, one: usize) -> Vec<usize> {
        (0..self.sockets.len()).filter(|agent| *agent != one).collect()
    }

    fn await_holder_among(&mut self, agents: &[usize]) {
        within(TIMEOUT, || {
            agents.iter().for_each(|agent| self.contend(*agent));
            match self.checked_terms().last() {
                Some(term) if agents.contains(&term.agent) && self.clients[&term.agent].0.0.id() == term.client => {
                    Ok(())
                }
                last => Err(format!("none of the agents {agents:?} holds the lock; the last term is {last:?}")),
            }
        });
    }

    /// Starts a client at this agent, unless one runs: a client ends with its term, or with its agent.
    fn contend(&mut self, agent: usize) {
        if self.clients.get_mut(&agent).is_some_and(Client::is_running) {
            return;
        }
        // The job's parent is a watcher, so `$PPID` does not name the client.
        let mut command = command_of_by(&self.program, "sh", &["-c", r#"export CLIENT=$$; exec "$0" "$@""#]);
        command.args(["lock", "job", "--admin"]).arg(&self.sockets[agent]).args(["--", "sh", "-c", JOB]);
        command.env("AGENT", agent.to_string()).current_dir(self.dir.path()).stdin(Stdio::null());
        self.clients.insert(agent, Client(KilledOnDrop(command.spawn().expect("it starts"))));
    }

    /// The terms so far, none of which overlap, and whose tokens rise.
    fn checked_terms(&self) -> Vec<Term> {
        let text = std::fs::read_to_string(self.dir.path().join("terms")).expect("it can be read");
        let whole_lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let terms: Vec<Term> = whole_lines.map(|line| serde_json::from_str(line).expect(line)).collect();
        assert!(terms.iter().all(|term| term.alone), "two jobs ran at once:\n{text}");
        assert!(terms.is_sorted_by(|earlier, later| earlier.token < later.token), "a token did not rise:\n{text}");
        terms
    }
}
