//! A member that keeps features off, although it does not run.

use std::fmt;

use cluster_types::{Features, NodeId};

/// A member that has failed or is known only from the state file. Health and the log have the same words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FeatureBlock {
    pub(crate) node: NodeId,
    /// The features of this node that it is not known to support.
    pub(crate) features: Features,
}

impl fmt::Display for FeatureBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, features } = self;
        write!(
            f,
            "{node} is missing, and keeps off the features that it is not known to support ({features}): bring it back \
             upgraded or, if it will not return, run `cluster forget {node}`"
        )
    }
}
