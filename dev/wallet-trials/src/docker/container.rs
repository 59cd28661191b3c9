//! A running container, as this machine reaches it.

use std::net::IpAddr;
use std::time::Duration;

use outside_tools::processes::PATIENCE;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::project::docker;
use crate::Failure;
use crate::containers::{HTTP_PORT, METRICS_PORT, metric};

/// After this long, the server of the metrics closes a connection that has sent nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Container {
    pub(super) id: String,
    pub(super) service: String,
    /// Its service and its number in that.
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// Of a wallet: its published port if it has one, and otherwise its own.
    pub(super) url: String,
}

impl Container {
    /// Leaves out those that have no address.
    pub(super) async fn inspect(ids: &[&str]) -> Result<Vec<Self>, Failure> {
        let all: Vec<Value> = serde_json::from_str(&docker(&[&["container", "inspect"], ids].concat()).await?)?;
        Ok(all.iter().filter_map(|facts| Self::read(facts, &all)).collect())
    }

    fn read(facts: &Value, all: &[Value]) -> Option<Self> {
        let network = match facts["HostConfig"]["NetworkMode"].as_str()?.strip_prefix("container:") {
            Some(owner) => &all.iter().find(|other| other["Id"] == owner)?["NetworkSettings"],
            None => &facts["NetworkSettings"],
        };
        let address: IpAddr = network["Networks"].as_object()?.values().next()?["IPAddress"].as_str()?.parse().ok()?;
        let url = match network["Ports"][format!("{HTTP_PORT}/tcp")][0]["HostPort"].as_str() {
            Some(port) => format!("http://127.0.0.1:{port}"),
            None => format!("http://{address}:{HTTP_PORT}"),
        };
        let label = |name| facts["Config"]["Labels"][format!("com.docker.compose.{name}")].as_str();
        let service = label("service")?.to_owned();
        let name = format!("{service}-{}", label("container-number")?);
        Some(Self { id: facts["Id"].as_str()?.to_owned(), service, name, address, url })
    }

    /// One field of `docker inspect`, as it is now.
    pub(super) async fn fact(&self, path: &str) -> Result<String, Failure> {
        docker(&["inspect", &format!("--format={{{{{path}}}}}"), &self.id]).await
    }

    /// All that its cgroup uses, and the anonymous part of that. With cgroup v2, both include the buffers of sockets.
    pub(super) async fn memory_mib(&self) -> Result<(usize, usize), Failure> {
        let read = |path: String| std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"));
        let pid = self.fact(".State.Pid").await?;
        let groups = read(format!("/proc/{pid}/cgroup"))?;
        let (dir, usage) = if let Some((_, path)) = groups.lines().find_map(|line| line.split_once(":memory:")) {
            (format!("/sys/fs/cgroup/memory{path}"), "memory.usage_in_bytes")
        } else {
            let path = groups.lines().find_map(|line| line.strip_prefix("0::")).ok_or("a container has no cgroup")?;
            (format!("/sys/fs/cgroup{path}"), "memory.current")
        };
        let total: usize = read(format!("{dir}/{usage}"))?.trim().parse()?;
        let mut anonymous = 0_usize;
        for line in read(format!("{dir}/memory.stat"))?.lines() {
            if let Some(("rss" | "anon" | "sock", bytes)) = line.split_once(' ') {
                anonymous += bytes.parse::<usize>()?;
            }
        }
        Ok((total >> 20, anonymous >> 20))
    }

    pub(super) async fn metric(&self, name: &str, label: &str) -> Result<f64, Failure> {
        metric(self.address, name, label).await
    }

    /// Kills it, and returns how many milliseconds after the end of its process `reaction` was complete.
    /// Returns `None` if the kill took so long that the time of that end is unknown.
    pub(super) async fn kill(
        &self,
        reaction: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Option<u128>, Failure> {
        let began = Instant::now();
        // `docker kill` takes longer than what is measured. The close of a connection tells when the process has ended.
        let mut connection = timeout(PATIENCE, TcpStream::connect((self.address, METRICS_PORT))).await??;
        let measure = async {
            let _closed_or_reset = timeout(PATIENCE, connection.read_u8()).await?;
            let ended = Instant::now();
            reaction.await?;
            Ok((ended.duration_since(began) < IDLE_TIMEOUT).then(|| ended.elapsed().as_millis()))
        };
        let args = ["kill", &self.id];
        let (_, milliseconds) = tokio::try_join!(docker(&args), measure)?;
        Ok(milliseconds)
    }
}
