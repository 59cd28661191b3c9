//! The members of a trial's cluster, as child processes on loopback.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The bound of every wait.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Processes by name, and a directory for their files. Dropping it kills them and removes it. Its errors name the
/// process, and have its log if it has ended.
#[derive(Debug)]
pub struct Processes {
    running: BTreeMap<String, Child>,
    dir: TempDir,
}

fn absent(name: &str) -> io::Error {
    io::Error::other(format!("{name} does not run"))
}

impl Processes {
    /// None runs yet.
    pub fn new() -> io::Result<Self> {
        Ok(Self { running: BTreeMap::new(), dir: tempfile::tempdir()? })
    }

    /// The directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A command with the variables of a member, except for its credentials.
    #[must_use]
    pub fn member(&self, program: &Path, name: &str, seed: SocketAddr, voters: &[&str]) -> Command {
        let mut command = Command::new(program);
        // The user's own variables may describe a real cluster.
        command.env_clear().envs(std::env::vars_os().filter(|(key, _)| !key.to_string_lossy().starts_with("CLUSTER_")));
        command.env("CLUSTER_NAME", name).env("CLUSTER_BIND", "127.0.0.1:0").env("CLUSTER_JOIN", seed.to_string());
        command.env("CLUSTER_RUNTIME_DIR", self.dir().join("run"));
        if voters.contains(&name) {
            command.env("CLUSTER_ROSTER", voters.join(","));
            command.env("CLUSTER_STATE", self.dir().join(format!("{name}.json")));
        }
        command
    }

    /// Starts a process, whose standard error goes to its log.
    pub fn spawn(&mut self, name: &str, command: &mut Command) -> io::Result<()> {
        let spawned = command.stderr(File::create(self.log_path(name))?).kill_on_drop(true).spawn();
        let program = command.as_std().get_program().display();
        let child = spawned.map_err(|error| io::Error::other(format!("cannot run {program} as {name}: {error}")))?;
        self.running.insert(name.to_owned(), child);
        Ok(())
    }

    /// Waits for the first line of a process whose standard output is piped.
    pub async fn first_line(&mut self, name: &str) -> io::Result<String> {
        let output = self.running.get_mut(name).and_then(|child| child.stdout.take()).ok_or_else(|| absent(name))?;
        let line = timeout(PATIENCE, BufReader::new(output).lines().next_line()).await.unwrap_or(Ok(None))?;
        line.ok_or_else(|| self.failure(name, "did not start"))
    }

    /// The names of those that run.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.running.keys().map(String::as_str)
    }

    /// The id of a process, if it runs.
    #[must_use]
    pub fn pid(&self, name: &str) -> Option<u32> {
        self.running.get(name)?.id()
    }

    /// Sends a signal.
    pub fn signal(&self, name: &str, signal: Signal) -> io::Result<()> {
        let pid = self.pid(name).and_then(|id| Pid::from_raw(id as i32)).ok_or_else(|| absent(name))?;
        Ok(kill_process(pid, signal)?)
    }

    /// Closes the standard input of a process, and waits for its end.
    pub async fn wait(&mut self, name: &str) -> io::Result<ExitStatus> {
        let mut child = self.running.remove(name).ok_or_else(|| absent(name))?;
        timeout(PATIENCE, child.wait()).await.unwrap_or_else(|_elapsed| Err(self.failure(name, "does not end")))
    }

    /// Fails if a process has ended by itself, or if one of its tasks has panicked.
    pub fn check_alive(&mut self) -> io::Result<()> {
        for name in Vec::from_iter(self.running.keys().cloned()) {
            let has_ended = self.running.get_mut(&name).expect("it is listed").try_wait()?.is_some();
            if has_ended || self.log(&name)?.contains("panicked") {
                return Err(self.failure(&name, "has ended or panicked"));
            }
        }
        Ok(())
    }

    /// What a process has written to its standard error.
    pub fn log(&self, name: &str) -> io::Result<String> {
        fs::read_to_string(self.log_path(name))
    }

    /// An error that says what has happened to a process, with its log.
    #[must_use]
    pub fn failure(&self, name: &str, what: &str) -> io::Error {
        let log = fs::read_to_string(self.log_path(name)).unwrap_or_default();
        io::Error::other(format!("{name} {what}:\n{}", log.trim()))
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}.log"))
    }
}
