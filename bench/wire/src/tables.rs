//! The rows, and their measurement: the sides take turns in short blocks, so that a slower machine affects all.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum};

use crate::ends::{Block, Ends, Role, word};
use crate::load::Load;
use crate::network::Network;
use crate::sides::{self, CHUNK_LEN, Side};

/// Blocks of each side in a row.
const ROUNDS: usize = 3;

const RATES_MBIT: [u64; 3] = [100, 1_000, 3_000];

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const GIB: usize = 1 << 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// CPU time, with offloads.
    Offloads,
    /// CPU time, while the kernel splits and joins packets.
    Software,
    /// CPU time and latency, while the sender's interface is limited.
    Limited,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    /// Only one part.
    part: Option<Part>,
    /// This program as built on the crates of a release, which is then a further side.
    #[arg(long)]
    released: Option<PathBuf>,
    /// Only the rows whose names contain this.
    #[arg(long, default_value = "")]
    rows: String,
    /// The workers of each process. With more than one, the processes share the cores.
    #[arg(long, default_value_t = 1)]
    workers: usize,
    /// Puts the caller behind a host that forwards its packets and has the limited interface.
    #[arg(long)]
    container: bool,
    /// Sends the echoes of links from a client instead of a member.
    #[arg(long)]
    client: bool,
}

struct Contender {
    name: &'static str,
    ends: Ends,
}

struct Bench<'a> {
    network: &'a Network,
    /// Links come first, and tonic second.
    contenders: Vec<Contender>,
    /// Another program, with plain TCP.
    rival: Ends,
    rows: &'a str,
}

pub(crate) fn print(plan: &Plan) -> Result<()> {
    let (network, dir, own) = (Network::create(plan.container)?, tempfile::tempdir()?, std::env::current_exe()?);
    sides::prepare(dir.path())?;
    let links = if plan.client { Side::Client } else { Side::Links };
    let today = [
        ("links", links),
        ("tonic", Side::Tonic),
        ("gRPC on links", Side::Grpc),
        ("tonic, 1 MiB frames", Side::LargeFrames),
        ("rustls", Side::Rustls),
        ("limit", Side::Sealed),
    ];
    let released = plan.released.iter().map(|program| ("released links", links, program));
    let mut contenders = Vec::new();
    for ((name, side, program), port) in
        today.map(|(name, side)| (name, side, &own)).into_iter().chain(released).zip(7_000..)
    {
        contenders
            .push(Contender { name, ends: Ends::start(&network, program, side, plan.workers, port, dir.path())? });
    }
    let rival = Ends::start(&network, &own, Side::Sealed, 1, 7_100, dir.path())?;
    let mut bench = Bench { network: &network, contenders, rival, rows: &plan.rows };
    for part in Part::value_variants().iter().filter(|part| plan.part.is_none_or(|only| only == **part)) {
        println!("## {}\n", part.to_possible_value().and_then(|it| it.get_help().cloned()).unwrap_or_default());
        network.set_offloads(*part != Part::Software)?;
        if *part == Part::Limited { bench.limited() } else { bench.unlimited() }?;
        println!();
    }
    bench.print_head("MiB");
    let peaks = bench.contenders.iter().map(|it| it.ends.peak_kib().unwrap_or(0) as f64 / 1024.0);
    print_row("peak memory of both processes", &Vec::from_iter(peaks));
    Ok(())
}

impl Bench<'_> {
    fn print_head(&self, unit: &str) {
        let names = Vec::from_iter(self.contenders.iter().map(|contender| contender.name));
        let shares = Vec::from_iter(names[1..].iter().map(|name| format!("links / {name}")));
        println!("| {unit} | {} | {} |", names.join(" | "), shares.join(" | "));
        println!("|---|{}", "---:|".repeat(names.len() + shares.len()));
    }

    /// The blocks of each contender.
    fn measure(&mut self, load: Load) -> Result<Vec<Vec<Block>>> {
        in_turns(&mut self.contenders, |ends| ends.measure(load))
    }

    fn unlimited(&mut self) -> Result<()> {
        self.print_head("CPU time");
        let sizes = [
            ("64 B", 64),
            ("4 KiB", 4 * KIB),
            ("16 KiB", 16 * KIB),
            ("64 KiB", 64 * KIB),
            ("256 KiB", 256 * KIB),
            ("1 MiB", MIB),
        ];
        for ((size, len), in_flight) in sizes.into_iter().flat_map(|size| [(size, 1), (size, 32)]) {
            self.cpu_row(&format!("echo of {size}, {in_flight} in flight, us"), Load::Echoes { len, in_flight }, len)?;
        }
        self.cpu_row("one-way message of 1 KiB, us", Load::Messages { len: KIB, count: 100_000 }, KIB)?;
        for (size, len, count) in [("16 B", 16, 200_000), ("1 KiB", KIB, 100_000), ("1 MiB", MIB, 256)] {
            self.cpu_row(&format!("streamed item of {size}, us"), Load::Items { len, count }, len)?;
        }
        self.transfer_rows("transfer of 1 GiB", Load::Transfer { sender: Role::Caller, chunks: GIB / CHUNK_LEN })
    }

    /// CPU time for each `unit` bytes.
    fn cpu_row(&mut self, name: &str, load: Load, unit: usize) -> Result<()> {
        if name.contains(self.rows) {
            print_row(name, &medians(&self.measure(load)?, |block| cpu_us(block, unit)));
        }
        Ok(())
    }

    fn transfer_rows(&mut self, name: &str, load: Load) -> Result<()> {
        if name.contains(self.rows) {
            let blocks = self.measure(load)?;
            print_row(&format!("{name}, s/GiB"), &medians(&blocks, |block| cpu_us(block, GIB) / 1e6));
            print_row("the same, MB/s", &medians(&blocks, megabytes_per_s));
        }
        Ok(())
    }

    fn limited(&mut self) -> Result<()> {
        self.print_head("");
        for mbit in RATES_MBIT {
            // What the interface carries in 0.8 s.
            let (network, chunks) = (self.network, mbit as usize * 100_000 / CHUNK_LEN);
            let load = Load::Transfer { sender: Role::Caller, chunks };
            network.limited(Role::Caller, mbit, || self.transfer_rows(&format!("transfer at {mbit} Mbit/s"), load))?;
            let name = format!("transfer beside another TCP flow at {mbit} Mbit/s, MB/s");
            network.limited(Role::Caller, mbit, || self.rivalled_row(&name, chunks))?;
            for sender in [Role::Caller, Role::Server] {
                let name = format!("64 B beside the {}'s transfer at {mbit} Mbit/s", word(&sender));
                network.limited(sender, mbit, || self.latency_rows(&name, Load::Beside { sender, chunks }))?;
            }
            let name = format!("64 B beside echoes of 256 KiB at {mbit} Mbit/s");
            network.limited(Role::Caller, mbit, || self.latency_rows(&name, Load::BesideEchoes { count: chunks }))?;
        }
        Ok(())
    }

    /// The other flow has four times the bytes, so a transfer that gets less than a fifth outlasts it, which flatters that.
    fn rivalled_row(&mut self, name: &str, chunks: usize) -> Result<()> {
        if !name.contains(self.rows) {
            return Ok(());
        }
        let blocks = in_turns(&mut self.contenders, |ends| {
            self.rival.begin(Load::Transfer { sender: Role::Caller, chunks: 2 * chunks })?;
            let block = ends.measure(Load::Transfer { sender: Role::Caller, chunks: chunks / 2 })?;
            self.rival.finish()?;
            Ok(block)
        })?;
        print_row(name, &medians(&blocks, megabytes_per_s));
        Ok(())
    }

    fn latency_rows(&mut self, name: &str, load: Load) -> Result<()> {
        if !name.contains(self.rows) {
            return Ok(());
        }
        let blocks = self.measure(load)?;
        for (name, share) in [(format!("{name}, median, ms"), 0.5), ("the same, p99, ms".to_owned(), 0.99)] {
            let latencies =
                |block: &Block| Vec::from_iter(block.outcome.latencies_us.iter().map(|us| *us as f64 / 1e3));
            print_row(&name, &medians(&blocks, |block| quantile(latencies(block), share)));
        }
        print_row("its transfer, MB/s", &medians(&blocks, megabytes_per_s));
        Ok(())
    }
}

/// Measures each contender several times, in alternating order, and returns the blocks of each.
fn in_turns(
    contenders: &mut [Contender],
    mut measure: impl FnMut(&mut Ends) -> Result<Block>,
) -> Result<Vec<Vec<Block>>> {
    let count = contenders.len();
    let mut blocks: Vec<Vec<Block>> = (0..count).map(|_| Vec::new()).collect();
    for round in 0..ROUNDS {
        for place in (0..count).map(|turn| if round % 2 == 0 { turn } else { count - 1 - turn }) {
            blocks[place].push(measure(&mut contenders[place].ends)?);
        }
    }
    Ok(blocks)
}

fn cpu_us(block: &Block, unit: usize) -> f64 {
    block.cpu.as_secs_f64() * 1e6 * unit as f64 / block.outcome.bytes as f64
}

fn megabytes_per_s(block: &Block) -> f64 {
    block.outcome.bytes as f64 / 1e6 / block.wall.as_secs_f64()
}

fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get((values.len() as f64 * share) as usize).copied().unwrap_or(f64::NAN)
}

fn medians(blocks: &[Vec<Block>], figure: impl Fn(&Block) -> f64) -> Vec<f64> {
    Vec::from_iter(blocks.iter().map(|blocks| quantile(Vec::from_iter(blocks.iter().map(&figure)), 0.5)))
}

/// Prints the figures, and then the first as a share of each other one.
fn print_row(name: &str, figures: &[f64]) {
    let shares = figures[1..].iter().map(|other| figures[0] / other);
    let cells = figures.iter().copied().chain(shares).map(|it| format!("{it:.*}", if it < 100.0 { 2 } else { 0 }));
    println!("| {name} | {} |", Vec::from_iter(cells).join(" | "));
}
