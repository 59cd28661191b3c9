//! What processes use, from Linux's `/proc`.

use std::time::Duration;
use std::{fs, io};

const TICK: Duration = Duration::from_millis(10);

/// The CPU time of a process and all that it has started, running or reaped.
#[must_use]
pub fn cpu(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // After the name come the state and the parent, and from the twelfth field on four times.
    let field = |stat: &str, index| stat.rsplit_once(") ")?.1.split(' ').nth(index)?.parse::<u32>().ok();
    let mut total = TICK * (11..15).filter_map(|index| field(&stat, index)).sum();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Ok(other) = entry.file_name().to_string_lossy().parse()
            && fs::read_to_string(entry.path().join("stat")).is_ok_and(|stat| field(&stat, 1) == Some(pid))
        {
            total += cpu(other);
        }
    }
    total
}

/// The resident memory of a process.
///
/// # Errors
/// The process has ended.
pub fn resident_mib(pid: u32) -> io::Result<f64> {
    status_mib(pid, "VmRSS:")
}

/// The most resident memory that a process has had.
///
/// # Errors
/// The process has ended.
pub fn peak_mib(pid: u32) -> io::Result<f64> {
    status_mib(pid, "VmHWM:")
}

fn status_mib(pid: u32, field: &str) -> io::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse::<f64>().ok());
    Ok(kib.ok_or_else(|| io::Error::other(format!("process {pid} has ended")))? / 1024.0)
}
