//! The faults that a path can be given.

use serde::{Deserialize, Serialize};

use super::model::LinkModel;

/// A fault of network paths.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PathFault {
    /// All packets are lost.
    Cut,
    /// Packets are held back, and all of them arrive when the fault is mended: a clogged path.
    Hold,
    /// These paths get a model of their own: slow, thin, lossy, or with a small MTU.
    Like(LinkModel),
}
