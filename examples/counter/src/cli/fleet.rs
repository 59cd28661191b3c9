//! Starts and stops the processes. This process is a member too: it sends the requests and has the database.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::shards::ShardGroup;
use cluster_manager::{Cluster, Pki};
use cluster_shards::Shards;
use counter::Add;
use outside_tools::processes::{Processes, Signal};
use tokio::time::{Instant, sleep};

use super::member::{Failure, GROUP, Settings, VOTERS};
use super::remote;

/// The bound of every wait for the cluster.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Longer than the failure timeout, so that callers wait out a crash.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    pub(super) counters: Shards<Add>,
    settings: Settings,
    member_args: Vec<String>,
    processes: Processes,
}

impl Fleet {
    /// Starts the voters and the first servers.
    pub(super) async fn new(settings: Settings, servers: &[String]) -> Result<Self, Failure> {
        Self::with_args(settings, servers, Vec::new()).await
    }

    /// The same, with more arguments for each process.
    pub(super) async fn with_args(
        settings: Settings,
        servers: &[String],
        member_args: Vec<String>,
    ) -> Result<Self, Failure> {
        let processes = Processes::new()?;
        Pki::new(processes.dir().join("pki")).init("demo".parse()?, UNIX_EPOCH.elapsed()?.as_secs())?;
        let cluster = settings.builder(&remote::HOST.parse()?, processes.dir())?.start().await?;
        remote::host(&cluster)?;
        let counters = Shards::new(&cluster, GROUP, settings.shards)?;
        let mut fleet = Self { cluster, counters, settings, member_args, processes };
        VOTERS.into_iter().chain(servers.iter().map(String::as_str)).try_for_each(|name| fleet.start(name))?;
        fleet.settle().await?;
        Ok(fleet)
    }

    pub(super) fn start(&mut self, name: &str) -> Result<(), Failure> {
        let mut command = self.processes.member(&std::env::current_exe()?, name, self.cluster.local_addr(), &VOTERS);
        command.args(["member", &format!("--shards={}", self.settings.shards)]).args(&self.member_args);
        command.env("CLUSTER_PKI", self.processes.dir().join("pki"));
        command.env("CLUSTER_TRUST_KERNEL", self.settings.trust_kernel.to_string());
        Ok(self.processes.spawn(name, command.stdin(Stdio::piped()))?)
    }

    /// A member stops when its standard input ends.
    pub(super) async fn stop(&mut self, name: &str) -> Result<(), Failure> {
        let status = self.processes.wait(name).await?;
        if status.success() {
            Ok(())
        } else {
            Err(self.processes.failure(name, &format!("ended with {status}")).into())
        }
    }

    pub(super) async fn kill(&mut self, name: &str) -> Result<(), Failure> {
        self.processes.signal(name, Signal::KILL)?;
        Ok(self.processes.wait(name).await.map(drop)?)
    }

    pub(super) fn pid(&self, name: &str) -> Option<u32> {
        self.processes.pid(name)
    }

    /// A key of each shard.
    pub(super) fn keys(&self) -> Vec<String> {
        let mut by_shard = BTreeMap::new();
        for key in (0_u64..).map(|n| format!("key-{n}")) {
            by_shard.entry(self.counters.shard_of(&key)).or_insert(key);
            if by_shard.len() == self.settings.shards as usize {
                break;
            }
        }
        by_shard.into_values().collect()
    }

    /// A read may be repeated whatever its fate.
    pub(super) async fn until_served(&self, key: &str) -> Result<(), Failure> {
        let began = Instant::now();
        while let Err(error) = self.counters.ask(key, Add { key: key.to_owned(), amount: 0 }, TIMEOUT).await {
            if began.elapsed() > PATIENCE {
                return Err(error.into());
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Waits until all servers take part, every shard has an owner, and none has moved for half a second.
    pub(super) async fn settle(&self) -> Result<(), Failure> {
        let began = Instant::now();
        let servers = self.processes.names().count() - VOTERS.len();
        let is_whole = |group: &ShardGroup| group.problems.is_empty() && group.members.len() == servers;
        let mut before = Vec::new();
        loop {
            let health = self.cluster.health().await;
            if health.shards == before && before.first().is_some_and(is_whole) {
                return Ok(());
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("the shards did not settle within {PATIENCE:?}:\n{health}").into());
            }
            before = health.shards;
            sleep(Duration::from_millis(500)).await;
        }
    }
}
