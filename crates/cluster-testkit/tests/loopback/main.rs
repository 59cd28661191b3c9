//! Many nodes in one process, over real sockets and in real time. `cargo xtask integration links` runs these tests and
//! prints a table.

#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

mod dying;
mod many;
mod probing;
mod storms;
mod ways;

use std::time::{Duration, Instant};

/// Longer than anything may take on a loaded machine, but still short enough to wait for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints a line for the table of `cargo xtask integration`.
#[expect(clippy::print_stdout, reason = "the output is read from stdout")]
fn checked(nodes: usize, what: &str) {
    println!("checked: {nodes} | {what}");
}

/// The number of nodes, for tests that work with any number.
fn nodes_or(own: usize) -> usize {
    std::env::var("INTEGRATION_NODES").ok().and_then(|nodes| nodes.parse().ok()).unwrap_or(own)
}

/// Waits until `holds` is true, for [`TIMEOUT`] at most.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
