//! A child process that does not outlive its test. With tokio, `Command::kill_on_drop` does the same.

use std::process::Child;

/// Kills the process and waits for its end when it is dropped, even if the test fails. The children of the process go on.
///
/// Fields are dropped in their order, so declare it before a temporary directory that the process uses.
#[derive(Debug)]
pub struct KilledOnDrop(pub Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = (self.0.kill(), self.0.wait());
    }
}
