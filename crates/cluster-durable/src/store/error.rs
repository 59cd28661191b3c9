//! Why a store has failed, in a form that a program can match.

use std::error::Error;
use std::io;

/// The cause within a store's [`io::Error`]. It holds no password and no row.
///
/// ```
/// use cluster_durable::store::{self, StoreError, StoreErrorKind};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let error = store::connect("mysql://db/app").await.err().unwrap();
/// assert_eq!(StoreError::find(&error).map(StoreError::kind), Some(StoreErrorKind::Invalid));
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StoreError {
    kind: StoreErrorKind,
    pub(super) text: String,
    pub(super) code: Option<String>,
}

/// What a [`StoreError`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreErrorKind {
    /// The URL is wrong, or names a database or a server that cannot be used.
    Invalid,
    /// No server answers, or the connection has broken.
    Unreachable,
    /// The server is starting or stopping, or has no room for another connection.
    Unavailable,
    /// The server is a standby, or refuses writes.
    ReadOnly,
    /// The two sides do not agree on TLS, or a certificate is refused.
    Tls,
    /// The password is wrong or missing, or the user may not log in.
    Login,
    /// The user lacks a privilege.
    Denied,
    /// The tables are incomplete or have a newer format, or their file is gone.
    Schema,
    /// Anything else.
    Other,
    /// There is no store at the URL, or it lacks the group. The URL is wrong, or `cluster-durable init` has not been run.
    Missing,
}

impl StoreErrorKind {
    /// An error of this kind. A store of your own can return it with `into()`.
    #[must_use]
    pub fn with(self, text: impl Into<String>) -> StoreError {
        StoreError { kind: self, text: text.into(), code: None }
    }

    /// Whether the error can pass without a change of the settings or the database's contents.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::Unreachable | Self::Unavailable | Self::ReadOnly | Self::Other)
    }
}

impl StoreError {
    /// Looks for a `StoreError` in an error and its causes.
    #[must_use]
    pub fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| {
            error.downcast_ref().or_else(|| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
        })
    }

    /// What the error is about.
    #[must_use]
    pub const fn kind(&self) -> StoreErrorKind {
        self.kind
    }

    /// The database's own code, if it has answered: PostgreSQL's SQLSTATE, or SQLite's extended result code.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.code.as_deref()
    }

    /// Says what a store lacks, and gives the two ways on.
    pub(crate) fn missing(what: &str) -> Self {
        StoreErrorKind::Missing.with(format!(
            "{what}: check the store's URL; only if the service is new to this database, run `cluster-durable init` once"
        ))
    }

    /// Whether PostgreSQL misses a grant, which its owner can give while the node runs.
    pub(crate) fn is_missing_grant(&self) -> bool {
        self.code() == Some("42501")
    }

    /// Puts the name of the store or the schema before the text.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(super) fn at(self, context: &str) -> Self {
        Self { text: format!("{context}: {}", self.text), ..self }
    }

    /// Appends what the operator can do.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(super) fn advising(self, advice: &str) -> Self {
        Self { text: format!("{}; {advice}", self.text), ..self }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}
