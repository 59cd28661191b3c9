//! Many nodes in one process, over real sockets and in real time. `cargo xtask integration links` runs these tests and
//! prints a table.

#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

mod dying;
mod many;
mod storms;

/// The test with 501 nodes needs all cores and half of the open files, so it writes, and the other busy tests read.
static MACHINE: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());
