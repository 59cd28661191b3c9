//! Probes and broken paths between whole nodes, over real sockets and in real time. `cargo xtask integration links`
//! runs these tests and prints a table.

#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

mod probing;
mod ways;
