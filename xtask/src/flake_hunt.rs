//! Runs the same tests repeatedly, at rest and with every core busy, and names those that fail now and then.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::build;
use crate::cli::FlakeHuntArgs;
use crate::shell::{self, has_cargo_command};

/// Tests that run in real time: links, whole nodes, and processes on loopback.
const REAL_TIME: &str = "(package(cluster-agent) | package(cluster-manager) | package(cluster-pool)) & kind(test) \
    | binary(loopback) | test(real_sockets) | test(over_loopback)";

pub(crate) fn run(root: &Path, args: &FlakeHuntArgs) -> Outcome {
    if !has_cargo_command("nextest") {
        return Err("cargo-nextest is not installed: `cargo install cargo-nextest --locked`".into());
    }
    let started = Instant::now();
    let others = format!("not ({REAL_TIME})");
    // How often each test failed, at rest and under load.
    let mut failed = BTreeMap::<String, [u32; 2]>::new();
    // The short part comes first, so that even an interrupted hunt has run most tests.
    let parts = [(args.others, others.as_str()), (args.real_time, REAL_TIME)];
    let halves =
        parts.into_iter().flat_map(|(rounds, filter)| [(rounds.div_ceil(2), filter, 0), (rounds / 2, filter, 1)]);
    let outcome = halves.filter(|(rounds, ..)| *rounds > 0).try_for_each(|(rounds, filter, loaded)| {
        let _load = (loaded == 1).then(Load::start);
        let left = args.within.saturating_sub(started.elapsed());
        stress(root, filter, rounds, left, |test| failed.entry(test).or_default()[loaded] += 1)
    });
    for (test, [rest, load]) in &failed {
        println!("{test}: failed {rest} times at rest, {load} times with every core busy");
    }
    if failed.is_empty() { outcome } else { Err(format!("{} tests failed intermittently", failed.len())) }
}

/// The status of `timeout` when it had to interrupt its command.
const TIME_IS_UP: i32 = 124;

/// Lets nextest repeat the tests, and reports each failure. They are read from its output, because its exit status
/// tells only of the last round.
fn stress(root: &Path, filter: &str, rounds: u32, within: Duration, mut failed: impl FnMut(String)) -> Outcome {
    let (seconds, rounds) = (within.as_secs().max(1).to_string(), rounds.to_string());
    let mut command = shell::command("timeout");
    command.args(["--foreground", "--signal=INT", &seconds, "cargo", "nextest", "run"]);
    command.args(build::selection()).envs(build::wrappers(root));
    command.args(["--stress-count", &rounds, "--filterset", filter, "--no-fail-fast", "--color=never"]);
    command.args(["--status-level=fail", "--final-status-level=none"]);
    let started = command.current_dir(root).stdin(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = started.map_err(|e| format!("`timeout` cannot be started: {e}"))?;
    let mut has_failures = false;
    for line in BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        if let Some(test) = failure_in(&line) {
            has_failures = true;
            failed(test.to_owned());
        }
    }
    match child.wait().map_err(|e| format!("nextest: {e}"))? {
        status if status.code() == Some(TIME_IS_UP) => Err("time was up before every round was run".into()),
        status if status.success() || has_failures => Ok(()),
        status => Err(format!("nextest ran no tests ({status}); it needs a version with `--stress-count`")),
    }
}

/// The test that a line such as `FAIL [0.1s] [2/3] (1/105) crate test` reports. One that was interrupted did not fail.
fn failure_in(line: &str) -> Option<&str> {
    let (word, rest) = line.trim().split_once(" [")?;
    let is_failure =
        ["FAIL", "XFAIL", "TIMEOUT", "ABORT", "SIG", "LEAK-FAIL"].iter().any(|known| word.starts_with(known));
    (is_failure && word != "SIGINT").then(|| rest.rsplit([']', ')']).next().unwrap_or(rest).trim())
}

/// Keeps a thread busy on every core until it is dropped.
#[derive(Debug)]
struct Load {
    done: Arc<AtomicBool>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl Load {
    fn start() -> Self {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let done = Arc::new(AtomicBool::new(false));
        let spin = |done: Arc<AtomicBool>| {
            move || {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            }
        };
        let threads = (0..cores).map(|_| std::thread::spawn(spin(Arc::clone(&done)))).collect();
        Self { done, threads }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _it_only_spins = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_failed_is_read_from_what_the_runner_says() {
        for (line, test) in [
            ("        FAIL [   0.139s] [2/3] (2/2) a bad", Some("a bad")),
            ("     TIMEOUT [ 120.0s] cluster-agent::it life::meet", Some("cluster-agent::it life::meet")),
            (" FAIL + LEAK [   1.0s] [1/3] cluster-pool::it a", Some("cluster-pool::it a")),
            ("    SIGSEGV [   1.0s] [1/3] (  9/105) cluster-pool b", Some("cluster-pool b")),
            ("     SIGINT [   1.0s] [1/3] (  9/105) cluster-pool b", None),
            (" Stress test [   0.140s] iteration 2/3: 2 tests run: 1 passed, 1 failed, 0 skipped", None),
            ("error: could not compile", None),
        ] {
            assert_eq!(failure_in(line), test, "{line}");
        }
    }
}
