//! The files of a failure: its schedule as data, a picture of the run, the trace with one line per event, and what each
//! check found.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cluster_sim::bugs;
use cluster_testkit::internal::Saved;
use cluster_testkit::play::Trace;

use super::worker::{Job, WorkerReport, play};

/// Runs a failed job again, keeps every line, and writes all files.
pub(crate) fn write(bundles: &Path, job: &Job) -> io::Result<PathBuf> {
    let scenario = job.scenario().map_err(io::Error::other)?;
    let dir = bundles.join(format!("{}-{}-{}", job.scenario, job.seed, job.level));
    fs::create_dir_all(&dir)?;
    Saved::new(job.level, job.seed, scenario).save(&dir.join("schedule.json"))?;
    // In a separate process, because the run may crash.
    let everything = Job { picture: Some(dir.join("picture.html")), ..job.clone() };
    let WorkerReport { findings, lines, reported, peers, hash, .. } = super::spawn::run_one(&everything);
    fs::write(dir.join("trace.txt"), lines.join("\n") + "\n")?;
    let counts: String = reported.iter().map(|(event, count)| format!("{event}: {count}\n")).collect();
    let (findings, peers) = (findings.join("\n"), peers.join("\n"));
    let report = format!("findings:\n{findings}\n\nreported:\n{counts}\npeers:\n{peers}\n\ntrace {hash}\n");
    fs::write(dir.join("report.txt"), report)?;
    Ok(dir)
}

/// Runs a saved schedule.
pub(crate) fn replay(file: &Path, plant: Option<&str>, prints_trace: bool) -> bool {
    let bug = match plant.map(bugs::named).transpose() {
        Ok(bug) => bug,
        Err(why) => {
            eprintln!("error: {why}");
            return false;
        }
    };
    let saved = match Saved::load(file) {
        Ok(saved) => saved,
        Err(reason) => {
            eprintln!("error: {reason}");
            return false;
        }
    };
    let Saved { level, seed, scenario, .. } = saved;
    println!("{} at {level}, {} steps:", scenario.name, scenario.steps.len());
    for step in &scenario.steps {
        println!("  {:>9.3} s  {:?}", step.at_ms as f64 / 1_000.0, step.act);
    }
    let trace = if prints_trace { Trace::with_lines(0..u64::MAX) } else { Trace::default() };
    let report = play(&scenario, level, seed, bug, &trace);
    report.lines.iter().filter(|_| prints_trace).for_each(|line| println!("{line}"));
    for (event, count) in &report.reported {
        println!("{event}: {count}");
    }
    report.peers.iter().for_each(|peer| println!("{peer}"));
    report.findings.iter().for_each(|finding| println!("broken: {finding}"));
    println!("trace {} over {} events", report.hash, report.events);
    report.findings.is_empty()
}
