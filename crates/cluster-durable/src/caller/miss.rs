//! Classifies a failed attempt for the retry loop: whether to try again, and whether the request may have been applied.
//!
//! When in doubt, a new case must be `MaybeApplied`, because after the others the user is told that nothing has changed.
//!
//! A `Refusal` is the owner's answer. A `ShardError` comes from routing or transport, and means that no answer came.

use cluster_manager::Fate;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_shards::ShardError;

use crate::error::DurableError;
use crate::wire::Refusal;

/// Why an attempt has brought no answer.
pub(super) enum Miss {
    /// Another attempt would not help.
    Final(DurableError),
    /// This attempt has changed nothing, and the loop tries again.
    NotApplied(String),
    /// The loop tries again. If no later attempt settles the outcome, the user gets `DurableError::Unknown`.
    MaybeApplied(String),
}

impl Miss {
    /// A busy key is asked again only with the time for a whole attempt, or it would begin work that it cannot finish.
    pub(super) fn of(refusal: Refusal, has_time: bool) -> Self {
        let busy = || "the key or the store has more requests than it can answer in time".to_owned();
        match refusal {
            Refusal::Rejected(reason) => Self::Final(DurableError::Rejected(reason)),
            Refusal::Failed(reason) => Self::Final(DurableError::Failed(reason)),
            Refusal::IdReused => Self::Final(DurableError::IdReused),
            Refusal::Full(reason) => Self::Final(DurableError::Overloaded(reason)),
            Refusal::Busy if has_time => Self::NotApplied(busy()),
            Refusal::Busy => Self::Final(DurableError::Overloaded(busy())),
            Refusal::Expired => Self::NotApplied("the request reached its owner too late".into()),
            Refusal::Again(reason) => Self::NotApplied(reason),
            Refusal::Unknown(reason) => Self::MaybeApplied(reason),
        }
    }
}

impl From<ShardError> for Miss {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::Unavailable { reason, .. } => Self::NotApplied(format!("the key has no owner: {reason}")),
            _ if error.is_overloaded() => Self::Final(DurableError::Overloaded(display_chain(&error))),
            _ if error.fate() == Fate::NotSent => Self::Final(error.into()),
            _ => Self::MaybeApplied(display_chain(&error)),
        }
    }
}
