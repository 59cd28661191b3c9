//! Steps that only compute, run at the lowest priority: they use the CPU that tests in real time leave idle.

use std::fs::File;
use std::io::Seek;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::{Outcome, interrupt, shell};

/// A program, with its output kept for later. Dropping it ends all its processes.
pub(super) struct Background {
    child: Child,
    output: File,
}

impl Background {
    /// `None` if it cannot be started: the step then runs in its turn.
    pub(super) fn start(root: &Path, program: &str, args: &[&str]) -> Option<Self> {
        let output = tempfile::tempfile().ok()?;
        let mut command = shell::command("nice");
        command.args(["-n", "19", program]).args(args);
        command.stdin(Stdio::null()).stdout(output.try_clone().ok()?).stderr(output.try_clone().ok()?);
        Some(Self { child: command.current_dir(root).process_group(0).spawn().ok()?, output })
    }

    /// Waits for the program, and prints its output.
    pub(super) fn finish(mut self) -> Outcome {
        let failed = |error| format!("the step in the background: {error}");
        let status = loop {
            interrupt::check()?;
            match self.child.try_wait().map_err(failed)? {
                Some(status) => break status,
                None => std::thread::park_timeout(Duration::from_millis(100)),
            }
        };
        self.output.rewind().and_then(|()| std::io::copy(&mut self.output, &mut std::io::stdout())).map_err(failed)?;
        if status.success() { Ok(()) } else { Err(format!("the step in the background failed ({status})")) }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Once it has been waited for, its id may belong to another process.
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}
