//! Changes of a node's metadata while it runs.

use cluster_types::{Instant, Metadata, MetadataError};

use crate::engine::Engine;

/// A change of the metadata.
#[derive(Debug)]
pub(crate) enum MetadataChange {
    /// Replaces everything.
    All(Metadata),
    /// Sets or removes some keys.
    Changed(Vec<(String, Option<String>)>),
}

impl MetadataChange {
    pub(crate) fn apply(self, engine: &mut Engine, now: Instant) -> Result<(), MetadataError> {
        let metadata = match self {
            Self::All(metadata) => metadata,
            Self::Changed(changes) => engine.swim().own_metadata().with(changes)?,
        };
        engine.set_metadata(now, metadata);
        Ok(())
    }
}
