//! Bounded waits in real time, and the lines of the stage's table. Also used by the tests of the manager.

use std::time::{Duration, Instant};

/// Longer than anything may take on a loaded machine, but still short enough to wait for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints a line for the table of `cargo xtask integration`.
#[expect(clippy::print_stdout, reason = "the output is read from stdout")]
pub(crate) fn checked(nodes: usize, what: &str) {
    println!("checked: {nodes} | {what}");
}

/// Waits until `holds` is true, for [`TIMEOUT`] at most.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
