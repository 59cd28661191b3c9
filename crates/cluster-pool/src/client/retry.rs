//! Which failures a client may retry. The caller says whether its operation is idempotent ([`Retry`]), and the error
//! says whether it may have had an effect ([`MaybeUnsent`]). `attempts` combines the two: it never retries the caller's
//! fault, and otherwise retries if the setting is `Always` or the error is unsent. It compares with `==`, so a new
//! variant of [`Retry`] acts like `WhenUnsent` until it is handled there.

use cluster_types::{Blame, Blamed};

use crate::peer::{Fate, PeerError};

/// Which failed operations are retried, as far as [`max_retries`](super::ConnectionConfig::max_retries), the deadline
/// and the retry budget allow. An error that is [the caller's fault](MaybeUnsent::is_callers_fault), such as a request
/// or reply that is too long, is never retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retry {
    /// Only those that certainly had no effect on the other side.
    WhenUnsent,
    /// Also those that may have had an effect, so the operation must be idempotent.
    Always,
}

/// An error that knows whether the operation may have had an effect on the other side.
pub trait MaybeUnsent {
    /// Whether the operation certainly had none.
    fn is_unsent(&self) -> bool;

    /// Whether a retry would fail in the same way everywhere, because the request itself is invalid.
    fn is_callers_fault(&self) -> bool {
        false
    }

    /// Whether the host has no handler for the operation. That does not count against the host.
    fn has_no_handler(&self) -> bool {
        false
    }

    /// Whether the host has refused the operation because it cannot decode it. Nor does that count against the host.
    fn is_unreadable(&self) -> bool {
        false
    }
}

impl MaybeUnsent for PeerError {
    fn is_unsent(&self) -> bool {
        self.fate() == Fate::NotSent
    }

    fn is_callers_fault(&self) -> bool {
        self.blame() == Blame::CallerMisused
    }

    fn has_no_handler(&self) -> bool {
        self.is_unsupported()
    }
}
