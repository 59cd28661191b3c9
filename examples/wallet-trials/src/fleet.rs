//! Starts and stops the wallet's processes. This process is their seed, and serves nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use cluster_manager::pool::Role;
use cluster_manager::{Cluster, NodeId, Profile, Roster, Token, TokenSource};
use outside_tools::processes::{Processes, Signal};
use tokio::time::sleep;

use crate::http::Http;
use crate::{Failure, until};

/// The name of this process.
pub(crate) const SEED: &str = "seed";

/// Too small for the accounts, so they are evicted and loaded all the time.
pub(crate) const SMALL_CACHE: &str = "--cache-bytes=4000";

/// The URLs to which a load balancer would send, by their nodes.
pub(crate) type Backends = Rc<RefCell<BTreeMap<String, String>>>;

pub(crate) struct Fleet {
    pub(crate) cluster: Cluster,
    pub(crate) backends: Backends,
    /// For each `wallet serve`.
    pub(crate) arguments: Vec<String>,
    /// For the next start. This program's path is read once, because it changes if a build replaces the file.
    pub(crate) program: PathBuf,
    pub(crate) processes: Processes,
    store: String,
    token: String,
    voters: &'static [&'static str],
}

impl Fleet {
    /// Without a `store`, it makes a SQLite file.
    pub(crate) async fn new(store: Option<String>, voters: &'static [&'static str]) -> Result<Self, Failure> {
        let processes = Processes::new()?;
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
            store: store.unwrap_or_else(|| format!("sqlite:{}/wallet.db", processes.dir().display())),
            program: std::env::current_exe()?,
            token: revealed,
            voters,
            processes,
        })
    }

    pub(crate) async fn start(&mut self, name: &str) -> Result<(), Failure> {
        let mut command = self.processes.member(&self.program, name, self.cluster.local_addr(), self.voters);
        command.args(["serve", "--http=127.0.0.1:0"]).args(&self.arguments);
        command.envs([("WALLET_STORE", &self.store), ("CLUSTER_TOKEN", &self.token)]);
        self.processes.spawn(name, command.stdout(Stdio::piped()))?;
        let url = self.processes.first_line(name).await?;
        self.backends.borrow_mut().insert(name.to_owned(), url);
        Ok(())
    }

    /// Sends a signal that ends the process, and waits for that.
    pub(crate) async fn stop(&mut self, name: &str, signal: Signal) -> Result<(), Failure> {
        self.processes.check_alive()?;
        self.backends.borrow_mut().remove(name);
        self.processes.signal(name, signal)?;
        self.processes.wait(name).await?;
        Ok(())
    }

    /// Waits until all nodes are ready, each has shards, and none has moved for half a second. Returns the shares in words.
    pub(crate) async fn settle(&mut self) -> Result<String, Failure> {
        self.processes.check_alive()?;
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
