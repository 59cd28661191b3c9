//! Many nodes in one process, over real sockets and in real time. `cargo xtask integration links` runs these tests and
//! prints a table.

#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

mod dying;
mod many;
mod stage;
mod storms;

/// The number of nodes, for tests that work with any number.
fn nodes_or(own: usize) -> usize {
    std::env::var("INTEGRATION_NODES").ok().and_then(|nodes| nodes.parse().ok()).unwrap_or(own)
}
