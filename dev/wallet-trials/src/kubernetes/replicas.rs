//! The wallet as the manual installs it, its database, and customers who call it through its Service.

use std::cell::RefCell;
use std::time::Duration;

use outside_tools::postgres::Postgres;

use super::namespace::{Block, Namespace};
use super::node::Node;
use super::pod::{Pod, check_no_restart};
use crate::containers::{HTTP_PORT, require};
use crate::customers::Customers;
use crate::fleet::{self, Backends};
use crate::{Failure, until};

const INSTALL: Block = ("In Kubernetes", 0);

/// Few, because the images are not optimised.
const CUSTOMERS: u64 = 4;

/// For this long no shard may move before the next event.
const CALM: Duration = Duration::from_secs(1);

pub(super) struct Replicas<'a> {
    pub(super) namespace: &'a Namespace,
    /// The name of the pod that is meant to exit.
    pub(super) may_restart: RefCell<Option<String>>,
    customers: Customers,
}

/// Installs three replicas, runs `events` under load, and audits the accounts.
pub(super) async fn endure(
    node: &Node,
    namespace: &Namespace,
    events: impl AsyncFnOnce(&Replicas<'_>, &mut Postgres) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut database, url) = node.start_database().await?;
    namespace.shell(&format!("export DATABASE_URL='{url}'\n{}", namespace.commands(INSTALL)?)).await?;
    let address = namespace.kubectl("get service service -o jsonpath={.spec.clusterIP}").await?;
    let service = Backends::default();
    service.borrow_mut().insert("service".to_owned(), format!("http://{address}"));
    let customers = Customers::of(&service, CUSTOMERS, 1).without_keep_alive();
    let replicas = Replicas { namespace, may_restart: RefCell::default(), customers };
    let cluster = namespace.health(&replicas.any().await?).await?["cluster"].take();
    require(cluster == *namespace.name, format!("the cluster should have its namespace's name, not {cluster}"))?;
    let events = async {
        replicas.recover_unharmed("installed", 3).await?;
        events(&replicas, &mut database).await
    };
    replicas.customers.endure(events).await
}

impl Replicas<'_> {
    /// Waits until exactly `count` replicas are left, share all shards and answer customers. Then reports the event.
    pub(super) async fn recover(&self, event: &str, count: usize) -> Result<(), Failure> {
        let shares = self.settle(count).await.map_err(|error| format!("{event}: {error}"))?;
        self.customers.report(event, &shares);
        Ok(())
    }

    /// The same, and fails if a request has failed.
    pub(super) async fn recover_unharmed(&self, event: &str, count: usize) -> Result<(), Failure> {
        let shares = self.settle(count).await.map_err(|error| format!("{event}: {error}"))?;
        self.customers.report_unharmed(event, &shares)
    }

    async fn settle(&self, count: usize) -> Result<String, Failure> {
        let pods = self.namespace.until_ready(count).await?;
        let backend = |pod: &Pod| {
            let suffix = pod.name.rsplit('-').next().unwrap_or_default();
            (suffix.to_owned(), format!("http://{}:{HTTP_PORT}", pod.address))
        };
        let backends = Backends::default();
        backends.replace(pods.iter().map(backend).collect());
        let shares = fleet::settle(&backends, CALM).await?;
        until(async || require(self.customers.answers_in(CALM).await > 0, "no request is answered")).await?;
        let pods = self.namespace.pods().await?;
        check_no_restart(pods.iter().filter(|pod| self.may_restart.borrow().as_ref() != Some(&pod.name)))?;
        Ok(shares)
    }

    pub(super) async fn any(&self) -> Result<Pod, Failure> {
        self.namespace.pods().await?.pop().ok_or_else(|| "no replica runs".into())
    }
}
