//! A client of three server processes, beside tonic's balanced channel: the calls that fail or are late while servers
//! restart, die or misbehave, and the CPU time of a call.
//!
//! Each side has its own servers. Both meet a fault at the same time, so that a slower machine affects both.

mod callers;
pub(crate) mod server;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cpu_time::ProcessTime;
use futures_util::future::join_all;

use crate::links::{Ask, Flavour, block};
use crate::raft::group::{Between, Group};
use callers::Caller;

const SECOND: Duration = Duration::from_secs(1);
const PER_SECOND: u32 = 500;
const LATE: Duration = Duration::from_millis(300);

/// The calls of this time do not count. They wait for the first handshakes, which can take longer than a fault does.
const WARM_UP: Duration = SECOND;

const HEAD: &str = "| failed / late / slowest, ms | calls | ours, following | ours, a fixed list | tonic | \
                    tonic, retrying at once |\n|---|---:|---:|---:|---:|---:|";

pub(crate) fn compare(part: Option<&str>) {
    let parts: [(&str, &str, fn()); 4] = [
        ("restart", "Each server in turn drains, and starts again a second later", restart),
        ("kill", "One server is killed, in each of five clusters", kill),
        ("faults", "One server misbehaves for ten seconds", faults),
        ("cpu", "CPU time for a call of 64 bytes", cpu),
    ];
    for (word, title, measure) in parts {
        if part.is_none_or(|part| part == word) {
            println!("## {title}\n");
            measure();
            println!();
        }
    }
}

fn restart() {
    println!("{HEAD}");
    row("no fault", 1, |_| sleep(3 * SECOND));
    row("a rolling restart", 1, |group| {
        for place in 0..group.addrs.len() {
            group.signal(place, libc::SIGTERM);
            sleep(SECOND);
            group.restart(place);
            sleep(2 * SECOND);
        }
    });
}

fn kill() {
    println!("{HEAD}");
    row("`kill -9`", 5, signal(1, libc::SIGKILL, 2 * SECOND));
    row("`kill -9` of the observed node", 5, signal(0, libc::SIGKILL, 2 * SECOND));
}

fn faults() {
    println!("{HEAD}");
    row("a frozen server", 1, signal(1, libc::SIGSTOP, 10 * SECOND));
    row("a slow server", 1, signal(1, server::BE_SLOW, 10 * SECOND));
    row("a server that fails at once", 1, signal(1, server::FAIL_FAST, 10 * SECOND));
}

fn signal(place: usize, number: libc::c_int, span: Duration) -> impl Fn(&mut Group) {
    move |group| {
        group.signal(place, number);
        sleep(span);
    }
}

fn groups() -> [Group; 2] {
    let program = || std::env::current_exe().expect("this program");
    [Between::Links, Between::Tonic].map(|over| Group::running(program(), "server", over, [Ipv4Addr::LOCALHOST; 3]))
}

struct Call {
    took: Duration,
    has_failed: bool,
}

fn row(what: &str, runs: usize, fault: impl Fn(&mut Group) + Sync) {
    let runs = Vec::from_iter((0..runs).map(|_| trial(&fault)));
    print!("| {what} | {} |", runs.iter().map(|run| run[0].len()).sum::<usize>());
    for caller in 0..runs[0].len() {
        let calls = || runs.iter().flat_map(|run| &run[caller]);
        let failed = calls().filter(|call| call.has_failed).count();
        let late = calls().filter(|call| !call.has_failed && call.took > LATE).count();
        print!(" {failed} / {late} / {} |", calls().map(|call| call.took).max().expect("a call").as_millis());
    }
    println!();
}

/// The calls of each caller to fresh servers, from a second before the fault to its end.
fn trial(fault: &(impl Fn(&mut Group) + Sync)) -> Vec<Vec<Call>> {
    let mut groups = groups();
    let runtime = Flavour::CurrentThread.runtime();
    let callers = runtime.block_on(async {
        let [ours, tonic] = &groups;
        [
            Caller::following(ours).await,
            Caller::with_list(ours).await,
            Caller::tonic(tonic, true),
            Caller::tonic(tonic, false),
        ]
    });
    std::thread::scope(|scope| {
        let faults = groups.each_mut().map(|group| {
            scope.spawn(move || {
                sleep(WARM_UP + SECOND);
                fault(group);
            })
        });
        let is_over = || faults.iter().all(|fault| fault.is_finished());
        runtime.block_on(join_all(callers.iter().map(|caller| open_loop(caller, is_over))))
    })
}

/// Calls start on schedule, however long earlier ones take, and each is timed from its scheduled start.
async fn open_loop(caller: &Caller, is_over: impl Fn() -> bool) -> Vec<Call> {
    let mut schedule = tokio::time::interval(SECOND / PER_SECOND);
    let mut calls = tokio::task::JoinSet::new();
    let counts_from = tokio::time::Instant::now() + WARM_UP;
    while !is_over() {
        let due = schedule.tick().await;
        let call = caller.clone().call(Bytes::from_static(server::QUERY));
        calls.spawn(async move {
            let has_failed = call.await.is_none();
            (due >= counts_from).then(|| Call { took: due.elapsed(), has_failed })
        });
    }
    calls.join_all().await.into_iter().flatten().collect()
}

fn cpu() {
    println!("| in flight | client and servers, us | tonic | ratio | the client alone, us | tonic | ratio |");
    println!("|---:|---:|---:|---:|---:|---:|---:|");
    let groups = groups();
    Flavour::CurrentThread.runtime().block_on(async {
        let asks = [Caller::following(&groups[0]).await, Caller::tonic(&groups[1], true)].map(|caller| -> Ask {
            Arc::new(move |body| {
                let caller = caller.clone();
                Box::pin(async { caller.call(body).await.expect("answered") })
            })
        });
        for in_flight in [1, 64] {
            let mut samples = [Vec::new(), Vec::new()];
            for side in [0, 1, 1, 0].repeat(3) {
                samples[side].push(cpu_us(&groups[side], &asks[side], in_flight).await);
            }
            print!("| {in_flight} |");
            for column in 0..2 {
                let [ours, tonic] = samples.each_mut().map(|samples| {
                    samples.sort_by(|a, b| a[column].total_cmp(&b[column]));
                    samples[samples.len() / 2][column]
                });
                print!(" {ours:.1} | {tonic:.1} | {:.2} |", ours / tonic);
            }
            println!();
        }
    });
}

/// The CPU time for a call, with and without that of the servers, in a closed loop of a second.
async fn cpu_us(group: &Group, ask: &Ask, in_flight: usize) -> [f64; 2] {
    let (began, client, servers) = (Instant::now(), ProcessTime::now(), group.cpu());
    let mut calls = 0;
    while began.elapsed() < SECOND {
        block(ask, 100 * in_flight, in_flight).await;
        calls += 100 * in_flight;
    }
    let client = client.elapsed().as_secs_f64();
    [client + group.cpu() - servers, client].map(|seconds| seconds * 1e6 / calls as f64)
}
