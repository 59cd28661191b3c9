//! Our agents beside those of HashiCorp's serf, one process each on loopback: how soon they know each other, what they
//! cost at rest, and how soon all know of a kill.

mod fleet;
mod start;
mod usage;

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use fleet::{Fleet, Program};
use usage::Usage;

const KILLS: usize = 3;

/// Larger clusters of serf do not reliably come to rest on two cores.
const AT_REST_MAX: usize = 100;

/// An agent of serf that misses a join may take minutes to learn of it.
const START_MAX: Duration = Duration::from_secs(90);

/// An agent that has missed a join never reports that member's death.
const KILL_MAX: Duration = Duration::from_secs(30);

/// Until the news of the joins has stopped circulating, in both programs.
const SETTLE: Duration = Duration::from_secs(20);
const REST: Duration = Duration::from_secs(20);

const ROWS: [&str; 5] = [
    "CPU at rest, % of a core each",
    "wake-ups at rest, a second",
    "resident memory, MiB",
    "the same, with shared pages divided among the processes",
    "a kill known to all, ms",
];

pub(crate) fn compare(agent: &Path, sizes: &[u8]) {
    let has_serf = Command::new("serf").arg("version").output().is_ok();
    assert!(has_serf, "serf is not on the PATH: install it, for example with `apt-get install serf`");
    for size in sizes.iter().map(|size| usize::from(*size)) {
        let pki = tempfile::tempdir().expect("a directory");
        let programs = [Program::ours(agent, pki.path()), Program::Serf];
        println!("\n| {size} agents | ours | serf | ratio |\n|---|---:|---:|---:|");
        print(start::ROWS, start::medians(&programs, size));
        if size <= AT_REST_MAX {
            print(ROWS, programs.each_ref().map(|program| measure(program, size)));
            println!("\nWaking {size} processes that only echo a byte takes {:.1} ms.", wake(size));
        }
    }
}

fn print<const N: usize>(rows: [&str; N], [ours, serf]: [[f64; N]; 2]) {
    for (row, (ours, serf)) in rows.into_iter().zip(ours.into_iter().zip(serf)) {
        println!("| {row} | {ours:.3} | {serf:.3} | {:.3} |", ours / serf);
    }
}

/// The figures for [`ROWS`].
fn measure(program: &Program, size: usize) -> [f64; 5] {
    let mut fleet = Fleet::prepare(program, size);
    fleet.release();
    fleet.until_known(size * (size - 1), Instant::now() + START_MAX);
    std::thread::sleep(SETTLE);
    let (before, began) = (Usage::mean_of(&fleet.ids()), Instant::now());
    std::thread::sleep(REST);
    let (after, seconds) = (Usage::mean_of(&fleet.ids()), began.elapsed().as_secs_f64());
    let kills = (0..KILLS).map(|_| {
        let known = fleet.kill_last(KILL_MAX);
        // For the links that replace those of the dead.
        std::thread::sleep(Duration::from_secs(2));
        known
    });
    let kills = Vec::from_iter(kills);
    eprintln!("{size} agents of {}: kills {kills:.2?}", program.name());
    let kill = median_ms(kills);
    let (cpu, wakeups) = ((after.cpu_s - before.cpu_s) / seconds, (after.wakeups - before.wakeups) / seconds);
    [cpu * 100.0, wakeups, after.resident_mib, after.proportional_mib, kill]
}

/// The least that it can take to tell so many processes anything, in ms.
fn wake(size: usize) -> f64 {
    let cat = || Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("cat runs");
    let mut cats = Vec::from_iter((0..size).map(|_| cat()));
    let rounds = (0..5).map(|_| {
        std::thread::sleep(Duration::from_millis(200));
        let began = Instant::now();
        cats.iter_mut().for_each(|cat| cat.stdin.as_mut().expect("piped").write_all(b"x").expect("it reads"));
        cats.iter_mut().for_each(|cat| cat.stdout.as_mut().expect("piped").read_exact(&mut [0]).expect("it echoes"));
        began.elapsed()
    });
    let median = median_ms(rounds.collect());
    // This closes their standard input first.
    cats.iter_mut().for_each(|cat| assert!(cat.wait().is_ok()));
    median
}

fn median_ms(mut spans: Vec<Duration>) -> f64 {
    spans.sort();
    spans[spans.len() / 2].as_secs_f64() * 1e3
}
