//! Starts worker processes and reads their reports.

use std::process::{Command, Stdio};

use super::worker::{Job, WorkerReport};

/// Runs a job in a separate process. A crash of that process counts as a finding.
pub(crate) fn run_one(job: &Job) -> WorkerReport {
    run_one_with(job, "off")
}

pub(crate) fn run_one_with(job: &Job, log: &str) -> WorkerReport {
    let failed = |what: String| WorkerReport { findings: vec![what], ..WorkerReport::default() };
    let exe = match std::env::current_exe() {
        Ok(exe) => exe,
        Err(error) => return failed(format!("cannot locate this executable: {error}")),
    };
    let output = Command::new(exe).args(job.args()).env("RUST_LOG", log).stdin(Stdio::null()).output();
    let output = match output {
        Ok(output) => output,
        Err(error) => return failed(format!("the worker did not start: {error}")),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().last().map(serde_json::from_str) {
        Some(Ok(report)) => report,
        _ => failed(format!("the worker ended with {}: {}", output.status, tail(&output.stderr))),
    }
}

/// The last lines of a worker's output.
fn tail(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(6)..].join(" | ")
}
