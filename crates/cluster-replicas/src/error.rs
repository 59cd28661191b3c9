//! Why a request, a change of the layout, or the start of a store has failed.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use cluster_manager::pool::TypedError;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{ChannelTaken, HandlerError};

/// Why a read or a write has failed. A failed write may still have reached some stores, and may be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// No layout is known. Nothing was sent.
    #[error("no layout was found within {timeout:?}: {reason}")]
    #[non_exhaustive]
    NoLayout {
        /// How long the caller waited.
        timeout: Duration,
        /// What is known of the cause, and what to do.
        reason: String,
    },
    /// Too few of the key's owners have confirmed the request.
    #[error("version {version} of the layout has {reason}")]
    #[non_exhaustive]
    NoQuorum {
        /// The version of the last attempt.
        version: u64,
        /// Which stores have failed, and why.
        reason: String,
    },
    /// The request cannot be encoded. Nothing was sent.
    #[error(transparent)]
    Typed(#[from] TypedError),
    /// The node has stopped.
    #[error("this node has stopped")]
    Stopped,
}

/// For a handler that reads or writes on behalf of its caller.
impl From<ReplicaError> for HandlerError {
    fn from(error: ReplicaError) -> Self {
        Self::failed(display_chain(&error))
    }
}

/// Why a layout was not created or changed. Each text says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The caller is a client. Nothing was changed.
    #[error("a client cannot manage the layout: ask on a member")]
    NotAMember,
    /// The node has stopped. Nothing was changed.
    #[error("this node has stopped")]
    Stopped,
    /// No layout could be like that. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The present layout does not allow it, or another proposal has won.
    #[error("{0}")]
    Conflict(String),
    /// A store that it needs is down or busy. Nothing was changed, so it is safe to retry.
    #[error("{0}")]
    Unavailable(String),
    /// The time ran out after stores were asked to vote. It may still take effect.
    #[error("{0}")]
    Undecided(String),
}

/// Why a store did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The layout file cannot be read or written.
    #[error("the layout file {} cannot be read and written: its directory must exist, and have room", .path.display())]
    #[non_exhaustive]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file is damaged, comes from a later release, belongs to another node or layout, or cannot be locked. It is
    /// unchanged.
    #[error("the layout file {} cannot be used: {reason}", .path.display())]
    #[non_exhaustive]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// Another store has the directory, in this process or another, or a deletion of one still runs. Nothing was changed.
    #[error(
        "the directory {} is in use by another store, or by its deletion: stop that store, or let the deletion end",
        .directory.display()
    )]
    #[non_exhaustive]
    InUse {
        /// The directory.
        directory: PathBuf,
    },
    /// The application has a handler for requests on the channel that the library reserves.
    #[error(transparent)]
    Channel(#[from] ChannelTaken),
    /// A node can have only one store.
    #[error("this node has a store already")]
    Twice,
    /// The caller is a client.
    #[error("a client cannot be a store: start a member")]
    NotAMember,
    /// The node has stopped.
    #[error("this node has stopped")]
    Stopped,
}

/// Why an entry was not copied. Return it from the handoff.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    /// The layout has moved on, or the node has stopped.
    #[error("the copy is no longer needed")]
    Ended,
    /// The request cannot be encoded.
    #[error(transparent)]
    Typed(#[from] TypedError),
}

/// Why the application could not copy or delete. The store's health shows it, and the handoff is repeated.
pub type HandoffError = Box<dyn std::error::Error + Send + Sync>;
