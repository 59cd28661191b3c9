//! Writes per second, how long each takes, and the CPU time of all three nodes per write.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cpu_time::ProcessTime;

use super::clients::{Clients, quantile};
use super::group::{Between, Group};
use super::path;

const SPAN: Duration = Duration::from_secs(1);

/// Rounds of blocks in the order A B B A.
const ROUNDS: usize = 3;

#[derive(Default)]
struct Measured {
    took: Vec<Duration>,
    /// By block.
    per_second: Vec<f64>,
    /// Microseconds of CPU time of the nodes and of the clients, by block.
    cpu: Vec<f64>,
    clients_cpu: Vec<f64>,
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

pub(super) fn on_loopback() {
    compare([Ipv4Addr::LOCALHOST; 3]);
}

pub(super) fn on_a_path() {
    // In a thread, so that the other parts stay outside the namespace.
    let measure = std::thread::spawn(|| path::lay().map(|()| compare(path::NODES)));
    if let Err(why) = measure.join().expect("no panic") {
        println!("Not measured: {why}");
    }
}

fn compare(ips: [Ipv4Addr; 3]) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let other = match std::env::var_os("RAFT_OTHER") {
        Some(program) => Group::of(program.into(), Between::Links, ips),
        None => Group::start(Between::Tonic, ips),
    };
    let groups = [Group::start(Between::Links, ips), other];
    let clients = groups.each_ref().map(|group| Arc::new(runtime.block_on(Clients::of(group))));
    println!(
        "| clients | writes/s | ratio | half within, ms | 99 of 100 within, ms | CPU of the nodes a write, µs | ratio | CPU of the clients, µs |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for count in [1, 16, 256] {
        let mut measured = [Measured::default(), Measured::default()];
        for clients in &clients {
            runtime.block_on(clients.write(count, SPAN / 2));
        }
        for which in [0, 1, 1, 0].repeat(ROUNDS) {
            let (cpu, own, began) = (groups[which].cpu(), ProcessTime::now(), Instant::now());
            let took = runtime.block_on(clients[which].write(count, SPAN));
            let (spent, own, cpu) = (began.elapsed(), own.elapsed(), groups[which].cpu() - cpu);
            let (writes, measured) = (took.len() as f64, &mut measured[which]);
            measured.per_second.push(writes / spent.as_secs_f64());
            measured.cpu.push(cpu / writes * 1e6);
            measured.clients_cpu.push(own.as_secs_f64() / writes * 1e6);
            measured.took.extend(took);
        }
        let [links, tonic] = measured.each_mut().map(|measured| {
            let quantiles = [50, 99].map(|part| quantile(&mut measured.took, part).as_secs_f64() * 1e3);
            let medians =
                [&mut measured.per_second, &mut measured.cpu, &mut measured.clients_cpu].map(|all| median(all));
            (quantiles, medians)
        });
        println!(
            "| {count} | {:.0} / {:.0} | {:.2} | {:.2} / {:.2} | {:.2} / {:.2} | {:.0} / {:.0} | {:.2} | {:.0} / {:.0} |",
            links.1[0],
            tonic.1[0],
            links.1[0] / tonic.1[0],
            links.0[0],
            tonic.0[0],
            links.0[1],
            tonic.0[1],
            links.1[1],
            tonic.1[1],
            links.1[1] / tonic.1[1],
            links.1[2],
            tonic.1[2],
        );
    }
}
