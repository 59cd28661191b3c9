//! Runs one test in a process group of its own, within limits: a mutant may hang, spin, or fill memory and disk.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, kill_process_group, setrlimit, waitid};

use crate::{Outcome, interrupt};

#[derive(Debug)]
pub(super) struct Test {
    /// Its suite and its name.
    pub(super) title: String,
    pub(super) name: String,
    pub(super) program: PathBuf,
    /// The directory of its package.
    pub(super) dir: PathBuf,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Passed,
    Failed,
    TimedOut,
}

/// Limits the memory and the files of this process and of all that it starts.
pub(super) fn limit_resources() -> Outcome {
    [(Resource::Data, 3 << 30), (Resource::Fsize, 1 << 30), (Resource::Core, 0)].into_iter().try_for_each(
        |(of, max)| {
            setrlimit(of, Rlimit { current: Some(max), maximum: Some(max) })
                .map_err(|e| format!("limiting {of:?}: {e}"))
        },
    )
}

impl Test {
    /// Runs the test with one more variable in its environment, and its temporary files in `scratch`.
    pub(super) fn run(&self, variable: (&str, &OsStr), scratch: &Path, max: Times) -> Result<(End, Times), String> {
        let mut command = Command::new(&self.program);
        command.args(["--exact", &self.name]).current_dir(&self.dir).env(variable.0, variable.1);
        command
            .env("TMPDIR", scratch)
            .env("CARGO_MANIFEST_DIR", &self.dir)
            .env("INSTA_WORKSPACE_ROOT", self.dir.join("../.."));
        command.envs([("INSTA_UPDATE", "no"), ("RUST_BACKTRACE", "0"), ("PROPTEST_MAX_SHRINK_ITERS", "0")]);
        command.envs([("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"), crate::build::FULL_SIZE]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let mut child = command.spawn().map_err(|e| format!("{}: {e}", self.program.display()))?;
        let pid = Pid::from_child(&child);
        let (in_time, took) = wait(pid, max);
        // The test is not reaped yet, so its id is still its own. This fails if nothing is left to end.
        let _ = kill_process_group(pid, Signal::KILL);
        let passed = child.wait().map_err(|e| e.to_string())?.success();
        interrupt::check()?;
        let failure = if in_time { End::Failed } else { End::TimedOut };
        Ok((if passed { End::Passed } else { failure }, took))
    }
}

/// Whether the process has ended within the limits, and what it took.
fn wait(pid: Pid, max: Times) -> (bool, Times) {
    let began = Instant::now();
    loop {
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let has_ended = !matches!(waitid(WaitId::Pid(pid), peek), Ok(None));
        let took = Times { wall: began.elapsed(), cpu: cpu_of(pid).unwrap_or_else(|| began.elapsed()) };
        if has_ended || took.wall > max.wall || took.cpu > max.cpu || interrupt::asked() {
            return (has_ended, took);
        }
        std::thread::sleep((took.wall / 4).clamp(Duration::from_millis(4), Duration::from_millis(200)));
    }
}

/// The CPU time of a process and of the children that it has waited for, on Linux.
fn cpu_of(pid: Pid) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4).flat_map(str::parse::<u64>).sum();
    Some(Duration::from_millis(ticks * 10))
}
