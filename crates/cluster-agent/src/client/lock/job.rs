//! The command of `cluster lock`, as a child process that must not outlive the lock.

use std::ffi::OsString;
use std::process::{ExitCode, ExitStatus};

use tokio::process::{Child, Command};

use crate::Failure;

/// The first argument with which this program replaces itself by the command.
const BECOME: &str = "--become-command-of-lock";

/// A running command.
#[derive(Debug)]
pub(super) struct Job {
    child: Child,
    /// Its process id, and whether it leads a group of its own.
    #[cfg(unix)]
    process: Option<(rustix::process::Pid, bool)>,
    is_asked_to_end: bool,
}

impl Job {
    pub(super) fn start(words: &[OsString], name: &str, token: u64) -> Result<Self, Failure> {
        let (program, args) = words.split_first().ok_or_else(|| Failure::usage("the command is missing"))?;
        let mut command = Command::new(program);
        if cfg!(target_os = "linux") {
            command = Command::new("/proc/self/exe");
            command.arg(BECOME).arg(program);
        }
        command.args(args).env("CLUSTER_LOCK_NAME", name).env("CLUSTER_LOCK_TOKEN", token.to_string());
        // A group takes its children along. But only the foreground group may read a terminal.
        #[cfg(unix)]
        let is_group = !std::io::IsTerminal::is_terminal(&std::io::stdin());
        #[cfg(unix)]
        if is_group {
            command.process_group(0);
        }
        let child = command.kill_on_drop(true).spawn().map_err(|e| cannot_run(program, &e))?;
        Ok(Self {
            #[cfg(unix)]
            process: child.id().and_then(|id| Some((rustix::process::Pid::from_raw(id.try_into().ok()?)?, is_group))),
            child,
            is_asked_to_end: false,
        })
    }

    /// Waits for its end, and returns its exit code. Cancel safe.
    pub(super) async fn ended(&mut self) -> Result<ExitCode, Failure> {
        let status = self.child.wait().await.map_err(|e| Failure::new(format!("cannot wait for the command: {e}")))?;
        // What it has started must not go on without the lock.
        self.signal(true);
        Ok(code_of(status))
    }

    /// Sends SIGTERM, once.
    pub(super) fn ask_to_end(&mut self) {
        if !std::mem::replace(&mut self.is_asked_to_end, true) {
            self.signal(false);
        }
    }

    pub(super) async fn kill(mut self) {
        self.signal(true);
        // An error means that it has ended already.
        let _ = self.child.kill().await;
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

fn cannot_run(program: &OsString, error: &std::io::Error) -> Failure {
    Failure::new(format!("cannot run {}: {error}", program.display()))
}

/// As in a shell: 128 and the number of the signal, if one has ended it.
fn code_of(status: ExitStatus) -> ExitCode {
    #[cfg(unix)]
    let code = status.code().or_else(|| std::os::unix::process::ExitStatusExt::signal(&status).map(|n| 128 + n));
    #[cfg(not(unix))]
    let code = status.code();
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// If this process was started by [`Job::start`], has the kernel kill it when `cluster lock` dies, and replaces it by
/// the command. Only the child itself can ask for that, and asking between fork and exec would need `unsafe`.
pub(crate) fn become_command() -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::process::CommandExt as _;
        let mut args = std::env::args_os().skip(1);
        if let (true, Some(program)) = (args.next().is_some_and(|first| first == BECOME), args.next()) {
            let tied = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
            tied.map_err(|e| cannot_run(&program, &e.into()))?;
            return Err(cannot_run(&program, &std::process::Command::new(&program).args(args).exec()));
        }
    }
    Ok(())
}
