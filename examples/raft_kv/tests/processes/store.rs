//! The nodes: each is a process with its own place in the network and its own disk.

use std::fs::{DirEntry, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::Pki;
use cluster_manager::pool::identity::Role;
use cluster_manager::pool::{ConnectionConfig, ConnectionManager};
use cluster_testkit::internal::lan::Lan;
use raft_kv::client::Client;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// The size of a node's disk in KiB, far more than a test writes.
const DISK_KIB: u32 = 512 * 1024;

/// How long a process may take to start or to stop.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The program of this version.
pub(crate) const TODAY: &str = env!("CARGO_BIN_EXE_raft_kv");

pub(crate) struct Store {
    pub(crate) lan: Lan,
    pub(crate) dir: tempfile::TempDir,
    /// The nodes by place, starting at 1.
    nodes: Vec<Option<Child>>,
    /// The program that each place runs when it next starts.
    pub(crate) programs: Vec<PathBuf>,
}

fn run(program: &str, args: &[&str]) {
    let status = std::process::Command::new(program).args(args).status().expect("it runs");
    assert!(status.success(), "{program} {args:?}");
}

impl Store {
    /// Starts a group of `size` nodes.
    pub(crate) async fn start(size: usize) -> Self {
        Self::start_on(size, Path::new(TODAY)).await
    }

    /// Starts a group of `size` nodes that run this program.
    pub(crate) async fn start_on(size: usize, program: &Path) -> Self {
        let (lan, dir) = (Lan::new(size), tempfile::tempdir().expect("a directory"));
        let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        Pki::new(dir.path().join("pki")).init("test".parse().expect("a name"), now).expect("an authority");
        let programs = vec![program.to_owned(); size + 1];
        let mut store = Self { lan, dir, nodes: (0..=size).map(|_| None).collect(), programs };
        for node in 1..=size {
            let disk = store.disk(node);
            std::fs::create_dir(&disk).expect("a directory");
            run("mount", &["-t", "tmpfs", "-o", &format!("size={DISK_KIB}k"), "none", disk.to_str().expect("a path")]);
            store.run(node).await;
        }
        store
    }

    fn disk(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{node}"))
    }

    fn log(&self, node: usize) -> PathBuf {
        let kept = std::env::var_os("INTEGRATION_OUTPUT").map(PathBuf::from);
        kept.unwrap_or_else(|| self.dir.path().to_owned()).join(format!("n{node}.log"))
    }

    pub(crate) fn addr(node: usize) -> String {
        format!("{}:7000", Lan::ip(node))
    }

    /// Starts a node, for the first time or again.
    pub(crate) async fn run(&mut self, node: usize) {
        let size = self.lan.size();
        let names = (1..=size).map(|node| format!("n{node}")).collect::<Vec<_>>().join(",");
        let others = (1..=size).filter(|other| *other != node && self.nodes[*other].is_some()).map(Self::addr);
        let others = others.collect::<Vec<_>>().join(",");
        let log = File::options().create(true).append(true).open(self.log(node)).expect("a log");
        let mut command = Command::from(Lan::on(node));
        command.arg(&self.programs[node]);
        command.args(["serve", "--name", &format!("n{node}"), "--bind", &Self::addr(node), "--voters", &names]);
        command.arg("--pki").arg(self.dir.path().join("pki")).arg("--data").arg(self.disk(node));
        if !others.is_empty() {
            command.args(["--join", &others]);
        }
        let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
        let mut process = process.spawn().expect("it starts");
        let output = process.stdout.take().expect("its output");
        let mut lines = BufReader::new(output).lines();
        let said = tokio::time::timeout(TIMEOUT, lines.next_line()).await.expect("it says where it is");
        assert!(said.expect("read").is_some_and(|line| line.contains("serves at")), "n{node} did not start");
        self.nodes[node] = Some(process);
    }

    fn signal(&self, node: usize, signal: Signal) {
        let id = self.nodes[node].as_ref().and_then(Child::id).expect("it runs");
        let id = Pid::from_raw(i32::try_from(id).expect("an id")).expect("an id");
        kill_process(id, signal).expect("it is there");
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.signal(node, Signal::KILL);
        self.nodes[node] = None;
    }

    /// Ends a node with this signal, and waits until its store is closed.
    pub(crate) async fn stop(&mut self, node: usize, signal: Signal) {
        self.signal(node, signal);
        let mut process = self.nodes[node].take().expect("it ran");
        let status = tokio::time::timeout(TIMEOUT, process.wait()).await.expect("it ends").expect("it is a child");
        assert!(status.success() || signal == Signal::KILL, "n{node}: {status}");
    }

    /// A client that knows only these nodes.
    pub(crate) async fn client(&self, nodes: impl IntoIterator<Item = usize>) -> Client {
        let role = Role::Client("users".parse().expect("a name"));
        let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        let credentials = Pki::new(self.dir.path().join("pki")).load_or_issue(role, now).expect("credentials");
        let hosts = nodes.into_iter().map(Self::addr);
        let connections = ConnectionManager::start(&credentials, ConnectionConfig::new(hosts)).await.expect("a client");
        // Shared, so that no two clients have the same ticket.
        static TICKETS: AtomicU64 = AtomicU64::new(1);
        Client::new(connections, Duration::from_secs(10), || TICKETS.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn pause(&self, node: usize) {
        self.signal(node, Signal::STOP);
    }

    pub(crate) fn resume(&self, node: usize) {
        self.signal(node, Signal::CONT);
    }

    fn resize(disk: &Path, kib: u32) {
        run("mount", &["-o", &format!("remount,size={kib}k"), disk.to_str().expect("a path")]);
    }

    /// Shrinks a node's disk to what it contains.
    pub(crate) fn fill_disk(&self, node: usize) {
        let disk = self.disk(node);
        // Files may have holes, so this counts the blocks actually written, of half a KiB each.
        let blocks = |file: std::io::Result<DirEntry>| file.and_then(|file| file.metadata()).expect("read").blocks();
        let used: u64 = std::fs::read_dir(&disk).expect("read").map(blocks).sum();
        Self::resize(&disk, u32::try_from(used / 2).expect("a small disk"));
    }

    pub(crate) fn make_room(&self, node: usize) {
        Self::resize(&self.disk(node), DISK_KIB);
    }

    /// Waits for a node that exits by itself, and returns the last line of its log.
    pub(crate) async fn ended(&mut self, node: usize) -> String {
        let mut process = self.nodes[node].take().expect("it ran");
        let status = tokio::time::timeout(TIMEOUT, process.wait()).await.expect("it ends").expect("it is a child");
        assert_eq!(status.code(), Some(2), "n{node}");
        std::fs::read_to_string(self.log(node)).expect("a log").lines().last().unwrap_or_default().to_owned()
    }
}
