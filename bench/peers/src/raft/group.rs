//! Three server processes, by default those of one store.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use clap::ValueEnum;
use cluster_manager::Pki;

/// The transport between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Between {
    Links,
    Tonic,
}

pub(crate) struct Group {
    pub(crate) between: Between,
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) dir: tempfile::TempDir,
    program: PathBuf,
    subcommand: &'static str,
    nodes: Vec<Child>,
}

/// Ports that were free a moment ago.
fn free(ips: [Ipv4Addr; 3]) -> Vec<SocketAddr> {
    let listeners = ips.map(|ip| TcpListener::bind((ip, 0)).expect("a port"));
    listeners.iter().map(|listener| listener.local_addr().expect("it is bound")).collect()
}

impl Group {
    pub(crate) fn start(between: Between, ips: [Ipv4Addr; 3]) -> Self {
        Self::of(std::env::current_exe().expect("this program"), between, ips)
    }

    pub(crate) fn of(program: PathBuf, between: Between, ips: [Ipv4Addr; 3]) -> Self {
        Self::running(program, "raft-node", between, ips)
    }

    pub(crate) fn running(program: PathBuf, subcommand: &'static str, between: Between, ips: [Ipv4Addr; 3]) -> Self {
        let (dir, addrs) = (tempfile::tempdir().expect("a directory"), free(ips));
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        Pki::new(dir.path().join("pki")).init("bench".parse().expect("a name"), now).expect("an authority");
        super::over_tonic::write_certificate(dir.path());
        let mut group = Self { between, addrs, dir, program, subcommand, nodes: Vec::new() };
        for place in 0..ips.len() {
            let node = group.run(place);
            group.nodes.push(node);
        }
        group
    }

    fn run(&self, place: usize) -> Child {
        let mut command = Command::new(&self.program);
        let between = self.between.to_possible_value().expect("it has a name");
        command.args([self.subcommand, between.get_name(), "--place", &place.to_string()]);
        command.arg("--dir").arg(self.dir.path()).args(self.addrs.iter().map(ToString::to_string));
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        let mut line = String::new();
        output.read_line(&mut line).expect("it says that it serves");
        assert_eq!(line, "ready\n");
        child
    }

    pub(crate) fn signal(&self, place: usize, signal: libc::c_int) {
        let child = self.nodes[place].id().try_into().expect("a process id");
        // SAFETY: the call takes no pointer, and the child has not been waited for, so the id is still its own.
        assert_eq!(unsafe { libc::kill(child, signal) }, 0);
    }

    /// Starts a node again, once it has ended.
    pub(crate) fn restart(&mut self, place: usize) {
        self.nodes[place].wait().expect("it is a child");
        self.nodes[place] = self.run(place);
    }

    /// The CPU time of all nodes so far, in seconds.
    pub(crate) fn cpu(&self) -> f64 {
        self.nodes.iter().map(|node| crate::manager::agents::cpu_of(node.id())).sum()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // It may have ended already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}
