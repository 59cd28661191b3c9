//! Merging what peers say, and exchanges on streams.

mod comparing;
mod merging;
