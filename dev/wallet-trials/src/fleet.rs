//! Starts and stops the wallet's processes. With voters, this process is their seed, and serves nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use cluster_durable::store;
use cluster_manager::pool::Role;
use cluster_manager::types::Seed;
use cluster_manager::{Cluster, NodeId, Profile, Roster, Token, TokenSource};
use outside_tools::processes::{Processes, Signal};
use tokio::time::sleep;
use wallet::{GROUP, SHARDS};

use crate::http::Http;
use crate::{Failure, until};

/// The name of this process.
pub(crate) const SEED: &str = "seed";

pub(crate) const VOTERS: [&str; 3] = ["a", "b", "c"];

/// For this long, a process that is about to be stopped still takes the requests that are on their way.
const PRE_STOP: Duration = Duration::from_millis(300);

/// A node may get a quarter more than its share. So of more nodes than this, one may rightly get no shard.
const SURE_OF_A_SHARE: usize = 4;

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
    /// For the next start.
    pub(crate) voters: &'static [&'static str],
    /// How many it has generated.
    names: u64,
}

impl Fleet {
    /// Without a `store`, it makes a SQLite file. Without `voters`, the processes get only the token and the store's URL.
    ///
    /// It creates the accounts' group in place of `cluster-durable init`, so that a trial needs no second program.
    pub(crate) async fn new(store: Option<String>, voters: &'static [&'static str]) -> Result<Self, Failure> {
        let fleet = Self::without_group(store, voters).await?;
        let origin = fleet.cluster.life().get();
        // A pooler may still be starting.
        until(async || Ok(store::connect(&fleet.store).await?.open(GROUP, SHARDS, origin).await?)).await?;
        Ok(fleet)
    }

    /// Leaves the database as it is, for a release that needs no `init` and is to create its own tables.
    pub(crate) async fn without_group(store: Option<String>, voters: &'static [&'static str]) -> Result<Self, Failure> {
        let processes = Processes::new()?;
        let token = Token::generate()?;
        let revealed = token.reveal();
        let builder =
            Cluster::from_token(TokenSource::new(token).holder(Role::Node(NodeId::new(SEED)?)), Profile::Lan).await?;
        let mut builder = builder.bind("127.0.0.1:0".parse()?);
        if voters.contains(&SEED) {
            let roster = Roster::new(voters.iter().copied())?;
            let state = processes.dir().join(format!("{SEED}.json"));
            builder = builder.state(state).configure(|config| config.roster = Some(roster));
        }
        let cluster = builder.start().await?;
        Ok(Self {
            cluster,
            backends: Backends::default(),
            arguments: Vec::new(),
            store: store.unwrap_or_else(|| format!("sqlite:{}/wallet.db", processes.dir().display())),
            program: std::env::current_exe()?,
            token: revealed,
            voters,
            names: 0,
            processes,
        })
    }

    /// One that no process has had, as a platform generates them.
    pub(crate) fn new_name(&mut self) -> String {
        self.names += 1;
        format!("w{:04x}", Seed::new(self.cluster.life().get()).below(0, 0x8000) + 37 * self.names)
    }

    /// Starts a process, and sends it requests at once.
    pub(crate) async fn start(&mut self, name: &str) -> Result<(), Failure> {
        let url = self.launch(name, &[]).await?;
        self.backends.borrow_mut().insert(name.to_owned(), url);
        Ok(())
    }

    /// Starts a process with these further variables, and returns its URL.
    pub(crate) async fn launch(&mut self, name: &str, variables: &[(&str, &str)]) -> Result<String, Failure> {
        let mut command = self.processes.member(&self.program, name, self.cluster.local_addr(), self.voters);
        command.args(["serve", "--http=127.0.0.1:0"]).args(&self.arguments).env("CLUSTER_TOKEN", &self.token);
        command.env_remove("WALLET_STORE").env_remove("WALLET_ARBITER");
        if self.voters.is_empty() {
            command.env_remove("CLUSTER_JOIN").env("DATABASE_URL", &self.store);
        } else {
            command.env("WALLET_STORE", &self.store);
        }
        self.processes.spawn(name, command.envs(variables.iter().copied()).stdout(Stdio::piped()))?;
        Ok(self.processes.first_line(name).await?)
    }

    /// Sends a process requests once it is ready, as a load balancer does.
    pub(crate) async fn admit(&self, name: &str, url: &str) -> Result<(), Failure> {
        let http = Http::new();
        until(async || http.get(&format!("{url}/readyz")).await).await?;
        self.backends.borrow_mut().insert(name.to_owned(), url.to_owned());
        Ok(())
    }

    /// Stops processes together, as a platform does, and fails unless they end well.
    pub(crate) async fn terminate(&mut self, names: &[String]) -> Result<(), Failure> {
        self.backends.borrow_mut().retain(|name, _| !names.contains(name));
        sleep(PRE_STOP).await;
        names.iter().try_for_each(|name| self.processes.signal(name, Signal::TERM))?;
        for name in names {
            if !self.processes.wait(name).await?.success() {
                return Err(self.processes.failure(name, "has not stopped in order").into());
            }
        }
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

    /// Waits until all nodes are ready, all shards are served, and none has moved for half a second. Returns the shares in words.
    pub(crate) async fn settle(&mut self) -> Result<String, Failure> {
        self.settle_for(Duration::from_millis(500)).await
    }

    /// For shares that later ones are compared with. A newcomer takes its shards in steps, with pauses between them.
    pub(crate) async fn settle_fully(&mut self) -> Result<String, Failure> {
        self.settle_for(Duration::from_secs(4)).await
    }

    async fn settle_for(&mut self, calm: Duration) -> Result<String, Failure> {
        self.processes.check_alive()?;
        settle(&self.backends, calm).await
    }

    pub(crate) async fn until_all_are_owned(&self) -> Result<(), Failure> {
        until_all_are_owned(&self.backends).await
    }
}

/// Waits until all backends are ready, serve all shards, and have moved none for `calm`. Returns the shares in words.
pub(crate) async fn settle(backends: &Backends, calm: Duration) -> Result<String, Failure> {
    let http = Http::new();
    let urls = backends.borrow().clone();
    for url in urls.values() {
        until(async || http.get(&format!("{url}/readyz")).await).await?;
    }
    let settled = async || {
        let before = shares(backends, &http).await?;
        sleep(calm).await;
        let shares = shares(backends, &http).await?;
        let lacks_share = shares.len() <= SURE_OF_A_SHARE && shares.values().any(|share| *share == 0);
        if shares != before || lacks_share || shares.values().sum::<u32>() != SHARDS {
            return Err(format!("the shards have not settled: {shares:?}").into());
        }
        Ok(Vec::from_iter(shares.iter().map(|(name, share)| format!("{name}:{share}"))).join(" "))
    };
    until(settled).await
}

pub(crate) async fn until_all_are_owned(backends: &Backends) -> Result<(), Failure> {
    let http = Http::new();
    let are_owned = async || match shares(backends, &http).await? {
        shares if shares.values().sum::<u32>() == SHARDS => Ok(()),
        shares => Err(format!("the backends lack shards: {shares:?}").into()),
    };
    until(are_owned).await
}

/// How many shards each backend says that it serves.
async fn shares(backends: &Backends, http: &Http) -> Result<BTreeMap<String, u32>, Failure> {
    let (backends, mut shares) = (backends.borrow().clone(), BTreeMap::new());
    for (name, url) in backends {
        let metrics = http.get(&format!("{url}/metrics")).await?;
        let line = str::from_utf8(&metrics)?.lines().find(|line| line.starts_with("cluster_shards_owned{"));
        shares.insert(name, line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0));
    }
    Ok(shares)
}
