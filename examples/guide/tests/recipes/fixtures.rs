//! The nodes, connections and the small entity that the tests share.

use std::time::Duration;

use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn, store};
use cluster_manager::Cluster;
use outside_tools::postgres::Postgres;
use outside_tools::wait;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls};

/// Only a test that fails waits for this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// Starts the members of one cluster. Dropping a node aborts its handlers and hands no shard over.
pub(crate) async fn nodes<const N: usize>() -> [Cluster; N] {
    let authority = Cluster::local_authority("recipes").unwrap();
    let mut nodes = Vec::<Cluster>::new();
    for number in 0..N {
        let node = Cluster::local(&format!("node-{number}"), &authority).start().await.unwrap();
        if let Some(first) = nodes.first() {
            node.join([first.local_addr()]).await.unwrap();
        }
        nodes.push(node);
    }
    nodes.try_into().unwrap()
}

pub(crate) fn group<E: Entity>(node: &Cluster) -> Durable<E> {
    Durable::new(node, &format!("group-{}", E::CHANNEL.0), 2).unwrap()
}

/// Serves a group with the store as its arbiter, as on a node from `cluster_durable::start`.
pub(crate) async fn serve<E: Entity>(group: &Durable<E>, entity: E, url: &str, mut settings: Settings) {
    settings.arbiter = Some(store::Arbiter::Store);
    group.serve(entity, store::connect(url).await.unwrap(), settings).await.unwrap();
}

pub(crate) fn sqlite_url(dir: &TempDir) -> String {
    format!("sqlite:{}/durable.db", dir.path().display())
}

/// The connection works for as long as `tasks` lives.
pub(crate) async fn connect(server: &Postgres, tasks: &mut JoinSet<()>) -> Client {
    let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
    tasks.spawn(async move { drop(connection.await) });
    client
}

#[track_caller]
pub(crate) fn in_time<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    wait::bounded(TIMEOUT, std::panic::Location::caller(), future)
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit(u64),
    Erase,
}

/// A balance shows both a lost deposit and a doubled one.
pub(crate) struct Bank;

impl Entity for Bank {
    const CHANNEL: Channel = Channel(10);
    type State = u64;
    type Request = Command;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, balance: &mut u64, command: Command) -> Result<(), HandlerError> {
        match command {
            Command::Deposit(amount) => *balance += amount,
            Command::Erase => turn.erase(),
        }
        Ok(())
    }
}

pub(crate) async fn serve_bank(node: &Cluster, url: &str) -> Durable<Bank> {
    let accounts = group(node);
    serve(&accounts, Bank, url, Settings::default()).await;
    accounts
}
