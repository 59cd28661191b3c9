//! The machines a to f. Each has a network, a small disk, and settings that last from one start of its agent to the
//! next. A string of names, such as "abd", stands for several.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use cluster_testkit::internal::lan::{Lan, run};
use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, built, cluster_command, command_of_by, text, within};
use crate::locks::started;

pub(super) const MACHINES: &str = "abcdef";

/// The place of one more machine.
const DATABASE: usize = MACHINES.len() + 1;

pub(super) struct Fleet {
    pub(super) lan: Lan,
    pub(super) site: Site,
    pub(super) agents: BTreeMap<char, Agent>,
    pub(super) profile: &'static str,
    /// With it, the machines run `counter serve` instead of the agent.
    database: Option<Agent>,
}

impl Fleet {
    /// No agent runs yet.
    pub(super) fn new() -> Self {
        let fleet = Self {
            lan: Lan::new(DATABASE),
            site: Site::new("prod"),
            agents: BTreeMap::new(),
            profile: "local",
            database: None,
        };
        for name in MACHINES.chars() {
            fs::create_dir_all(path(name, "disk")).expect("made");
            run(&format!("mount -t tmpfs -o size=64k none {}", path(name, "disk").display()));
            fleet.configure(name, "");
        }
        fleet
    }

    /// The voters a, b and c, after their first election.
    pub(super) fn of_three() -> Self {
        Self::new().with_three_voters()
    }

    /// The same with processes of `examples/counter`, and no agent.
    pub(super) fn of_three_counters() -> Self {
        let mut fleet = Self::new();
        fleet.database = Some(Agent::run("database", fleet.counter("database", DATABASE, &["database"])));
        fleet.with_three_voters()
    }

    fn with_three_voters(mut self) -> Self {
        "abc".chars().for_each(|name| self.start_with(name, "a,b,c"));
        self.hold('c').release();
        self.until_no_problem("abc");
        self
    }

    fn counter(&self, name: &str, place: usize, args: &[&str]) -> Command {
        let mut command = command_of_by(&built("counter"), "ip", &["netns", "exec", &format!("n{place}")]);
        command.args(args).env("CLUSTER_NAME", name).env("CLUSTER_BIND", format!("{}:7000", Lan::ip(place)));
        command.env("CLUSTER_PKI", self.site.pki()).env("CLUSTER_PROFILE", self.profile);
        command.env("CLUSTER_METRICS", "127.0.0.1:8002");
        command
    }

    /// Sets the roster for the next start.
    pub(super) fn configure(&self, name: char, roster: &str) {
        fs::write(path(name, "agent.env"), format!("CLUSTER_ROSTER={roster}\n")).expect("written");
    }

    pub(super) fn start_with(&mut self, name: char, roster: &str) {
        self.configure(name, roster);
        self.start(name);
    }

    pub(super) fn start(&mut self, name: char) {
        let address = |name| format!("{}:7000", Lan::ip(place(name)));
        let mut command = match self.database {
            Some(_) => self.counter(&name.to_string(), place(name), &["serve", "--shards=32"]),
            None => command_of_by(&self.site.program, "ip", &["netns", "exec", &format!("n{}", place(name))]),
        };
        let settings = fs::read_to_string(path(name, "agent.env")).expect("it can be read");
        command.envs(settings.lines().filter_map(|line| line.split_once('=')));
        command.env("CLUSTER_ADMIN", path(name, "admin")).env("CLUSTER_STATE", path(name, "disk/state.json"));
        command.env("CLUSTER_JOIN", Vec::from_iter(self.agents.keys().copied().map(address)).join(","));
        command.env("CLUSTER_LOG", "info");
        if let Some(database) = &self.database {
            command.env("CLUSTER_JOIN", &database.bind);
            self.agents.insert(name, Agent::run(&name.to_string(), command));
            return;
        }
        let agent = self.site.spawn_with(command, &name.to_string(), &address(name), &["--profile", self.profile]);
        self.agents.insert(name, agent.ready());
    }

    /// Does nothing if the agent is not running.
    pub(super) fn stop(&mut self, name: char, signal: Signal) {
        if let Some(agent) = self.agents.remove(&name) {
            agent.signal(signal);
            agent.signal(Signal::CONT);
            agent.wait();
        }
    }

    pub(super) fn switch(&self, name: char, switch: usize) {
        self.lan.switch(place(name), switch);
    }

    pub(super) fn state(&self, name: char) -> Option<Vec<u8>> {
        fs::read(path(name, "disk/state.json")).ok()
    }

    pub(super) fn set_state(&self, name: char, state: Option<&[u8]>) {
        let file = path(name, "disk/state.json");
        match state {
            Some(state) => fs::write(file, state).expect("written"),
            None => run(&format!("rm -f {}", file.display())),
        }
    }

    pub(super) fn set_disk_full(&self, name: char, is_full: bool) {
        let written = fs::write(path(name, "disk/filler"), vec![1; if is_full { 100_000 } else { 0 }]);
        assert_eq!(written.is_err(), is_full);
    }

    /// Tells the running agents, and their next starts.
    pub(super) fn change_roster(&self, names: &str, roster: &str) {
        for name in names.chars() {
            self.configure(name, roster);
            let done = self.run(name, &format!("roster {roster}"));
            assert!(done.status.success(), "{done:?}");
        }
    }

    pub(super) fn run(&self, name: char, line: &str) -> Output {
        client(name, line).output().expect("it runs")
    }

    /// Waits until the output of a command is as wanted on each machine.
    #[track_caller]
    pub(super) fn until_said(&self, names: &str, line: &str, is_wanted: impl Fn(&str) -> bool) {
        let caller = std::panic::Location::caller();
        for name in names.chars() {
            within(TIMEOUT, || {
                let said = text(&self.run(name, line).stdout);
                if is_wanted(&said) { Ok(()) } else { Err(format!("{caller}: `cluster {line}` on {name} says {said}")) }
            });
        }
    }

    pub(super) fn until_ready(&self, name: char) {
        self.until_said(&name.to_string(), "health", |said| said.starts_with("ready"));
    }

    /// Waits until health has nothing to say about voters.
    #[track_caller]
    pub(super) fn until_no_problem(&self, names: &str) {
        self.until_said(names, "health", |said| {
            said.starts_with("ready") && !said.contains("vote") && !said.contains("roster")
        });
    }

    #[track_caller]
    pub(super) fn until_all_vote(&self, names: &str, roster: &str) {
        self.until_said(names, "leaders", |said| {
            said.starts_with(&format!("roster: {roster}\n")) && !said.contains("missing")
        });
    }

    /// Waits for the lock `job`.
    pub(super) fn hold(&self, name: char) -> Holder {
        let mut command = client(name, "lock job -- sh -c");
        command.arg("echo $CLUSTER_LOCK_TOKEN; exec sleep 300");
        let mut client = started(command);
        Holder { token: client.until("its token", Value::is_u64).as_u64().expect("a token"), client }
    }
}

impl Drop for Fleet {
    #[expect(clippy::print_stdout, reason = "explains a failure")]
    fn drop(&mut self) {
        for name in self.agents.keys().filter(|_| std::thread::panicking()) {
            let [health, leaders] = ["health", "leaders"].map(|line| text(&self.run(*name, line).stdout));
            println!("--- {name}: {health}{leaders}");
        }
    }
}

/// A `cluster lock` whose command runs.
pub(super) struct Holder {
    client: Agent,
    token: u64,
}

impl Holder {
    /// Checks that the term has lasted until now, and returns its token.
    #[track_caller]
    pub(super) fn release(self) -> u64 {
        self.client.signal(Signal::TERM);
        let (code, _, errors) = self.client.wait();
        assert_eq!(code, Some(128 + 15), "the term has not lasted: {errors}");
        self.token
    }
}

/// A command of the `cluster` binary that asks a machine's agent.
pub(super) fn client(name: char, line: &str) -> Command {
    let mut command = cluster_command();
    command.args(line.split(' ')).env("CLUSTER_ADMIN", path(name, "admin"));
    command
}

/// `/run` belongs to this test alone: [`Lan::new`] has mounted it.
pub(super) fn path(name: char, file: &str) -> PathBuf {
    format!("/run/{name}/{file}").into()
}

pub(super) fn place(name: char) -> usize {
    MACHINES.find(name).expect("a machine") + 1
}
