//! The command of `cluster lock` on systems without subreapers. There is no watcher, and signals reach at most the
//! command's process group.

use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::signals::{HangUp, Stop};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::exit::{cannot_run, code_of};
use crate::cli::LockArgs;

/// No signal tells of the end of a process group.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running command.
#[derive(Debug)]
pub(super) struct Job {
    child: Child,
    /// Its process id, and whether it leads a group of its own.
    #[cfg(unix)]
    process: Option<(rustix::process::Pid, bool)>,
    cleanup: Duration,
    ended_at: Option<Instant>,
    is_asked_to_end: bool,
}

impl Job {
    pub(super) fn start(args: &LockArgs, token: u64) -> Result<Self, Failure> {
        let (program, rest) = args.command.split_first().ok_or_else(|| Failure::usage("the command is missing"))?;
        let mut command = Command::new(program);
        command.args(rest).env("CLUSTER_LOCK_NAME", &args.name).env("CLUSTER_LOCK_TOKEN", token.to_string());
        // A group takes its children along. But only the foreground group may read a terminal.
        #[cfg(unix)]
        let is_group = !std::io::IsTerminal::is_terminal(&std::io::stdin());
        #[cfg(unix)]
        if is_group {
            command.process_group(0);
        }
        let child =
            command.kill_on_drop(true).spawn().map_err(|e| cannot_run(program, &e, args.has_distinct_codes()))?;
        Ok(Self {
            #[cfg(unix)]
            process: child.id().and_then(|id| Some((rustix::process::Pid::from_raw(id.try_into().ok()?)?, is_group))),
            child,
            cleanup: args.cleanup(),
            ended_at: None,
            is_asked_to_end: false,
        })
    }

    /// Waits for its end and then for the rest of its group, and returns its exit code. Cancel safe.
    pub(super) async fn ended(&mut self) -> ExitCode {
        let code = self.child.wait().await.map_or(ExitCode::FAILURE, code_of);
        let ended_at = *self.ended_at.get_or_insert_with(Instant::now);
        while self.is_group_running() {
            if ended_at.elapsed() >= self.cleanup {
                tracing::warn!(
                    "processes that still run {:?} after the command are killed; let the command wait for them, or raise --kill-after",
                    self.cleanup
                );
                break;
            }
            sleep(GROUP_POLL_INTERVAL).await;
        }
        code
    }

    fn is_group_running(&self) -> bool {
        #[cfg(unix)]
        if let Some((group, true)) = self.process {
            return rustix::process::test_kill_process_group(group).is_ok();
        }
        false
    }

    /// Tokio's handler of SIGINT cannot be removed, so only an exit code is passed on.
    pub(super) const fn is_cancelled(&self) -> bool {
        false
    }

    pub(super) fn handle_signal(&mut self, _signal: Terminate) -> ControlFlow<()> {
        self.ask_to_end();
        ControlFlow::Continue(())
    }

    pub(super) const fn is_asked_to_end(&self) -> bool {
        self.is_asked_to_end
    }

    /// Sends SIGTERM, once.
    pub(super) fn ask_to_end(&mut self) {
        if !std::mem::replace(&mut self.is_asked_to_end, true) {
            self.signal(false);
        }
    }

    /// Kills what is left, and describes what has survived.
    pub(super) async fn kill(mut self) -> Option<String> {
        self.signal(true);
        // It has no id after its end.
        self.child.id()?;
        self.child.kill().await.err().map(|error| format!("the command goes on without the lock: {error}"))
    }

    #[cfg(unix)]
    fn signal(&mut self, kills: bool) {
        use rustix::process::{Signal, kill_process, kill_process_group};
        let signal = if kills { Signal::KILL } else { Signal::TERM };
        // An error means that it has ended already.
        let _ = match self.process {
            Some((group, true)) => kill_process_group(group, signal),
            Some((process, false)) if matches!(self.child.try_wait(), Ok(None)) => kill_process(process, signal),
            _ => Ok(()),
        };
    }

    #[cfg(not(unix))]
    fn signal(&mut self, _kills: bool) {
        // An error means that it has ended already.
        let _ = self.child.start_kill();
    }
}

/// A request to end.
pub(super) struct Terminate;

pub(super) struct Signals(Stop, HangUp);

impl Signals {
    pub(super) fn listen() -> Result<Self, Failure> {
        Ok(Self(Stop::listen()?, HangUp::listen()?))
    }

    pub(super) async fn next(&mut self) -> Terminate {
        tokio::select! {
            biased;
            () = self.0.asked() => Terminate,
            () = self.1.next() => Terminate,
        }
    }
}

pub(super) const fn is_from_keyboard(_signal: Terminate) -> bool {
    false
}

pub(super) const fn raise_interrupt() {}

pub(super) const fn is_suspended() -> bool {
    false
}

pub(crate) const fn delegate_to_watcher() -> Result<Option<ExitCode>, Failure> {
    Ok(None)
}

pub(crate) const fn become_command() -> Result<(), Failure> {
    Ok(())
}
