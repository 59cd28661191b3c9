//! The wallets of a project, their customers, and the load balancer between them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::container::Container;
use super::project::Project;
use super::require;
use crate::customers::Customers;
use crate::fleet::{self, Backends};
use crate::http::Http;
use crate::{Failure, until};

/// Few, because the images are usually not optimised.
const CUSTOMERS: u64 = 4;

/// Between two looks at the containers, each of which starts two programs.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// As in the manifest for Kubernetes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// For this long no shard may move before the next event.
const CALM: Duration = Duration::from_secs(1);

pub(super) struct Replicas<'a> {
    pub(super) project: &'a Project,
    pub(super) backends: Backends,
    /// The ID of the replica that is meant to exit once.
    pub(super) may_restart: RefCell<Option<String>>,
    customers: Customers,
}

/// Brings up a project that has `count` replicas, runs `events` under load, and audits the accounts.
pub(super) async fn endure(
    project: &Project,
    count: usize,
    events: impl AsyncFnOnce(&Replicas<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    project.compose(&["up", "--detach", "--pull=never"]).await?;
    let backends = Backends::default();
    let customers = Customers::of(&backends, CUSTOMERS, 1);
    let replicas = Replicas { project, backends, may_restart: RefCell::default(), customers };
    replicas.until_ready(count).await?;
    let is_read_only = project.container("service").await?.fact(".HostConfig.ReadonlyRootfs").await? == "true";
    require(is_read_only, "the replicas should have a read-only root")?;
    let events = async {
        replicas.recover("started", count).await?;
        events(&replicas).await
    };
    replicas.customers.endure(events).await?;
    replicas.check_restarts().await
}

impl Replicas<'_> {
    /// Waits until exactly `count` replicas are ready, share all shards and answer customers. Then reports the event.
    pub(super) async fn recover(&self, event: &str, count: usize) -> Result<(), Failure> {
        let recovery = async {
            self.until_ready(count).await?;
            let shares = fleet::settle(&self.backends, CALM).await?;
            until(async || require(self.customers.answers_in(POLL_INTERVAL).await > 0, "no request is answered"))
                .await?;
            self.check_restarts().await?;
            Ok::<_, Failure>(shares)
        };
        let shares = recovery.await.map_err(|error| format!("{event}: {error}"))?;
        self.customers.report(event, &shares);
        Ok(())
    }

    /// `restart: unless-stopped` would hide a crash. `docker start` does not count as a restart.
    async fn check_restarts(&self) -> Result<(), Failure> {
        for replica in self.project.containers(&["service", "in-pod"]).await? {
            let restarts: u32 = replica.fact(".RestartCount").await?.parse()?;
            let allowed = u32::from(self.may_restart.borrow().as_ref() == Some(&replica.id));
            require(restarts <= allowed, format!("{} has exited unexpectedly (restarts: {restarts})", replica.name))?;
        }
        Ok(())
    }

    /// Picks a replica of this service for a fault. Customers stop calling it, but still use its shards through the others.
    pub(super) async fn victim(&self, service: &str) -> Result<Container, Failure> {
        let victim = self.project.container(service).await?;
        self.backends.borrow_mut().remove(&victim.name);
        Ok(victim)
    }

    /// Sends customers to the replicas that are ready, and returns their number.
    pub(super) async fn balance(&self) -> Result<usize, Failure> {
        let http = Http::new();
        let mut ready = BTreeMap::new();
        // This fails if a container is removed while it is listed.
        let containers = until(async || self.project.containers(&["service", "in-pod"]).await).await?;
        for Container { name, url, .. } in containers {
            if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, http.get(&format!("{url}/readyz"))).await {
                ready.insert(name, url);
            }
        }
        let count = ready.len();
        self.backends.replace(ready);
        Ok(count)
    }

    pub(super) async fn until_ready(&self, count: usize) -> Result<(), Failure> {
        let are_ready = async || {
            sleep(POLL_INTERVAL).await;
            let ready = self.balance().await?;
            require(ready == count, format!("{ready} replicas are ready instead of {count}"))
        };
        until(are_ready).await
    }
}
