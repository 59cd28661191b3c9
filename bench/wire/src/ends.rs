//! The two processes of a side. The caller reads a load from each line of its input, and prints the outcome.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

use crate::load::{Load, Outcome};
use crate::network::Network;
use crate::sides::Side;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// It dials.
    Caller,
    Server,
}

impl Role {
    pub(crate) const fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 7, 0, 1 + self as u8)
    }

    pub(crate) fn at(self, port: u16) -> SocketAddr {
        (self.ip(), port).into()
    }
}

pub(crate) fn word(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("none is hidden").get_name().to_owned()
}

/// Runs one process, until its input ends.
pub(crate) fn run(side: Side, role: Role, workers: usize, port: u16, dir: &Path) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;
    let mut lines = std::io::stdin().lines();
    if role == Role::Server {
        let _serving = runtime.block_on(side.serve(port, dir))?;
        println!("ready");
        return lines.try_for_each(|line| Ok(line.map(drop)?));
    }
    let caller = runtime.block_on(side.connect(port, dir))?;
    println!("ready");
    lines.try_for_each(|line| {
        let load = Load::try_parse_from(["load"].into_iter().chain(line?.split(' ')))?;
        // On the worker, as an application's tasks are.
        println!("{}", runtime.block_on(runtime.spawn(load.apply(Arc::clone(&caller))))??);
        Ok(())
    })
}

struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Process {
    fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a process has ended");
        Ok(line)
    }

    fn cpu_time(&self) -> Result<Duration> {
        Ok(clock_getcpuclockid(Pid::from_raw(self.child.id().try_into()?))?.now()?.into())
    }

    fn peak_kib(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).ok()?;
        status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What one load has cost.
pub(crate) struct Block {
    /// Of both processes.
    pub(crate) cpu: Duration,
    pub(crate) wall: Duration,
    pub(crate) outcome: Outcome,
}

/// The running processes of a side. Each has a core of its own if it has one worker.
pub(crate) struct Ends {
    caller: Process,
    server: Process,
}

impl Ends {
    pub(crate) fn start(
        network: &Network,
        program: &Path,
        side: Side,
        workers: usize,
        port: u16,
        dir: &Path,
    ) -> Result<Self> {
        let start = |role: Role| -> Result<Process> {
            let mut command = network.enter(role);
            if workers == 1 {
                command.args(["taskset", "--cpu-list", &(role as u8).to_string()]);
            }
            command
                .arg(program)
                .args(["end", &word(&side), &word(&role), &workers.to_string(), &port.to_string()])
                .arg(dir);
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            let output = BufReader::new(child.stdout.take().context("no output")?);
            let mut process = Process { child, output };
            process.read_line().with_context(|| format!("{} does not start", program.display()))?;
            Ok(process)
        };
        Ok(Self { server: start(Role::Server)?, caller: start(Role::Caller)? })
    }

    pub(crate) fn measure(&mut self, load: Load) -> Result<Block> {
        let (cpu_before, began) = (self.cpu_time()?, Instant::now());
        self.begin(load)?;
        let outcome = self.finish()?;
        Ok(Block { wall: began.elapsed(), cpu: self.cpu_time()? - cpu_before, outcome })
    }

    pub(crate) fn begin(&mut self, load: Load) -> Result<()> {
        Ok(writeln!(self.caller.child.stdin.as_mut().context("no input")?, "{load}")?)
    }

    /// Waits for the load that has begun.
    pub(crate) fn finish(&mut self) -> Result<Outcome> {
        self.caller.read_line()?.parse()
    }

    fn cpu_time(&self) -> Result<Duration> {
        Ok(self.caller.cpu_time()? + self.server.cpu_time()?)
    }

    /// The peak of the resident memory of both processes.
    pub(crate) fn peak_kib(&self) -> Option<u64> {
        Some(self.caller.peak_kib()? + self.server.peak_kib()?)
    }
}
