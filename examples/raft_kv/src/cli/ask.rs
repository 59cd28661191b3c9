//! The commands that ask the store.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cluster_manager::pool::identity::Role;
use cluster_manager::pool::{ConnectionConfig, ConnectionManager};
use cluster_manager::{Pki, follow_members};
use raft_kv::Failure;
use raft_kv::change::{Change, Outcome};
use raft_kv::client::Client;

use super::Connect;

/// The delay before a watch is restarted.
const PAUSE: Duration = Duration::from_millis(200);

/// A random number that identifies a client.
fn draw() -> u64 {
    getrandom::u64().unwrap_or_else(|_no_randomness| u64::from(std::process::id()))
}

impl Connect {
    /// Opens a client that asks only the given hosts.
    pub(super) async fn open(&self) -> Result<Client, Failure> {
        Ok(Client::new(self.connections().await?, self.timeout, draw))
    }

    /// Opens a client that follows the members, for a command that may outlast the given hosts.
    pub(super) async fn follow(&self) -> Result<Client, Failure> {
        let connections = self.connections().await?;
        follow_members(&connections, |_| true).await?;
        Ok(Client::new(connections, self.timeout, draw))
    }

    /// Uses a client certificate from the directory.
    async fn connections(&self) -> Result<ConnectionManager, Failure> {
        let role = Role::Client("raft-kv".parse()?);
        let credentials = Pki::new(&self.pki).load_or_issue(role, UNIX_EPOCH.elapsed()?.as_secs())?;
        Ok(ConnectionManager::start(&credentials, ConnectionConfig::new(self.hosts.clone())).await?)
    }
}

fn text(value: &Bytes) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(value)
}

fn tell(outcome: &Outcome) -> Result<bool, Failure> {
    match outcome {
        Outcome::Done(Some(before)) => say!("it was {}", text(before))?,
        Outcome::Done(None) => say!("it had no value")?,
        other => say!("{other:?}")?,
    }
    Ok(matches!(outcome, Outcome::Done(_)))
}

pub(super) async fn put(client: &Client, key: String, value: String) -> Result<bool, Failure> {
    tell(&client.change(Change::Put(key, value.into())).await?)
}

pub(super) async fn del(client: &Client, key: String) -> Result<bool, Failure> {
    tell(&client.change(Change::Delete(key)).await?)
}

pub(super) async fn get(client: &Client, key: String, stale: bool) -> Result<bool, Failure> {
    let value = if stale { client.peek(key).await } else { client.get(key).await }?;
    if let Some(value) = &value {
        say!("{}", text(value))?;
    }
    Ok(value.is_some())
}

pub(super) async fn status(client: &Client) -> Result<bool, Failure> {
    let status = client.status().await?;
    let voters = status.voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    say!("asked    {}", status.node)?;
    say!("leader   {}", status.leader.map_or_else(|| "nobody".to_owned(), |leader| leader.to_string()))?;
    say!("voters   {voters}")?;
    say!("term     {}", status.term)?;
    say!("log      {} to {}, applied to {}", status.purged + 1, status.last, status.applied)?;
    Ok(status.leader.is_some())
}

pub(super) async fn watch(client: &Client, prefix: String) -> Result<bool, Failure> {
    loop {
        let mut seen = client.watch(prefix.clone()).await?;
        let ended = loop {
            match seen.next().await {
                Ok(Some(change)) => match &change.value {
                    Some(value) => say!("{} = {}", change.key, text(value))?,
                    None => say!("{} is gone", change.key)?,
                },
                Ok(None) => break "it ended".to_owned(),
                Err(error) => break error.to_string(),
            }
        };
        eprintln!("the watched node has gone, so changes may be missing: {ended}");
        tokio::time::sleep(PAUSE).await;
    }
}
