//! Starts and stops the wallet's processes. This process is their seed, and serves nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use cluster_manager::pool::Role;
use cluster_manager::{Cluster, NodeId, Profile, Roster, Token, TokenSource};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::http::Http;
use super::{PATIENCE, until};
use crate::Failure;

/// The name of this process.
pub(super) const SEED: &str = "seed";

/// The URLs to which a load balancer would send, by their nodes.
pub(super) type Backends = Rc<RefCell<BTreeMap<String, String>>>;

pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    pub(super) backends: Backends,
    /// For each `wallet serve`.
    pub(super) arguments: Vec<String>,
    /// Read once, because it changes if a build replaces the file.
    program: PathBuf,
    store: String,
    token: String,
    voters: &'static [&'static str],
    processes: BTreeMap<String, Child>,
    dir: TempDir,
}

impl Fleet {
    /// Without a `store`, it makes a SQLite file.
    pub(super) async fn new(store: Option<String>, voters: &'static [&'static str]) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let token = Token::generate()?;
        let revealed = token.reveal();
        let builder =
            Cluster::from_token(TokenSource::new(token).holder(Role::Node(NodeId::new(SEED)?)), Profile::Lan).await?;
        let cluster = builder.bind("127.0.0.1:0".parse()?).start().await?;
        if voters.contains(&SEED) {
            cluster.set_roster(Roster::new(voters.iter().copied())?);
        }
        Ok(Self {
            cluster,
            backends: Backends::default(),
            arguments: Vec::new(),
            store: store.unwrap_or_else(|| format!("sqlite:{}/wallet.db", dir.path().display())),
            program: std::env::current_exe()?,
            token: revealed,
            voters,
            processes: BTreeMap::new(),
            dir,
        })
    }

    pub(super) async fn start(&mut self, name: &str) -> Result<(), Failure> {
        let log = self.dir.path().join(format!("{name}.log"));
        let mut command = Command::new(&self.program);
        command.args(["serve", "--http=127.0.0.1:0"]).args(&self.arguments);
        // The user's variables could name another cluster.
        command.env_clear().envs([
            ("WALLET_STORE", &*self.store),
            ("CLUSTER_TOKEN", &self.token),
            ("CLUSTER_NAME", name),
            ("CLUSTER_BIND", "127.0.0.1:0"),
            ("CLUSTER_JOIN", &self.cluster.local_addr().to_string()),
        ]);
        command.env("CLUSTER_RUNTIME_DIR", self.dir.path().join("run"));
        if self.voters.contains(&name) {
            command.env("CLUSTER_ROSTER", self.voters.join(","));
            command.env("CLUSTER_STATE", self.dir.path().join(format!("{name}.json")));
        }
        let mut child = command.stdout(Stdio::piped()).stderr(File::create(&log)?).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let Some(url) = timeout(PATIENCE, lines.next_line()).await?? else {
            return Err(format!("{name} did not start:\n{}", fs::read_to_string(log)?.trim()).into());
        };
        self.backends.borrow_mut().insert(name.to_owned(), url);
        self.processes.insert(name.to_owned(), child);
        Ok(())
    }

    pub(super) fn signal(&self, name: &str, signal: Signal) -> Result<(), Failure> {
        let pid = self.processes.get(name).and_then(Child::id).and_then(|id| Pid::from_raw(id as i32));
        Ok(kill_process(pid.ok_or_else(|| format!("{name} does not run"))?, signal)?)
    }

    /// Sends a signal that ends the process, and waits for that.
    pub(super) async fn stop(&mut self, name: &str, signal: Signal) -> Result<(), Failure> {
        self.check_alive()?;
        self.backends.borrow_mut().remove(name);
        self.signal(name, signal)?;
        let mut child = self.processes.remove(name).expect("it has got the signal");
        timeout(PATIENCE, child.wait()).await??;
        Ok(())
    }

    fn check_alive(&mut self) -> Result<(), Failure> {
        for (name, child) in &mut self.processes {
            let log = fs::read_to_string(self.dir.path().join(format!("{name}.log")))?;
            if child.try_wait()?.is_some() || log.contains("panicked") {
                return Err(format!("{name} has ended or panicked:\n{log}").into());
            }
        }
        Ok(())
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.values().filter_map(Child::id).collect()
    }

    /// Waits until all nodes are ready, each has shards, and none has moved for half a second. Returns the shares in words.
    pub(super) async fn settle(&mut self) -> Result<String, Failure> {
        self.check_alive()?;
        let http = Http::new();
        let backends = self.backends.borrow().clone();
        for url in backends.values() {
            until(async || http.get(&format!("{url}/readyz")).await).await?;
        }
        let settled = async || {
            let before = self.cluster.health().await.shards;
            sleep(Duration::from_millis(500)).await;
            let health = self.cluster.health().await;
            let group = health.shards.first().ok_or("no node serves")?;
            let owners = Vec::from_iter(group.members.iter().filter(|member| member.owned > 0));
            if health.shards != before || group.unowned > 0 || owners.len() != backends.len() {
                return Err(format!("the shards have not settled:\n{health}").into());
            }
            Ok(Vec::from_iter(owners.iter().map(|member| format!("{}:{}", member.node, member.owned))).join(" "))
        };
        until(settled).await
    }
}
