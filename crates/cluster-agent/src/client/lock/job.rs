//! The command of `cluster lock` and all its descendants, on Linux. This runs in the [`watcher`].

mod descendants;
mod tree;
mod watcher;

use std::ops::ControlFlow;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode};
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::Pid;
use procfs::process::Stat;
use tokio::time::{Instant, timeout};

use super::exit::{cannot_run, code_of};
use crate::cli::LockArgs;
use descendants::Descendants;
pub(crate) use watcher::delegate_to_watcher;
pub(super) use watcher::{Signals, is_from_keyboard, is_suspended, raise_interrupt};

/// The first argument with which this program replaces itself by the command.
const BECOME: &str = "--become-command-of-lock";

/// Signals within this time are one request: `timeout` and systemd send one to the process and one to its group.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A running command.
pub(super) struct Job {
    descendants: Descendants,
    /// The caller's process group, if the command has joined it to use the terminal. Otherwise it leads its own.
    shared_group: Option<i32>,
    cleanup: Duration,
    ended_at: Option<Instant>,
    signalled_at: Option<Instant>,
    is_asked_to_end: bool,
    is_interrupted: bool,
    /// Whether Ctrl-C came after the command had ended.
    is_rest_interrupted: bool,
}

impl Job {
    pub(super) fn start(args: &LockArgs, token: u64) -> Result<Self, Failure> {
        let shared_group = watcher::terminal_group();
        let mut command = Command::new("/proc/self/exe");
        command.arg(BECOME).arg(args.has_distinct_codes().to_string()).args(&args.command);
        command.env("CLUSTER_LOCK_NAME", &args.name).env("CLUSTER_LOCK_TOKEN", token.to_string());
        command.env_remove(watcher::PARENT).process_group(shared_group.unwrap_or(0));
        Ok(Self {
            descendants: Descendants::spawn(command)?,
            shared_group,
            cleanup: args.cleanup(),
            ended_at: None,
            signalled_at: None,
            is_asked_to_end: false,
            is_interrupted: false,
            is_rest_interrupted: false,
        })
    }

    /// Waits for the command's end, and then for its descendants: a shell does not wait for a process substitution. Cancel safe.
    pub(super) async fn ended(&mut self) -> ExitCode {
        let status = self.descendants.child_ended(|_running| {}).await;
        if self.is_interrupted && !std::mem::replace(&mut self.is_asked_to_end, true) {
            let group = self.shared_group;
            self.terminate(|it| Some(it.pgrp) != group || watcher::is_in_mask(Signal::SIGINT, it.sigignore));
        }
        let left = self.cleanup.saturating_sub(self.ended_at.get_or_insert_with(Instant::now).elapsed());
        if timeout(left, self.descendants.all_ended()).await.is_err() {
            tracing::warn!(
                "processes that still run {:?} after the command are killed: {}; let the command wait for them, or raise --kill-after",
                self.cleanup,
                self.descendants.names()
            );
        }
        code_of(status)
    }

    /// Whether SIGINT has ended the command, or Ctrl-C has ended the wait for the rest of a job that had succeeded.
    pub(super) fn is_cancelled(&self) -> bool {
        self.descendants.status().is_some_and(|status| {
            status.signal() == Some(Signal::SIGINT as i32) || (status.success() && self.is_rest_interrupted)
        })
    }

    /// Breaks if the job is to be killed.
    pub(super) fn handle_signal(&mut self, signal: Signal) -> ControlFlow<()> {
        match signal {
            watcher::ORPHANED => return ControlFlow::Break(()),
            watcher::KEYBOARD => {
                self.is_interrupted = true;
                self.is_rest_interrupted = self.ended_at.is_some();
            }
            Signal::SIGINT | Signal::SIGTERM | Signal::SIGHUP => {
                if self.signalled_at.get_or_insert_with(Instant::now).elapsed() > REPEAT_INTERVAL_MIN {
                    return ControlFlow::Break(());
                }
                self.ask_to_end();
            }
            other => {
                // It may belong to another user by now.
                let _ = self.descendants.child().map(|command| kill(command, other));
            }
        }
        ControlFlow::Continue(())
    }

    pub(super) const fn is_asked_to_end(&self) -> bool {
        self.is_asked_to_end
    }

    /// Sends SIGTERM to every process, once.
    pub(super) fn ask_to_end(&mut self) {
        if !std::mem::replace(&mut self.is_asked_to_end, true) {
            if self.ended_at.is_some() {
                // The command's exit code will not show that they were cut short.
                tracing::warn!("processes that the command has left are told to end: {}", self.descendants.names());
            }
            let group = self.signal_group(Signal::SIGTERM).and_then(|_| self.signal_group(Signal::SIGCONT));
            self.terminate(|it| Some(it.pgrp) != group);
        }
    }

    /// Kills what is left, and describes what has survived.
    pub(super) async fn kill(mut self) -> Option<String> {
        self.signal_group(Signal::SIGKILL);
        self.descendants.kill().await
    }

    /// Reaches most processes at once, without a search. Returns the group, if the command has its own.
    fn signal_group(&self, signal: Signal) -> Option<i32> {
        let group = self.descendants.child().filter(|_| self.shared_group.is_none())?;
        killpg(group, signal).ok().map(|()| group.as_raw())
    }

    fn terminate(&self, is_chosen: impl Fn(&Stat) -> bool) {
        for process in self.descendants.list().into_iter().filter(is_chosen) {
            let pid = Pid::from_raw(process.pid);
            // A stopped process handles no signal. One that refuses it is reported when it is to be killed.
            let _ = kill(pid, Signal::SIGTERM).and_then(|()| kill(pid, Signal::SIGCONT));
        }
    }
}

/// If this process was started by [`Job::start`], unblocks its signals, has the kernel kill it when the watcher dies,
/// and replaces it by the command. Doing that between fork and exec would need `unsafe`.
pub(crate) fn become_command() -> Result<(), Failure> {
    let args = Vec::from_iter(std::env::args_os());
    let [_, first, has_distinct_codes, program, rest @ ..] = &args[..] else { return Ok(()) };
    if first != BECOME {
        return Ok(());
    }
    let error = match set_pdeathsig(Signal::SIGKILL).and_then(|()| SigSet::empty().thread_set_mask()) {
        Ok(()) => Command::new(program).args(rest).exec(),
        Err(error) => error.into(),
    };
    Err(cannot_run(program, &error, has_distinct_codes == "true"))
}
