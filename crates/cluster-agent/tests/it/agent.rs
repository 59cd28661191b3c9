//! Agents as child processes. They are always ended, and every wait for their output has a limit.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::iter::repeat_with;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use outside_tools::{KilledOnDrop, wait};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::Value;

pub(crate) use outside_tools::stage::{checked, nodes_or};

/// Longer than anything may take on a loaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

const ANY_PORT: &str = "127.0.0.1:0";

/// The agent of this build.
pub(crate) fn current() -> PathBuf {
    env!("CARGO_BIN_EXE_cluster").into()
}

pub(crate) fn cluster_command() -> Command {
    command_of(&current())
}

/// Another program of this build, by its path from the directory of `cluster`.
pub(crate) fn built(program: &str) -> PathBuf {
    let path = current().with_file_name(program);
    assert!(path.exists(), "{} is not built: run this test through `cargo xtask`", path.display());
    path
}

/// The same for an agent of any version.
pub(crate) fn command_of(agent: &Path) -> Command {
    let mut command = Command::new(agent);
    for (key, _) in std::env::vars().filter(|(key, _)| key.starts_with("CLUSTER_")) {
        command.env_remove(key);
    }
    // No test may take or ask the default socket of the user who runs it.
    command.env("CLUSTER_RUNTIME_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/absent"));
    // Most tests change things through the loopback address.
    command.env("CLUSTER_ADMIN_ROLE", "operate");
    command
}

/// The same command, started through another program.
pub(crate) fn cluster_command_by(program: &str, args: &[&str]) -> Command {
    command_of_by(&current(), program, args)
}

pub(crate) fn command_of_by(agent: &Path, program: &str, args: &[&str]) -> Command {
    let agent = command_of(agent);
    let mut command = Command::new(program);
    for (key, value) in agent.get_envs() {
        match value {
            Some(value) => command.env(key, value),
            None => command.env_remove(key),
        };
    }
    command.args(args).arg(agent.get_program());
    command
}

pub(crate) fn cluster(args: &[&str]) -> Output {
    cluster_command().args(args).output().expect("the binary runs")
}

/// Lets the whole span pass, for checks that something does not happen.
pub(crate) fn rest(span: Duration) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        // A leftover unpark token wakes it early.
        std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
    }
}

/// Waits until `look` returns `Ok`, and returns how long that took. Its last error says what was seen instead.
#[track_caller]
pub(crate) fn within(timeout: Duration, look: impl FnMut() -> Result<(), String>) -> Duration {
    let began = Instant::now();
    wait::until_blocking(timeout, Duration::from_millis(50), look);
    began.elapsed()
}

/// For [`within`]: whether a text has these words.
pub(crate) fn has(said: String, words: &str) -> Result<(), String> {
    if said.contains(words) { Ok(()) } else { Err(format!("no {words:?} in {said}")) }
}

/// A new token, from the command that makes one.
pub(crate) fn new_token() -> String {
    text(&cluster(&["token", "new"]).stdout).trim_end().to_owned()
}

/// The file that keeps an agent's output, if it is to be kept: one for each start of the agent.
fn kept(name: &str, kind: &str) -> Option<File> {
    let dir = PathBuf::from(std::env::var_os("INTEGRATION_OUTPUT")?);
    let mut path = dir.join(format!("{name}.{kind}"));
    let mut start = 1;
    while path.exists() {
        start += 1;
        path = dir.join(format!("{name}-{start}.{kind}"));
    }
    File::create(path).ok()
}

/// Reads an agent's output line by line, saves it if it is to be kept, and passes it on.
fn read<T: Send + 'static>(
    stream: impl std::io::Read + Send + 'static,
    mut kept: Option<File>,
    understand: impl Fn(String) -> T + Send + 'static,
) -> Receiver<T> {
    let (sender, lines) = sync_channel(100_000);
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if let Some(file) = &mut kept {
                let _ = writeln!(file, "{line}");
            }
            if sender.send(understand(line)).is_err() {
                return;
            }
        }
    });
    lines
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A directory with a certificate authority, and the agents started in it.
pub(crate) struct Site {
    pub(crate) dir: tempfile::TempDir,
    /// The agent that is started.
    pub(crate) program: PathBuf,
}

impl Site {
    pub(crate) fn new(cluster_name: &str) -> Self {
        Self::of(&current(), cluster_name)
    }

    pub(crate) fn of(program: &Path, cluster_name: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let site = Self { dir, program: program.to_owned() };
        let init = ["pki", "init", "pki", "--cluster", cluster_name];
        let made = command_of(program).args(init).current_dir(site.dir.path()).output().expect("the binary runs");
        assert!(made.status.success(), "{}", text(&made.stderr));
        site
    }

    pub(crate) fn pki(&self) -> PathBuf {
        self.dir.path().join("pki")
    }

    /// Starts an agent and waits until it is ready.
    pub(crate) fn agent(&self, name: &str, args: &[&str]) -> Agent {
        let agent = self.spawn(name, ANY_PORT, args);
        agent.ready()
    }

    /// Starts `count` agents that join through the first, and waits until each knows all others.
    pub(crate) fn cluster(&self, count: usize, args: &[&str]) -> Vec<Agent> {
        Self::cluster_by(count, args, |name, args| self.spawn(name, ANY_PORT, args))
    }

    /// The same for agents that will restart at their addresses. The kernel may give a port that it has chosen to
    /// another process while the agent is down, so each port 0, also in `args`, becomes one that it never chooses.
    pub(crate) fn cluster_on_fixed_ports(&self, count: usize, args: &[&str]) -> Vec<Agent> {
        // A port counts as free until its agent has bound it.
        let mut taken = BTreeSet::new();
        let mut ports = repeat_with(|| outside_tools::free_port().expect("a port")).filter(|port| taken.insert(*port));
        let mut fixed = |arg: &str| match arg {
            ANY_PORT => format!("127.0.0.1:{}", ports.next().expect("no end")),
            other => other.to_owned(),
        };
        Self::cluster_by(count, args, |name, args| {
            let args = Vec::from_iter(args.iter().copied().map(&mut fixed));
            self.spawn(name, &fixed(ANY_PORT), &Vec::from_iter(args.iter().map(String::as_str)))
        })
    }

    fn cluster_by(count: usize, args: &[&str], mut spawn: impl FnMut(&str, &[&str]) -> Agent) -> Vec<Agent> {
        let mut agents = vec![spawn("n1", args).ready()];
        let seed = agents[0].bind.clone();
        let joining = [args, &["--join", &seed]].concat();
        let rest: Vec<Agent> = (2..=count).map(|i| spawn(&format!("n{i}"), &joining)).collect();
        agents.extend(rest.into_iter().map(Agent::ready));
        let names: Vec<String> = agents.iter().map(|agent| agent.name.clone()).collect();
        for agent in &mut agents {
            let own = agent.name.clone();
            for other in names.iter().filter(|name| **name != own) {
                agent.until(&format!("joined {other}"), |line| line["event"] == "joined" && line["node"] == **other);
            }
        }
        agents
    }

    pub(crate) fn spawn(&self, name: &str, bind: &str, args: &[&str]) -> Agent {
        let mut command = command_of(&self.program);
        // A voter needs a state file, except in the profile `local`. A `--state` among the arguments wins over this one.
        if args.iter().any(|arg| arg.starts_with("--roster")) && !args.iter().any(|arg| arg.ends_with("local")) {
            command.env("CLUSTER_STATE", self.dir.path().join(format!("{name}.json")));
        }
        self.spawn_with(command, name, bind, args)
    }

    /// Starts an agent with a command that may run it through other programs.
    pub(crate) fn spawn_with(&self, mut command: Command, name: &str, bind: &str, args: &[&str]) -> Agent {
        command.args(["agent", "--name", name, "--bind", bind, "--events", "json"]).arg("--pki").arg(self.pki());
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Agent::new(name, command)
    }
}

/// A running agent. Killed when dropped.
pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) bind: String,
    pub(crate) admin: Option<String>,
    /// All lines of its output so far.
    pub(crate) said: Vec<Value>,
    child: KilledOnDrop,
    lines: Receiver<Value>,
    errors: Receiver<String>,
}

impl Agent {
    /// Starts a command that already has all its arguments, and waits for the first line.
    pub(crate) fn run(name: &str, mut command: Command) -> Self {
        command.env("CLUSTER_EVENTS", "json").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self::new(name, command).ready()
    }

    pub(crate) fn new(name: &str, mut command: Command) -> Self {
        let mut child = command.spawn().expect("the agent starts");
        let json = |line: String| serde_json::from_str(&line).unwrap_or_else(|_| panic!("not JSON: {line}"));
        let lines = read(child.stdout.take().expect("piped"), kept(name, "events"), json);
        let errors = read(child.stderr.take().expect("piped"), kept(name, "log"), |line| line);
        let name = name.to_owned();
        Self { name, bind: String::new(), admin: None, said: Vec::new(), child: KilledOnDrop(child), lines, errors }
    }

    /// Waits for the first line, which must be `ready`.
    pub(crate) fn ready(mut self) -> Self {
        let ready = self.until("ready", |_| true);
        assert_eq!(ready["event"], "ready", "the first line of {}", self.name);
        assert_eq!(ready["node"], self.name.as_str());
        self.bind = ready["bind"].as_str().expect("an address").to_owned();
        self.admin = ready["admin"].as_str().map(str::to_owned);
        self
    }

    /// The first line that satisfies `wanted`.
    pub(crate) fn until(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.until_from(0, what, wanted)
    }

    /// The same, after skipping `from` lines.
    pub(crate) fn until_from(&mut self, from: usize, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.until_within(TIMEOUT, from, what, wanted)
    }

    /// The same, with a timeout.
    pub(crate) fn until_within(
        &mut self,
        timeout: Duration,
        from: usize,
        what: &str,
        wanted: impl Fn(&Value) -> bool,
    ) -> Value {
        if let Some(line) = self.said.iter().skip(from).find(|line| wanted(line)) {
            return line.clone();
        }
        let deadline = Instant::now() + timeout;
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.said.push(line.clone());
                    if wanted(&line) {
                        return line;
                    }
                }
                Err(RecvTimeoutError::Timeout) => panic!("{} did not say {what}; {:#?}", self.name, self.said),
                Err(RecvTimeoutError::Disconnected) => {
                    panic!(
                        "{} ended without saying {what}: {:?}",
                        self.name,
                        self.errors.try_iter().collect::<Vec<_>>()
                    )
                }
            }
        }
    }

    pub(crate) fn until_event(&mut self, event: &str, node: &str) -> Value {
        self.until(&format!("{event} {node}"), |line| line["event"] == event && line["node"] == node)
    }

    /// Waits for a line in its log.
    pub(crate) fn until_error(&self, words: &str) {
        let deadline = Instant::now() + TIMEOUT;
        let mut logged = Vec::new();
        while let Ok(line) = self.errors.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            if line.contains(words) {
                return;
            }
            logged.push(line);
        }
        panic!("{} did not log {words:?}; {logged:#?}", self.name);
    }

    /// Reads the output that has arrived since the last call.
    pub(crate) fn catch_up(&mut self) -> &[Value] {
        let new: Vec<Value> = self.lines.try_iter().collect();
        self.said.extend(new);
        &self.said
    }

    /// Returns the output since the last call, and forgets it.
    pub(crate) fn take_said(&mut self) -> Vec<Value> {
        self.catch_up();
        // The log is saved elsewhere; drained here so that its pipe never fills up.
        self.errors.try_iter().for_each(drop);
        std::mem::take(&mut self.said)
    }

    pub(crate) fn has_said(&mut self, event: &str) -> bool {
        self.catch_up().iter().any(|line| line["event"] == event)
    }

    /// The id of its process.
    pub(crate) fn id(&self) -> u32 {
        self.child.0.id()
    }

    /// Sends a signal. After SIGSTOP, waits until all threads have stopped.
    pub(crate) fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.0.id()).expect("a process id");
        let process = Pid::from_raw(id).expect("a process id");
        kill_process(process, signal).expect("the signal is sent");
        if signal == Signal::STOP {
            waitpid(Some(process), WaitOptions::UNTRACED).expect("it stops");
        }
    }

    /// Waits for its end; returns the exit code, the remaining output and the log.
    pub(crate) fn wait(mut self) -> (Option<i32>, Vec<Value>, String) {
        let running = format!("{} does not end; it said {:#?}", self.name, self.said);
        let ended = || self.child.0.try_wait().expect("it can be waited for").ok_or(&running);
        let status = wait::until_blocking(TIMEOUT, Duration::from_millis(10), ended);
        self.said.extend(self.lines.iter());
        let errors: Vec<String> = self.errors.iter().collect();
        (status.code(), self.said, errors.join("\n"))
    }
}

/// The temporary files left in a directory.
pub(crate) fn temporary_files(dir: &Path) -> Vec<String> {
    let names = std::fs::read_dir(dir).expect("it can be read").map(|e| e.expect("an entry").file_name());
    names.map(|name| name.to_string_lossy().into_owned()).filter(|name| name.contains("tmp")).collect()
}
