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

/// Runs the calling test again in a process of its own, and `test` only there. An abort then fails this test alone.
///
/// # Panics
/// If that process fails.
pub fn in_child_process(test: impl FnOnce()) {
    const MARK: &str = "CLUSTER_TEST_IS_CHILD";
    if std::env::var_os(MARK).is_some() {
        return test();
    }
    let mut command = std::process::Command::new(std::env::current_exe().expect("the test has a program"));
    let name = std::thread::current().name().expect("a test's thread has its name").to_owned();
    // With one thread, the test would run on the main one, whose stack is larger.
    command
        .args([&name, "--exact", "--include-ignored", "--test-threads=2"])
        .env(MARK, "1")
        .env_remove("RUST_MIN_STACK");
    let done = command.output().expect("it starts");
    let said = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && said.contains("1 passed"), "{}: {said}", done.status);
}
