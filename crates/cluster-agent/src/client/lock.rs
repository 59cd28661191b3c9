//! `cluster lock`, which runs a command while the agent leads a name for it. The name is released only after the
//! command and all that it has started have ended.
//!
//! `docs/operations/locks.md` lists the differences from `flock`. These are their reasons:
//!
//! - The lock needs constant renewal, so a daemon cannot inherit it.
//! - Stopping or killing `cluster lock` should free the lock for other machines, so it ends the job too.
//! - The job has its own process group, so that one signal ends it. No signal is blocked, so that it gets SIGTERM.
//! - The exit code 69 is taken: it says that the agent or the voters do not answer.
//! - A closed standard input is replaced, because the connection to the agent could otherwise take its place.
//! - Rust's runtime overwrites how SIGPIPE is handled, so the caller's choice is lost.

mod exit;
#[cfg_attr(not(target_os = "linux"), path = "lock/job/elsewhere.rs")]
mod job;
mod term;

use std::convert::Infallible;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use tokio::time::{Instant, sleep};

use super::Agent;
use crate::cli::LockArgs;
use exit::LockError;
use job::{Job, Signals, is_from_keyboard};
pub(crate) use job::{become_command, delegate_to_watcher};
use term::Term;

/// How often an agent that is away is asked for the rest of `--hold-at-least`.
const RETAKE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn lock(agent: &Agent, args: LockArgs) -> Result<ExitCode, Failure> {
    let outcome = run(agent, &args).await;
    if matches!(outcome, Err(LockError::Cancelled)) {
        job::raise_interrupt();
    }
    outcome.or_else(|error| error.exit(&args))
}

async fn run(agent: &Agent, args: &LockArgs) -> Result<ExitCode, LockError> {
    let mut signals = Signals::listen()?;
    let mut term = tokio::select! {
        biased;
        signal = signals.next() => {
            return Err(if is_from_keyboard(signal) { LockError::Cancelled } else { LockError::Interrupted });
        }
        term = Term::acquire(agent, args) => term?,
    };
    let began = Instant::now();
    let mut job = Job::start(args, term.token())?;
    let ending = supervise(&mut job, &mut term, &mut signals, args.kill_after.map(Into::into)).await;
    let was_asked_to_end = job.is_asked_to_end();
    let mut is_cancelled = job.is_cancelled();
    let survivors = job.kill().await;
    let code = ending.exit_code(survivors)?;
    if let Some(least) = args.hold_at_least.filter(|_| !was_asked_to_end) {
        let queueing = LockArgs { try_once: false, timeout: None, ..args.clone() };
        tokio::select! {
            biased;
            signal = signals.next() => is_cancelled |= is_from_keyboard(signal),
            () = sleep(least.saturating_sub(began.elapsed())) => {}
            never = keep(agent, &queueing, term) => match never {},
        }
    }
    if is_cancelled { Err(LockError::Cancelled) } else { Ok(code) }
}

/// Holds the name after the job. A term cannot outlast its agent or its roster, so the name is taken again after those.
async fn keep<'a>(agent: &'a Agent, args: &'a LockArgs, mut term: Term<'a>) -> Infallible {
    loop {
        let (term::Change::Stopping(why) | term::Change::Lost(why)) = term.changed().await;
        drop(term);
        tracing::warn!(
            "the lock {:?} has ended within --hold-at-least, so another machine may repeat the job until it is taken again: {why}",
            args.name
        );
        term = loop {
            if let Ok(term) = Term::acquire(agent, args).await {
                break term;
            }
            sleep(RETAKE_INTERVAL).await;
        };
    }
}

/// Returns when whatever is left of the job is to be killed.
async fn supervise(job: &mut Job, term: &mut Term<'_>, signals: &mut Signals, kill_after: Option<Duration>) -> Ending {
    let mut overdue = pin!(sleep(Duration::MAX));
    let mut given_up = None;
    let code = loop {
        let was_asked_to_end = job.is_asked_to_end();
        tokio::select! {
            biased;
            code = job.ended() => break code,
            change = term.changed() => match change {
                term::Change::Lost(why) => return Ending::Lost(given_up.unwrap_or(why)),
                term::Change::Stopping(why) => {
                    given_up = Some(why);
                    job.ask_to_end();
                }
            },
            () = &mut overdue => break exit::KILLED.into(),
            signal = signals.next() => if job.handle_signal(signal).is_break() {
                break exit::KILLED.into();
            },
        }
        if let Some(span) = kill_after.filter(|_| job.is_asked_to_end() && !was_asked_to_end) {
            overdue.set(sleep(span));
        }
    };
    given_up.map_or(Ending::Exited(code), Ending::GivenUp)
}

/// Why a job is over.
enum Ending {
    Exited(ExitCode),
    GivenUp(&'static str),
    Lost(&'static str),
}

impl Ending {
    /// `survivors` describes the processes that could not be killed.
    fn exit_code(self, survivors: Option<String>) -> Result<ExitCode, LockError> {
        let what = match (self, survivors) {
            (Self::Exited(code), survivors) => {
                survivors.inspect(|survivors| tracing::warn!("{survivors}"));
                return Ok(code);
            }
            (Self::GivenUp(why), None) => format!("was given up, and the command was told to end: {why}"),
            (Self::GivenUp(why), Some(survivors)) => format!("was given up: {why}; {survivors}"),
            (Self::Lost(why), None) => format!("was lost, and the command was killed: {why}"),
            (Self::Lost(why), Some(survivors)) => format!("was lost: {why}; {survivors}"),
        };
        Err(LockError::Lost(what))
    }
}
