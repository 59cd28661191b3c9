//! The public error: why a group cannot be served, or a request was not answered.
//!
//! Callers decide by `DurableError::fate` whether a repeat is safe. So any failure after which the call may have
//! changed the state must be `Unknown`.

use std::{fmt, io};

use cluster_manager::Fate;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_shards::ShardError;

/// An error of [`Durable`](crate::Durable). [`fate`](Self::fate) says whether a request may have been applied.
/// `Debug` prints it in words with its causes, so `main` can return it.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DurableError {
    /// The key, the id, the request or a setting is past a limit, or cannot be encoded.
    #[error("{0}")]
    Invalid(String),
    /// The handler returned [`HandlerError::rejected`](cluster_manager::HandlerError::rejected) with these words.
    #[error("rejected: {0}")]
    Rejected(String),
    /// The handler failed or panicked, or the state cannot be read or written. Nothing has changed.
    #[error("{0}")]
    Failed(String),
    /// A request with this id has been applied to this key. It had other bytes, or the key has been
    /// [erased](crate::Turn::erase) since.
    #[error(
        "a request with this id and other contents has already been applied to this key; if they seem the same, look for a \
         fresh time or a flattened `HashMap` in them, or for an erasure of the key"
    )]
    IdReused,
    /// The key or its owner has more requests than it can answer in time. Nothing has changed.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// No owner took the request before the timeout. Nothing has changed.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The request may have been applied, or may still be. Only a reply to a repeat with the same id settles that.
    #[error("the request may have been applied: {0}")]
    Unknown(String),
    /// The store cannot be reached, or does not fit this program.
    #[error("the store cannot be used")]
    Store(#[source] io::Error),
    /// The group cannot be used, or this node has stopped.
    #[error(transparent)]
    Shards(#[from] ShardError),
}

impl fmt::Debug for DurableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&display_chain(self))
    }
}

impl DurableError {
    /// Whether this call may have changed the state.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        if matches!(self, Self::Unknown(_)) { Fate::MaybeDelivered } else { Fate::NotSent }
    }
}
