//! What the tests in the stages of `cargo xtask integration` share.

use std::time::Duration;

/// Longer than anything may take on a loaded machine, but still short enough to wait for.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints a line for the table of the stage.
#[expect(clippy::print_stdout, reason = "the output is read from stdout")]
pub fn checked(nodes: usize, what: &str) {
    println!("checked: {nodes} | {what}");
}

/// The number of nodes in tests that work with any number.
pub fn nodes_or(own: usize) -> usize {
    std::env::var("INTEGRATION_NODES").ok().and_then(|nodes| nodes.parse().ok()).unwrap_or(own)
}

/// Waits until `holds` is true, for [`TIMEOUT`] at most.
#[cfg(feature = "tokio")]
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    crate::wait::until(TIMEOUT, Duration::from_millis(5), async || crate::wait::ensure(holds(), what)).await;
}
