//! What processes have used so far, as Linux reports it.

/// The mean over several processes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) cpu_s: f64,
    /// How often a thread has gone to sleep.
    pub(super) wakeups: f64,
    pub(super) resident_mib: f64,
    /// Each page counts divided by the number of processes that share it.
    pub(super) proportional_mib: f64,
}

impl Usage {
    pub(super) fn mean_of(ids: &[u32]) -> Self {
        let mean = |of: &dyn Fn(u32) -> f64| ids.iter().map(|id| of(*id)).sum::<f64>() / ids.len() as f64;
        let mib = |name| mean(&|id| field(&format!("/proc/{id}/smaps_rollup"), name).expect("it runs") / 1_024.0);
        Self { cpu_s: mean(&cpu_s), wakeups: mean(&wakeups), resident_mib: mib("Rss:"), proportional_mib: mib("Pss:") }
    }
}

/// Not from `/proc`, whose ticks of 10 ms are as long as all the work of an idle agent in ten seconds.
pub(super) fn cpu_s(id: u32) -> f64 {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: both write only to the variables that they are given.
    let failed = unsafe { libc::clock_getcpuclockid(id as i32, &mut clock) | libc::clock_gettime(clock, &mut time) };
    assert_eq!(failed, 0, "process {id} has ended");
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// What all processes of this network namespace have sent over loopback.
pub(super) fn loopback_bytes() -> f64 {
    let table = std::fs::read_to_string("/proc/net/dev").expect("Linux counts traffic");
    let bytes = |line: &str| line.trim_start().strip_prefix("lo:")?.split_whitespace().next()?.parse().ok();
    table.lines().find_map(bytes).expect("there is a loopback device")
}

fn wakeups(id: u32) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{id}/task")).expect("it runs").flatten();
    threads.filter_map(|thread| field(&format!("{}/status", thread.path().display()), "voluntary_ctxt_switches:")).sum()
}

fn field(file: &str, name: &str) -> Option<f64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}
