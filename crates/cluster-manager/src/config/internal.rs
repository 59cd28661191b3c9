//! The methods of [`ClusterConfig`] that are no part of its API.

use super::ClusterConfig;

/// What sibling crates need of [`ClusterConfig`].
pub trait ConfigInternals {
    /// Whether a voter needs no state file.
    #[must_use]
    fn votes_without_state(&self) -> bool;

    /// Lets a voter do without a state file.
    fn vote_without_state(&mut self);
}

impl ConfigInternals for ClusterConfig {
    fn votes_without_state(&self) -> bool {
        self.votes_without_state
    }

    fn vote_without_state(&mut self) {
        self.votes_without_state = true;
    }
}
