//! Our client and tonic's balanced channel, with the same timeout, deadline and number of retries.

use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::client::Retry;
use cluster_manager::pool::{ConnectionConfig, ConnectionManager, RetryBudget};
use http::uri::PathAndQuery;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::server::Echo;
use crate::links::grpc::{AsItIs, ECHO};
use crate::raft::group::Group;
use crate::raft::{clients, over_tonic};

/// For an attempt, and for tonic's dials and keep-alives.
const TIMEOUT: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) enum Caller {
    Ours(ConnectionManager),
    Tonic { channel: Channel, backs_off: bool },
}

impl Caller {
    /// Starts from the first server's address alone, and so observes that server.
    pub(super) async fn following(group: &Group) -> Self {
        let client = start(group, 1).await;
        cluster_manager::follow_members(&client, |_| true).await.expect("it follows");
        let all_known = async {
            while client.hosts().len() < group.addrs.len() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(20), all_known).await.expect("the servers form a cluster");
        Self::Ours(client)
    }

    pub(super) async fn with_list(group: &Group) -> Self {
        Self::Ours(start(group, group.addrs.len()).await)
    }

    pub(super) fn tonic(group: &Group, backs_off: bool) -> Self {
        let endpoints = group.addrs.iter().map(|addr| {
            over_tonic::endpoint(group.dir.path(), *addr)
                .timeout(TIMEOUT)
                .connect_timeout(TIMEOUT)
                .http2_keep_alive_interval(TIMEOUT)
                .keep_alive_timeout(TIMEOUT)
                .keep_alive_while_idle(true)
        });
        Self::Tonic { channel: Channel::balance_list(endpoints), backs_off }
    }

    /// `None` if the call has failed.
    pub(super) async fn call(self, body: Bytes) -> Option<Bytes> {
        match self {
            Self::Ours(client) => client.ask(&Echo(body), Retry::Always, TIMEOUT).await.ok(),
            Self::Tonic { channel, backs_off } => timeout(DEADLINE, retrying(channel, backs_off, body)).await.ok()?,
        }
    }
}

async fn start(group: &Group, hosts: usize) -> ConnectionManager {
    let config = ConnectionConfig::new(group.addrs[..hosts].iter().map(ToString::to_string))
        .with_deadline(DEADLINE)
        .with_retry_budget(RetryBudget::default());
    ConnectionManager::start(&clients::credentials(group.dir.path()), config).await.expect("a client")
}

/// tonic has no retries of its own. These have our shortest delays, and no budget, which would only fail more calls.
async fn retrying(channel: Channel, backs_off: bool, body: Bytes) -> Option<Bytes> {
    let mut client = tonic::client::Grpc::new(channel);
    let mut delays = [100, 200, 400].map(Duration::from_millis).into_iter();
    loop {
        client.ready().await.expect("the channel is open");
        let request = tonic::Request::new(body.clone());
        if let Ok(reply) = client.unary(request, PathAndQuery::from_static(ECHO), AsItIs).await {
            return Some(reply.into_inner());
        }
        let delay = delays.next()?;
        if backs_off {
            sleep(delay).await;
        }
    }
}
