//! A client that sends the echoes. The other loads come from a member in its process.

use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::{ConnectionConfig, ConnectionManager, Pki};

use super::Caller;
use super::links::{self, ECHO, Member, TIMEOUT};
use crate::ends::Role;

pub(super) struct Client {
    client: ConnectionManager,
    member: Member,
}

pub(super) async fn connect(port: u16, dir: &Path) -> Result<Client> {
    let role = cluster_manager::pool::Role::Client("client".parse()?);
    let credentials = Pki::new(dir.join("pki")).load_or_issue(role, UNIX_EPOCH.elapsed()?.as_secs())?;
    let config = ConnectionConfig::new([Role::Server.at(port).to_string()]);
    let client = ConnectionManager::start(&credentials, config).await?;
    Ok(Client { client, member: links::connect(port, dir).await? })
}

#[async_trait]
impl Caller for Client {
    async fn echo(&self, body: Bytes) -> Result<Bytes> {
        Ok(self.client.get_connection().await?.request(ECHO, body, TIMEOUT).await?.body)
    }

    async fn send(&self, body: Bytes, count: usize) -> Result<()> {
        self.member.send(body, count).await
    }

    async fn stream(&self, item: Bytes, count: usize) -> Result<()> {
        self.member.stream(item, count).await
    }

    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()> {
        self.member.transfer(sender, chunks).await
    }
}
