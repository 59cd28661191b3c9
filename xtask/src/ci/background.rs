//! Steps that only compute, run at the lowest priority: they use the CPU that tests in real time leave idle.
//!
//! They share the target directory, and so its lock. While a test waits for that lock, they have all cores.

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
    pub(super) fn start(root: &Path, program: &Path, args: &[&str]) -> Result<Self, String> {
        // The program has a process group of its own, which Ctrl-C does not reach.
        interrupt::listen()?;
        println!("\n=== in the background: xtask {}", args.join(" "));
        let spawn = || {
            let output = tempfile::tempfile()?;
            let mut command = shell::command("nice");
            command.args(["-n", "19"]).arg(program).args(args);
            command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
            Ok(Self { child: command.current_dir(root).process_group(0).spawn()?, output })
        };
        spawn().map_err(|error: std::io::Error| format!("`nice {}` cannot be started: {error}", program.display()))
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
        if status.success() {
            Ok(())
        } else {
            Err(format!("a step in the background failed: see its table above ({status})"))
        }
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
