//! `cluster lock` is two processes, because one that is killed or stopped can end nothing. The one that the user has
//! started only passes on signals and the exit code. Its child, the watcher, holds the lock and runs the command. The
//! watcher has a process group of its own, so neither Ctrl-Z nor a signal to the caller's group reaches it.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode};

use cluster_admin::internal::failure::Failure;
use nix::errno::Errno;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use procfs::process::{Process, Stat};
use tokio::sync::mpsc;

use super::descendants::Descendants;
use crate::block_on;
use crate::client::lock::exit::code_of;

/// The variable that makes a process the watcher. It has the id of its parent.
pub(super) const PARENT: &str = "CLUSTER_LOCK_WATCHER_OF";

/// Tells the watcher that its parent has died.
pub(super) const ORPHANED: Signal = Signal::SIGPWR;

/// Tells the watcher of a Ctrl-C or Ctrl-\, which the terminal has sent to the command already.
pub(super) const KEYBOARD: Signal = Signal::SIGVTALRM;

const PASSED_ON: [Signal; 6] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM, Signal::SIGUSR1, Signal::SIGUSR2];

/// Runs this command line in a watcher, and returns its exit code; in the watcher, returns `None`. To be called before
/// any thread is started, because threads inherit which signals are blocked.
pub(crate) fn delegate_to_watcher() -> Result<Option<ExitCode>, Failure> {
    let Ok(parent) = std::env::var(PARENT) else { return block_on(relay())?.map(Some) };
    // Under `stty tostop`, an error message from outside the foreground group would stop the watcher.
    (handled()? | Signal::SIGTTOU).thread_block().map_err(no_signals)?;
    set_pdeathsig(ORPHANED).map_err(no_signals)?;
    if parent != Pid::parent().to_string() {
        return Err(Failure::new(format!("`cluster lock` has ended, or {PARENT} was set by another program")));
    }
    Ok(None)
}

async fn relay() -> Result<ExitCode, Failure> {
    let mut signals = Signals::listen()?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0("watcher").args(std::env::args_os().skip(1)).env(PARENT, Pid::this().to_string()).process_group(0);
    let mut descendants = Descendants::spawn(command)?;
    // An error means that the watcher has ended, which the loop sees next.
    let send = |watcher, signal| kill(watcher, signal).unwrap_or(());
    let status = loop {
        tokio::select! {
            biased;
            status = descendants.child_ended(|watcher| send(watcher, Signal::SIGCONT)) => break status,
            signal = signals.next() => descendants.child().into_iter().for_each(|watcher| send(watcher, signal)),
        }
    };
    // The watcher blocks this signal, so it has raised it itself, after the job's end.
    let is_cancelled = status.signal() == Some(Signal::SIGINT as i32);
    if is_cancelled {
        raise_interrupt();
    }
    if is_cancelled || status.code().is_some() {
        return Ok(code_of(status));
    }
    let fate = descendants.kill().await.unwrap_or_else(|| "the command was killed".to_owned());
    Err(Failure::new(format!("the lock was lost because its supervising process ended ({status}), and {fate}")))
}

/// Ends this process by SIGINT, because bash goes on with its script after any exit code. Returns if the signal is
/// ignored, as it is for the first process of a container.
pub(crate) fn raise_interrupt() {
    cluster_admin::internal::logging::finish();
    // The caller falls back on an exit code.
    let _ = SigSet::from(Signal::SIGINT).thread_unblock().and_then(|()| raise(Signal::SIGINT));
}

pub(crate) fn is_from_keyboard(signal: Signal) -> bool {
    signal == KEYBOARD
}

/// Whether `cluster lock` is stopped, as by Ctrl-Z.
pub(crate) fn is_suspended() -> bool {
    parent().is_some_and(|parent| parent.state == 'T')
}

/// The process group of `cluster lock`, if it has a terminal: only members of that group may read it.
pub(super) fn terminal_group() -> Option<i32> {
    // A group outside of this process's namespace has the id 0.
    parent().filter(|parent| parent.tty_nr != 0 && parent.pgrp != 0).map(|parent| parent.pgrp)
}

fn parent() -> Option<Stat> {
    Process::new(Pid::parent().as_raw()).and_then(|parent| parent.stat()).ok()
}

/// The signals to this process. Unlike a handler, a signalfd tells who has sent one.
pub(crate) struct Signals(mpsc::Receiver<Signal>);

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let handled = handled()?;
        handled.thread_block().map_err(no_signals)?;
        let queue = SignalFd::with_flags(&handled, SfdFlags::SFD_CLOEXEC).map_err(no_signals)?;
        // Further signals wait in the kernel. Tokio has no safe way to poll a descriptor, so a thread reads it.
        let (sender, signals) = mpsc::channel(1);
        let pass_on = move || while read(&queue).is_some_and(|signal| sender.blocking_send(signal).is_ok()) {};
        std::thread::Builder::new().name("signals".into()).spawn(pass_on).map_err(no_signals)?;
        Ok(Self(signals))
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        // A process that can hear no signal any more must not keep a lock.
        self.0.recv().await.unwrap_or(ORPHANED)
    }
}

fn read(queue: &SignalFd) -> Option<Signal> {
    let mut reads = std::iter::repeat_with(|| queue.read_signal());
    let info = reads.find(|read| !matches!(read, Err(Errno::EINTR)))?.ok()??;
    match Signal::try_from(info.ssi_signo.cast_signed()).ok()? {
        Signal::SIGINT | Signal::SIGQUIT if info.ssi_code == nix::libc::SI_KERNEL => Some(KEYBOARD),
        signal => Some(signal),
    }
}

/// A signal that the caller ignores, as `nohup` does, stays ignored.
fn handled() -> Result<SigSet, Failure> {
    let ignored = Process::myself().and_then(|own| own.stat()).map_err(no_signals)?.sigignore;
    Ok(PASSED_ON.into_iter().filter(|signal| !is_in_mask(*signal, ignored)).chain([ORPHANED, KEYBOARD]).collect())
}

/// For the masks of `/proc/PID/stat`.
pub(super) const fn is_in_mask(signal: Signal, mask: u64) -> bool {
    mask & (1 << (signal as i32 - 1)) != 0
}

fn no_signals(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot listen for signals: {error}"))
}
