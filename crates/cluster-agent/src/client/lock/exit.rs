//! The exit codes of `cluster lock`. Its own failures all have the code 1, unless a flag asks for distinct ones, which
//! are taken from sysexits.h and from the shell.

use std::ffi::OsStr;
use std::io;
use std::process::{ExitCode, ExitStatus};

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;

use crate::cli::LockArgs;

const UNAVAILABLE: u8 = 69;
const LOST: u8 = 74;
const TAKEN: u8 = 75;
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;
/// 128 and the number of SIGINT.
const CANCELLED: u8 = 130;
/// 128 and the number of SIGKILL.
pub(super) const KILLED: u8 = 137;

/// Why there is no exit code of the command to pass on. Each text continues "the lock NAME".
pub(super) enum LockError {
    /// Another client has the lock.
    Taken(String),
    /// Perhaps nobody has it: the agent or the voters do not answer.
    Unavailable(String),
    /// The command has begun, and was ended.
    Lost(String),
    Interrupted,
    /// By Ctrl-C, which is to stop the calling script, too.
    Cancelled,
    Other(Failure),
}

impl From<Failure> for LockError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl LockError {
    pub(super) fn exit(self, args: &LockArgs) -> Result<ExitCode, Failure> {
        let (code, what) = match self {
            Self::Taken(what) => (args.conflict_exit_code.unwrap_or(TAKEN), what),
            Self::Unavailable(what) => (UNAVAILABLE, what),
            Self::Lost(what) => (LOST, what),
            Self::Interrupted => (1, "was not acquired: a signal interrupted the wait".to_owned()),
            Self::Cancelled => return Ok(CANCELLED.into()),
            Self::Other(failure) => return Err(failure),
        };
        let failure = Failure::new(plain(&format!("the lock {} {what}", args.name)));
        match code {
            // Silent, because cron mails any output.
            0 => Ok(ExitCode::SUCCESS),
            code if args.has_distinct_codes() => Err(failure.with_code(code)),
            _ => Err(failure),
        }
    }
}

pub(super) fn cannot_run(program: &OsStr, error: &io::Error, has_distinct_codes: bool) -> Failure {
    let failure = Failure::new(format!("cannot run {}: {error}", program.display()));
    match error.kind() {
        _ if !has_distinct_codes => failure,
        io::ErrorKind::NotFound => failure.with_code(NOT_FOUND),
        _ => failure.with_code(NOT_EXECUTABLE),
    }
}

/// As in a shell: 128 and the number of the signal, if one has ended it.
pub(super) fn code_of(status: ExitStatus) -> ExitCode {
    #[cfg(unix)]
    let code = status.code().or_else(|| std::os::unix::process::ExitStatusExt::signal(&status).map(|n| 128 + n));
    #[cfg(not(unix))]
    let code = status.code();
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
