//! This build beside another one, in turns, because the machine's speed drifts.
//!
//! Each run is the `bench` of its own program, since the callers are part of what is compared. A run ends with its first line.

use std::path::Path;
use std::process::Stdio;

use outside_tools::processes::{Processes, Signal};
use tokio::process::Command;

use crate::Failure;

pub(super) async fn orders(other: &Path) -> Result<(), Failure> {
    let rate = |line: &str| line.strip_prefix("orders: ")?.split(' ').next()?.parse().ok();
    println!("this build completes {:.2} times the other's orders a second", ratio("orders", other, rate).await?);
    Ok(())
}

pub(super) async fn writes(other: &Path) -> Result<(), Failure> {
    let cpu = |line: &str| line.split_once("µs of CPU each")?.0.rsplit(' ').next()?.parse().ok();
    println!("this build takes {:.2} of the other's CPU time for a write", ratio("writes", other, cpu).await?);
    Ok(())
}

/// Divides this build's figures by the other's.
async fn ratio(part: &str, other: &Path, figure_in: fn(&str) -> Option<f64>) -> Result<f64, Failure> {
    let this = std::env::current_exe()?;
    let builds = [("this build", this.as_path()), ("the other build", other)];
    let mut processes = Processes::new()?;
    let mut sums = [0.0; 2];
    for index in [0, 1, 1, 0] {
        let (label, program) = builds[index];
        processes.spawn(part, Command::new(program).args(["bench", part]).stdout(Stdio::piped()))?;
        let line = processes.first_line(part).await?;
        processes.signal(part, Signal::TERM)?;
        processes.wait(part).await?;
        println!("{label}: {line}");
        sums[index] += figure_in(&line).ok_or_else(|| format!("{} has printed no figure", program.display()))?;
    }
    Ok(sums[0] / sums[1])
}
