//! A child process and all that descend from it. This process is their subreaper, so none can leave the tree, whatever
//! group, session or user it takes, and all have ended exactly when no child is left.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::{Process, Stat};
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

use super::tree;

/// A process can fork between the search and the signal, so both are repeated: for a second in all.
const KILL_ROUNDS: usize = 100;
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// How many survivors are named.
const NAMED_MAX: usize = 8;

pub(super) struct Descendants {
    child: Pid,
    /// When the child began, in clock ticks. Older children were inherited, as after `sidecar & exec cluster lock`.
    began: u64,
    status: Option<ExitStatus>,
    changes: unix::Signal,
}

impl Descendants {
    pub(super) fn spawn(mut command: Command) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::new(format!("cannot start a process through /proc/self/exe: {error}"));
        set_child_subreaper(true).map_err(|error| failed(error.into()))?;
        let changes = unix::signal(SignalKind::child()).map_err(failed)?;
        let child = command.spawn().map_err(failed)?.id().cast_signed();
        let began = Process::new(child).and_then(|child| child.stat()).map_or(0, |stat| stat.starttime);
        Ok(Self { child: Pid::from_raw(child), began, status: None, changes })
    }

    /// The child, for as long as no other process can have its id.
    pub(super) fn child(&self) -> Option<Pid> {
        self.status.is_none().then_some(self.child)
    }

    /// How the child has ended.
    pub(super) const fn status(&self) -> Option<ExitStatus> {
        self.status
    }

    /// Waits for the child's end. Until then, calls `on_change` whenever it may have been stopped. Cancel safe.
    pub(super) async fn child_ended(&mut self, on_change: impl Fn(Pid)) -> ExitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            on_change(self.child);
            self.changes.recv().await;
        }
    }

    /// Cancel safe.
    pub(super) async fn all_ended(&mut self) {
        while self.reap() {
            self.changes.recv().await;
        }
    }

    /// Kills all, and describes those that have survived.
    pub(super) async fn kill(&mut self) -> Option<String> {
        for _ in 0..KILL_ROUNDS {
            if !self.reap() {
                return None;
            }
            tree::descendants(self.began, |process| {
                // It has ended, or is reported below.
                let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
            });
            // The next round sees who is left.
            let _ = timeout(KILL_INTERVAL, self.all_ended()).await;
        }
        self.reap().then(|| format!("processes that cannot be killed go on without the lock: {}", self.names()))
    }

    /// The ids and names of the first few.
    pub(super) fn names(&self) -> String {
        let named = Vec::from_iter(self.list().iter().take(NAMED_MAX).map(|it| format!("{} ({})", it.pid, it.comm)));
        if named.is_empty() { "see `ps`".to_owned() } else { named.join(", ") }
    }

    /// Parents come before their children, so that a shell is ended before it can begin its next step.
    pub(super) fn list(&self) -> Vec<Stat> {
        tree::descendants(self.began, |_| {})
    }

    /// Collects the children that have ended, and returns whether any is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == self.child.as_raw() => {
                    self.status.get_or_insert(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_orphan)) => {}
                Ok(None) => return true,
                Err(_no_child) => return false,
            }
        }
    }
}
