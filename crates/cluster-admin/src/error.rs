//! The crate's one error.

use std::fmt;

use crate::failure::Failure;

/// Why a node did not start or end well, in words that name the setting and say what to do. `Debug` prints the same
/// words, so `main` can return it.
pub struct Error(pub(crate) Failure);

impl Error {
    /// The code with which the agent would exit: 2 for an invalid setting, and otherwise 1.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        self.0.code
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl std::error::Error for Error {}
