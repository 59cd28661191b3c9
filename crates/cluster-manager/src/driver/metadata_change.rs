//! Changes of a node's metadata while it runs.

use cluster_types::{Instant, Metadata, MetadataError};
use tokio::sync::oneshot;

use crate::engine::Engine;

/// The caller that waits for a change, and the outcome.
type Reply = (oneshot::Sender<Result<(), MetadataError>>, Result<(), MetadataError>);

/// A change of the metadata.
#[derive(Debug)]
pub(crate) enum MetadataChange {
    /// Replaces everything.
    All(Metadata),
    /// Sets or removes some keys.
    Changed(Vec<(String, Option<String>)>, oneshot::Sender<Result<(), MetadataError>>),
}

impl MetadataChange {
    /// Applies the change. Returns the waiting caller and the outcome, to be sent once this node's own list shows the
    /// change.
    pub(crate) fn begin(self, engine: &mut Engine, now: Instant) -> Option<Reply> {
        match self {
            Self::All(metadata) => {
                engine.set_metadata(now, metadata);
                None
            }
            Self::Changed(changes, done) => {
                let changed = engine.swim().own_metadata().with(changes);
                Some((done, changed.map(|metadata| engine.set_metadata(now, metadata))))
            }
        }
    }
}
