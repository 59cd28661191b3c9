//! Runs the same seed twice, in two processes with different hash keys and log levels: the traces must be equal. If
//! they are not, the first event that differs is found and shown from both.

use cluster_testkit::internal::trace::CHECKPOINT_EVERY;

use super::spawn::{run_one, run_one_with};
use super::worker::{Job, WorkerReport};

/// Runs a job twice; a difference is a finding.
pub(crate) fn run_twice(job: &Job) -> WorkerReport {
    let (first, second) = (run_one(job), run_one_with(job, "trace"));
    if first.hash == second.hash {
        return first;
    }
    let what = first_difference(job, &first, &second);
    let mut report = first;
    report.findings.extend(second.findings);
    report.findings.push(what);
    report
}

fn first_difference(job: &Job, first: &WorkerReport, second: &WorkerReport) -> String {
    let pairs = first.checkpoints.iter().zip(&second.checkpoints);
    let equal = pairs.take_while(|(a, b)| a == b).count() as u64;
    let from = equal * CHECKPOINT_EVERY;
    let window = job.clone().window(from..from + CHECKPOINT_EVERY);
    let (a, b) = (run_one(&window).lines, run_one_with(&window, "trace").lines);
    let nothing = String::from("(the trace ends)");
    let place = (0..a.len().max(b.len())).find(|&i| a.get(i) != b.get(i));
    match place {
        Some(i) => format!(
            "two runs of one seed differ, first here:\n    {}\n    {}",
            a.get(i).unwrap_or(&nothing),
            b.get(i).unwrap_or(&nothing)
        ),
        None => format!(
            "two runs of one seed differ after event {from}, but two reruns matched: {} and {}",
            first.hash, second.hash
        ),
    }
}
