//! Two members of a cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::router::StreamHandler;
use cluster_manager::pool::{Context, message_fn};
use cluster_manager::{
    Channel, Cluster, ClusterBuilder, HandlerError, ItemReceiver, ItemSender, Message, NodeId, Pki, Profile, Router,
    StreamingCall, request_fn,
};
use tokio::io::AsyncReadExt;

use super::{Caller, call_transfer, grpc, serve_transfer};
use crate::ends::{Role, word};

pub(super) const ECHO: Channel = Channel(1);
const MESSAGES: Channel = Channel(2);
const TRANSFER: Channel = Channel(3);
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn prepare(dir: &Path) -> Result<()> {
    Ok(Pki::new(dir.join("pki")).init("bench".parse()?, UNIX_EPOCH.elapsed()?.as_secs())?)
}

fn builder(role: Role, port: u16, dir: &Path) -> Result<ClusterBuilder> {
    let name: NodeId = word(&role).parse()?;
    let credentials = Pki::new(dir.join("pki")).load_or_issue(&name, UNIX_EPOCH.elapsed()?.as_secs())?;
    Ok(Cluster::builder(credentials, Profile::Lan).bind(role.at(port)))
}

#[derive(Debug)]
struct Transfers;

#[async_trait]
impl StreamHandler for Transfers {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let served = serve_transfer(&mut tokio::io::join(&mut stream.recv, &mut stream.send)).await;
        served.expect("the caller stays");
        stream.send.finish();
    }
}

/// The caller sends items, and the handler answers with the sum of their lengths.
struct Items;

impl StreamingCall for Items {
    const CHANNEL: Channel = Channel(4);
    type Request = Bytes;
    type Reply = u64;
}

async fn add_up(mut items: ItemReceiver<Bytes>, mut sum: ItemSender<u64>) -> Result<(), HandlerError> {
    let mut len = 0_u64;
    while let Some(item) = items.next().await? {
        len += item.len() as u64;
    }
    sum.send(&len).await?;
    Ok(())
}

/// 0.9.0 lacks the router's method of this name, because all its handlers are open to clients.
#[allow(dead_code, reason = "only the build on 0.9.0 uses it")]
trait OpenToClients {
    fn open_to_clients(&self, _channel: Channel) {}
}

impl OpenToClients for Router {}

pub(super) async fn serve(port: u16, dir: &Path) -> Result<Cluster> {
    let router = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async { Ok(body) }))
        .on_message(MESSAGES, message_fn(|_, _| async { Ok(()) }))
        .on_stream(TRANSFER, Arc::new(Transfers));
    let cluster = builder(Role::Server, port, dir)?.router(router.build()?).start().await?;
    cluster.router().open_to_clients(ECHO);
    cluster.router().on_call::<Items, _, _>(|_from: Context, items, sum| add_up(items, sum))?;
    cluster_grpc::serve(&cluster, cluster_grpc::Services::new().with(grpc::Bench))?;
    Ok(cluster)
}

pub(super) struct Member {
    pub(super) cluster: Cluster,
    pub(super) server: NodeId,
}

pub(super) async fn connect(port: u16, dir: &Path) -> Result<Member> {
    let cluster = builder(Role::Caller, port, dir)?.start().await?;
    cluster.join([Role::Server.at(port)]).await?;
    Ok(Member { cluster, server: word(&Role::Server).parse()? })
}

#[async_trait]
impl Caller for Member {
    async fn echo(&self, body: Bytes) -> Result<Bytes> {
        Ok(self.cluster.request(&self.server, ECHO, body, TIMEOUT).await?.body)
    }

    async fn send(&self, body: Bytes, count: usize) -> Result<()> {
        for _ in 0..count {
            let _ticket = self.cluster.send(&self.server, Message::new(MESSAGES, body.clone())).await?;
        }
        self.cluster.peer(&self.server)?.flushed().await;
        Ok(())
    }

    async fn stream(&self, item: Bytes, count: usize) -> Result<()> {
        let (mut items, mut sum) = self.cluster.open_call::<Items>(&self.server, None, TIMEOUT).await?;
        for _ in 0..count {
            items.send(&item).await?;
        }
        items.finish();
        ensure!(sum.next().await? == Some((item.len() * count) as u64), "the server has not read all");
        ensure!(sum.next().await?.is_none(), "the server has answered twice");
        Ok(())
    }

    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()> {
        let mut stream = self.cluster.open_bulk(&self.server, TRANSFER, TIMEOUT).await?;
        call_transfer(&mut tokio::io::join(&mut stream.recv, &mut stream.send), sender, chunks).await?;
        stream.send.finish();
        Ok(stream.recv.read_to_end(&mut Vec::new()).await.map(drop)?)
    }
}
