//! Errors of replacing a node's credentials while it runs.

use cluster_types::{Blame, Blamed};

use super::Identity;

/// Why new credentials were not accepted. The previous ones stay in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReloadError {
    /// They are for another identity: a process keeps its name for life.
    #[error("the new certificate is for {found}, this process is {own}: the previous one stays in use")]
    OtherIdentity {
        /// The identity of this process.
        own: Box<Identity>,
        /// The identity in the certificate.
        found: Box<Identity>,
    },
    /// No peer would accept them now, and the previous ones are still valid.
    #[error("the new certificate was rejected, the previous one stays in use: {reason}")]
    Refused {
        /// Why peers would refuse them, and what to do.
        reason: String,
    },
    /// TLS cannot use them.
    #[error("the new certificate cannot be used, the previous one stays in use: {reason}")]
    Unusable {
        /// The TLS library's message.
        reason: String,
    },
}

impl Blamed for ReloadError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}
