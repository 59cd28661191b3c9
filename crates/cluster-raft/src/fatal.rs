//! Why a member cannot store a snapshot, or why its Raft has stopped, as it tells another member.
//!
//! These types have the bytes of openraft 0.9's `Fatal`, which 0.9.0 reads and writes whichever openraft it runs. So
//! the order of their variants and fields must stay. This version writes only [`Fatal::unstored`].

use std::io;

use openraft::AnyError;
use serde::{Deserialize, Serialize};

use crate::RaftId;

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Fatal {
    #[error(transparent)]
    Storage(StorageError),
    #[error("panicked")]
    Panicked,
    #[error("raft stopped")]
    Stopped,
}

impl Fatal {
    /// This node cannot store a snapshot.
    pub(crate) fn unstored(error: &io::Error) -> Self {
        let subject = Box::new(Subject::Snapshot(None));
        let cause = Box::new(AnyError::new(error));
        Self::Storage(StorageError::Io { subject, verb: Verb::Write, cause, backtrace: None })
    }
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum StorageError {
    /// The details that follow are left unread, which is possible because an error ends its message.
    #[error("its storage has broken a rule of openraft, which its own log names")]
    Defensive,
    #[error("when {verb:?} {subject:?}: {cause}")]
    Io { subject: Box<Subject>, verb: Verb, cause: Box<AnyError>, backtrace: Option<String> },
}

/// A term, its leader, and an index.
type LogId = (u64, RaftId, u64);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Subject {
    Store,
    Vote,
    Logs,
    Log(LogId),
    LogIndex(u64),
    Apply(LogId),
    StateMachine,
    Snapshot(Option<Box<Signature>>),
    None,
}

/// Tells one snapshot from another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Signature {
    last: Option<LogId>,
    membership: Option<LogId>,
    id: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Verb {
    Read,
    Write,
    Seek,
    Delete,
}
