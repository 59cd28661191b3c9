//! Fresh stores with two groups, replicas that serve those, and commands that a test takes from commit to commit.

use std::cell::Cell;
use std::process::Stdio;
use std::sync::Arc;

use cluster_durable::store::{self, Arbiter, Selection, Store};
use cluster_durable::{Durable, Settings};
use cluster_manager::Cluster;
use outside_tools::postgres::Postgres;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::{command, run, sqlite};
use crate::fleet::{Copies, S, SHARDS, Step, Texts, append};
use crate::node::Node;
use crate::postgres::until;

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Sqlite,
    Postgres,
}

pub(super) const KINDS: [Kind; 2] = [Kind::Sqlite, Kind::Postgres];

/// The numbers of a move's commits. The test's groups take three batches after they are staged.
pub(super) const PLANNED: usize = 1;
pub(super) const FENCED: usize = 2;
pub(super) const COPIED: usize = 7;
pub(super) const PUBLISHED: usize = 8;

pub(super) struct Stores {
    pub(super) server: Postgres,
    dir: TempDir,
    made: Cell<u32>,
    /// The path of a backup, in which `texts` has applied [`first_request`], and `copies` has yet to get its message.
    pub(super) backup: String,
}

fn first_request() -> Vec<Step> {
    vec![append("first"), Step::Copy("k".into(), vec![append("sent")], None)]
}

fn of_replica() -> Settings {
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    settings.waits_for_store = true;
    settings
}

/// Runs a command that must succeed, and returns its standard output.
pub(super) async fn succeed(url: &str, args: &[&str]) -> String {
    String::from_utf8(run(url, args, &[]).await.unwrap()).unwrap()
}

/// Runs a command that must fail with these words.
pub(super) async fn fail(url: &str, args: &[&str], words: &str) {
    let said = run(url, args, &[]).await.expect_err(words);
    assert!(said.contains(words), "{args:?}: no {words:?} in {said}");
}

/// Runs a script in which `disk` is a file system of this size with a copy of the file `store`, which is its store.
/// Returns whether all its lines have succeeded, and its standard error.
pub(super) fn on_own_disk(dir: &TempDir, bytes: u64, script: &str) -> (bool, String) {
    let script = format!("mkdir -p disk; mount -t tmpfs -o size={bytes} none disk; cp store disk; {script}");
    let mut shell = std::process::Command::new("unshare");
    shell.args(["--map-root-user", "--mount", "sh", "-ec", &script]).current_dir(dir);
    shell.env("DATABASE_URL", "sqlite:disk/store").env("TOOL", env!("CARGO_BIN_EXE_cluster-durable"));
    let output = shell.output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

/// Whether a node could serve the store, which must be so for both groups or for neither.
pub(super) async fn is_open(url: &str) -> bool {
    let store = store::connect(url).await.unwrap();
    let texts = store.open("texts", SHARDS, 1).await.unwrap();
    let copies = store.open("copies", SHARDS, 1).await.unwrap();
    assert_eq!(texts.shards > 0, copies.shards > 0);
    texts.shards > 0
}

impl Stores {
    pub(super) async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite(&dir, "original");
        let store = store::connect(&url).await.unwrap();
        store.open("copies", SHARDS, 1 << 40).await.unwrap();
        let node = Node::start(store, of_replica()).await;
        let _copies = Durable::<Copies>::new(&node.cluster, "copies", SHARDS).unwrap();
        node.texts.ask_with_id("k", Some("id"), first_request(), 60 * S).await.unwrap();
        let backup = format!("{}/backup", dir.path().display());
        succeed(&url, &["backup", &backup]).await;
        node.cluster.shutdown(10 * S).await;
        Self { server: Postgres::new().await.unwrap(), dir, made: Cell::new(0), backup }
    }

    /// The URL of a store that does not exist yet.
    pub(super) fn unused(&self, kind: Kind) -> String {
        let name = format!("store{}", self.made.replace(self.made.get() + 1));
        match kind {
            Kind::Sqlite => sqlite(&self.dir, &name),
            Kind::Postgres => format!("{}&schema={name}", self.server.url()),
        }
    }

    /// Returns the path of a new backup, which may replace the store's groups.
    pub(super) async fn back_up(&self, url: &str) -> String {
        let path = format!("{}{}", self.backup, self.made.replace(self.made.get() + 1));
        succeed(url, &["backup", &path]).await;
        path
    }

    pub(super) async fn filled(&self, kind: Kind) -> String {
        let url = self.unused(kind);
        succeed(&url, &["restore", &self.backup]).await;
        url
    }
}

pub(super) struct Replica {
    pub(super) node: Node,
    copies: Durable<Copies>,
    store: Arc<dyn Store>,
}

impl Replica {
    /// `None` if `texts` is open with another number of shards.
    pub(super) async fn start(url: &str, shards: u32) -> Option<Self> {
        let store = store::connect(url).await.unwrap();
        let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
        let texts = Durable::new(&cluster, "texts", shards).unwrap();
        let copies = Durable::new(&cluster, "copies", SHARDS).unwrap();
        if let Err(error) = texts.serve(Texts, Arc::clone(&store), of_replica()).await {
            assert!(format!("{error:?}").contains(&format!("shards, not {shards}")), "{error:?}");
            return None;
        }
        copies.serve(Copies, Arc::clone(&store), of_replica()).await.unwrap();
        Some(Self { node: Node { cluster, texts }, copies, store })
    }

    /// Whether health says that a group is closed, for a reason that begins with these words.
    pub(super) async fn waits_because(&self, words: &str) -> bool {
        let problem = self.node.problem("durable_store_awaited").await;
        problem.is_some_and(|text| text.contains(&format!("is closed, because {words}")))
    }

    pub(super) async fn stop(self) {
        self.node.cluster.shutdown(10 * S).await;
    }

    /// Checks that the backup's request and its message count once, and that only `later` was appended since.
    pub(super) async fn audit(self, later: &str) {
        // On an empty store, the repeat would bring about all that is checked after it.
        assert_eq!(self.node.text("k").await, format!("first{later}"));
        assert_eq!(self.node.texts.ask_with_id("k", Some("id"), first_request(), 60 * S).await.unwrap(), "first".len());
        assert_eq!(self.node.text("k").await, format!("first{later}"));
        let (copies, _) = self.store.find("copies").await.unwrap().unwrap();
        let mut any = Selection::default();
        any.limit = 1;
        until(async || self.store.messages(copies, &any).await.unwrap().messages.is_empty()).await;
        assert_eq!(self.copies.read("k", None, 60 * S).await.unwrap().state, "sent");
        self.stop().await;
    }
}

/// A command that waits after one of its commits.
pub(super) struct Paused {
    child: Child,
    lines: Lines<BufReader<ChildStderr>>,
    said: String,
}

impl Paused {
    /// `None` if the command has succeeded with fewer commits.
    pub(super) async fn after(commits: usize, url: &str, args: &[&str]) -> Option<Self> {
        Self::start("PLANTED_PAUSES", commits, url, args).await
    }

    /// The command has seen no node, and is about to lock out their commits.
    pub(super) async fn before_lock(url: &str, args: &[&str]) -> Self {
        Self::start("PLANTED_PAUSES_BEFORE_LOCK", 1, url, args).await.unwrap()
    }

    async fn start(variable: &str, pauses: usize, url: &str, args: &[&str]) -> Option<Self> {
        let mut paused = Self::spawn(variable, command(url, args));
        if !paused.reaches(pauses).await {
            paused.resume().await.unwrap();
            return None;
        }
        Some(paused)
    }

    /// `variable` says where the command pauses.
    pub(super) fn spawn(variable: &str, command: std::process::Command) -> Self {
        let mut command = Command::from(command);
        let mut child = command.env(variable, "1").stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        Self { child, lines, said: String::new() }
    }

    /// Takes a new command to the pause with this number. False if it ends before that.
    pub(super) async fn reaches(&mut self, pauses: usize) -> bool {
        for pause in 1..=pauses {
            if !self.reaches_pause().await {
                return false;
            }
            if pause < pauses {
                self.child.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
            }
        }
        true
    }

    async fn reaches_pause(&mut self) -> bool {
        while let Some(line) = timeout(120 * S, self.lines.next_line()).await.unwrap().unwrap() {
            if line == "paused" {
                return true;
            }
            self.said += &(line + "\n");
        }
        false
    }

    pub(super) async fn kill(mut self) {
        self.child.kill().await.unwrap();
    }

    /// Lets it run to its end.
    pub(super) async fn resume(self) -> Result<(), String> {
        let (has_succeeded, said) = self.finish().await;
        if has_succeeded { Ok(()) } else { Err(said) }
    }

    /// Whether it succeeds in the end, and all that it has said.
    pub(super) async fn finish(mut self) -> (bool, String) {
        drop(self.child.stdin.take());
        while self.reaches_pause().await {}
        (self.child.wait().await.unwrap().success(), self.said)
    }
}
