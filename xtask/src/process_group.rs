//! A program together with all processes that it starts.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::{Outcome, interrupt};

/// Dropping it while the program runs ends all its processes.
pub(crate) struct ProcessGroup(Child);

impl ProcessGroup {
    pub(crate) fn spawn(command: &mut Command) -> Result<Self, String> {
        // Ctrl-C does not reach another group, so this process must live to end it.
        interrupt::listen()?;
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        child.map(Self).map_err(|error| format!("{} cannot be started: {error}", command.get_program().display()))
    }

    /// Fails unless the program succeeds within `limit`.
    pub(crate) fn wait(self, limit: Duration) -> Outcome {
        self.wait_with(limit, || Ok(()))
    }

    /// The same, and calls `meanwhile` ten times a second.
    pub(crate) fn wait_with(mut self, limit: Duration, mut meanwhile: impl FnMut() -> Outcome) -> Outcome {
        let began = Instant::now();
        while began.elapsed() < limit {
            interrupt::check()?;
            meanwhile()?;
            match self.0.try_wait().map_err(|error| error.to_string())? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(status.to_string()),
                None => std::thread::park_timeout(Duration::from_millis(100)),
            }
        }
        Err(format!("it did not end within {}", humantime::format_duration(limit)))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Once it has been waited for, its id may belong to another process.
        if let Ok(None) = self.0.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_fails_or_hangs_is_an_error() {
        let run = |script, limit| ProcessGroup::spawn(Command::new("sh").args(["-c", script]))?.wait(limit);
        assert_eq!(run("true", Duration::from_secs(60)), Ok(()));
        assert!(run("exit 3", Duration::from_secs(60)).unwrap_err().contains('3'));
        assert!(run("sleep 60", Duration::from_millis(1)).unwrap_err().contains("did not end"));
    }
}
