//! Agents that start at the same moment, and join through one that runs already.

use std::time::{Duration, Instant};

use super::fleet::{Fleet, Program};
use super::usage::{cpu_s, loopback_bytes};

const STARTS: usize = 5;

/// A start is given up after this long.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Our agents make most of their links after they know each other, and a wrong verdict takes seconds. So the totals
/// include this long after 99 % was reached.
const AFTERWARDS: Duration = Duration::from_secs(10);

pub(super) const ROWS: [&str; 7] = [
    "99 % of the pairs know each other, s",
    "all do, s",
    "CPU of all agents until 99 %, s",
    "traffic until 99 %, MB",
    "CPU until 10 s later, s",
    "traffic until 10 s later, MB",
    "wrong verdicts",
];

/// The medians for [`ROWS`], of starts that alternate between the programs. A time is infinite if it was not reached.
pub(super) fn medians(programs: &[Program; 2], size: usize) -> [[f64; 7]; 2] {
    let starts = [(); STARTS].map(|()| programs.each_ref().map(|program| measure(program, size)));
    let median = |program: usize, row: usize| {
        let mut figures = starts.map(|start| start[program][row]);
        figures.sort_by(f64::total_cmp);
        figures[STARTS / 2]
    };
    [0, 1].map(|program| std::array::from_fn(|row| median(program, row)))
}

fn measure(program: &Program, size: usize) -> [f64; 7] {
    let mut fleet = Fleet::prepare(program, size);
    let ids = fleet.ids();
    let total = || [ids.iter().copied().map(cpu_s).sum(), loopback_bytes() / 1e6];
    let before = total();
    let used = || {
        let now = total();
        [now[0] - before[0], now[1] - before[1]]
    };
    let pairs = size * (size - 1);
    let began = Instant::now();
    fleet.release();
    let most = fleet.until_known((pairs * 99).div_ceil(100), began + TIMEOUT);
    let [cpu, traffic] = used();
    let end = most.map_or(began, |most| most + AFTERWARDS);
    let all = fleet.until_known(pairs, end);
    fleet.until_known(usize::MAX, end);
    let [cpu_in_all, traffic_in_all] = used();
    let [most, all] = [most, all].map(|at| at.map_or(f64::INFINITY, |at| (at - began).as_secs_f64()));
    let figures = [most, all, cpu, traffic, cpu_in_all, traffic_in_all, fleet.failures() as f64];
    eprintln!("{size} agents of {}: {figures:.1?}", program.name());
    figures
}
