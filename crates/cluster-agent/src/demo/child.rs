//! An agent as a child process: started, read, signalled, and always ended.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// A line that an agent wrote.
#[derive(Debug)]
pub(super) struct Heard {
    /// The agent's index in the list.
    pub(super) agent: usize,
    /// When it was read.
    pub(super) at: Instant,
    /// The parsed line; `null` at the end of the output.
    pub(super) line: Value,
}

/// A running agent. It is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) name: String,
    process: Child,
    reader: JoinHandle<()>,
}

impl Agent {
    /// Starts an agent on a free port; its lines go to `heard`.
    pub(super) fn start(
        place: usize,
        name: String,
        pki: &Path,
        join: Option<&str>,
        heard: mpsc::Sender<Heard>,
    ) -> Result<Self, Failure> {
        let program =
            std::env::current_exe().map_err(|e| Failure::new(format!("cannot locate this executable: {e}")))?;
        let mut command = Command::new(program);
        command.args(["agent", "--name", &name, "--bind", "127.0.0.1:0", "--profile", "lan", "--events", "json"]);
        command.arg("--pki").arg(pki);
        command.args(["--admin", "127.0.0.1:0"]);
        command.args(join.into_iter().flat_map(|join| ["--join", join]));
        // The timeline already tells what happens; the agents' logs would repeat it.
        if std::env::var_os("CLUSTER_LOG").is_none() {
            command.env("CLUSTER_LOG", "error");
        }
        // Settings in the environment are meant for the user's own agents.
        for (key, _) in std::env::vars().filter(|(key, _)| key.starts_with("CLUSTER_") && key != "CLUSTER_LOG") {
            command.env_remove(key);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        // Keeps a terminal's Ctrl-C from the agents: the demo ends them itself.
        command.process_group(0);
        let mut process = command.spawn().map_err(|e| Failure::new(format!("{name} cannot be started: {e}")))?;
        let output = process.stdout.take().ok_or_else(|| Failure::new("cannot capture the agent's output"))?;
        #[expect(clippy::disallowed_methods, reason = "ends with the child's output; aborted on drop")]
        let reader = tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            loop {
                let line = match lines.next_line().await {
                    Ok(Some(line)) => serde_json::from_str(&line).unwrap_or(Value::String(line)),
                    Ok(None) | Err(_) => Value::Null,
                };
                let end = line.is_null();
                let sent = heard.send(Heard { agent: place, at: Instant::now(), line }).await;
                if end || sent.is_err() {
                    return;
                }
            }
        });
        Ok(Self { name, process, reader })
    }

    /// Sends a signal; has no effect on a process that has ended.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
            // The process may end just before the signal, but its id is not reused until it has been waited for.
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits for the process and checks its exit code. Kills it after `timeout`.
    pub(super) async fn wait(&mut self, timeout: Duration) -> Result<(), String> {
        match tokio::time::timeout(timeout, self.process.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("{} ended with {status}", self.name)),
            Ok(Err(e)) => Err(format!("cannot wait for {}: {e}", self.name)),
            Err(_elapsed) => {
                // Kills and waits. If that fails, there is nothing else to try.
                let _ = self.process.kill().await;
                Err(format!("{} did not end within {timeout:?} and was killed", self.name))
            }
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
