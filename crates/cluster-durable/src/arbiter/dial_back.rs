//! A newcomer asks the servers to dial it at its advertised address, and is admitted only once one has reached it.
//!
//! A process behind a NAT can dial all servers, so membership finds nothing wrong with it. But the next newcomer could
//! not reach it, and it would hold shards by then.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::cluster::traits::Messenger;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::pool::link::Link;
use cluster_manager::{Cluster, Context, NodeId, Request, request_fn};
use futures_util::stream::{FuturesUnordered, Stream, StreamExt as _};
use tokio::time::sleep;

use super::admission::Dialability;
use super::context::ArbiterContext;
use super::probing::PROBE;

const REQUEST: &[u8] = b"dial back";
const REACHED: &[u8] = &[1];
const UNREACHED: &[u8] = &[0];

/// Enough for a dial that has to fall back to TCP.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Several servers are asked at once, so that one which has just stopped holds up nobody.
const ASKED_MAX: usize = 3;

/// Answers newcomers from now on.
pub(super) fn serve(cluster: &Cluster) {
    let weak = cluster.downgrade();
    let answer = move |from: Context, body: Bytes| {
        let cluster = weak.upgrade();
        async move {
            let link = from.link().filter(|_| body == REQUEST && !from.is_client());
            let Some((cluster, link)) = cluster.zip(link) else { return Ok(Bytes::new()) };
            Ok(Bytes::from_static(if is_dialable(&cluster, link).await { REACHED } else { UNREACHED }))
        }
    };
    // The handler is there already if the node has another store.
    let _ = cluster.router().on_request(PROBE, request_fn(answer));
    cluster.router().cancel_on_drop(PROBE);
}

async fn is_dialable(cluster: &Cluster, link: &Link) -> bool {
    let newcomer = link.remote();
    let advertised = Vec::from_iter([newcomer.addr].into_iter().chain(newcomer.facts.also_at()));
    let source = link.remote_addr();
    // The link's own packets have reached it there.
    if advertised.contains(&SocketAddr::new(source.ip().to_canonical(), source.port())) {
        return true;
    }
    let mut dials = FuturesUnordered::from_iter(advertised.into_iter().map(|addr| cluster.life_at(addr, DIAL_TIMEOUT)));
    while let Some(life) = dials.next().await {
        if life == Some(newcomer.life) {
            return true;
        }
    }
    false
}

/// Asks for as long as the heartbeat loop names servers. Never returns.
pub(super) async fn run(context: &ArbiterContext) {
    loop {
        context.has_diallers.notified().await;
        let servers = context.state().diallers.clone();
        tokio::select! {
            biased;
            () = until_other_servers(context, &servers) => context.has_diallers.notify_one(),
            () = ask(context, &servers) => {}
        }
    }
}

async fn ask(context: &ArbiterContext, servers: &[NodeId]) {
    let Some(cluster) = context.cluster.upgrade().filter(|_| !servers.is_empty()) else { return };
    let mut dials = request_dials(&cluster, servers);
    while let Some(was_reached) = dials.next().await {
        if was_reached {
            return context.update(|state| {
                state.registration.dialability = Dialability::Settled;
                state.diallers.clear();
            });
        }
        context.update(|state| state.registration.dialability = Dialability::Failed);
    }
    sleep(context.timing.interval()).await;
}

/// Yields whether each server has reached this node. A call that fails says nothing about the way back.
fn request_dials<'a>(messenger: &'a impl Messenger, servers: &'a [NodeId]) -> impl Stream<Item = bool> + Unpin {
    let call = |server| messenger.call(server, Request::new(PROBE, REQUEST, 2 * DIAL_TIMEOUT));
    let replies = FuturesUnordered::from_iter(servers.iter().take(ASKED_MAX).map(call));
    replies.filter_map(|reply| std::future::ready(reply.ok().map(|reply| reply.body == REACHED)))
}

async fn until_other_servers(context: &ArbiterContext, asked: &[NodeId]) {
    while context.state().diallers == asked {
        context.has_diallers.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager::Reply;
    use cluster_manager::pool::peer::PeerError;
    use cluster_manager::types::Life;
    use cluster_testkit::mocks::{MockMessenger, SlowMessenger};

    use super::*;

    /// What a newcomer learns from servers that behave as they are named.
    async fn dials(servers: &[&str]) -> Vec<bool> {
        let mut messenger = MockMessenger::new();
        messenger.expect_call().withf(|_, request| request.body == REQUEST).returning(|server, request| {
            let body = match server.as_str() {
                "silent" => return Err(PeerError::Timeout { node: server.clone(), timeout: request.timeout }.into()),
                "reaches" => REACHED,
                _ => UNREACHED,
            };
            Ok(Reply::new(Life::new(1, 0), body))
        });
        let delay = |server: &NodeId, _: &Request| DIAL_TIMEOUT * u32::from(server.as_str() == "slow");
        let servers = Vec::from_iter(servers.iter().map(|name| name.parse().unwrap()));
        request_dials(&SlowMessenger::new(messenger, delay), &servers).collect().await
    }

    #[test]
    fn the_request_and_its_replies_are_those_of_0_9_0() {
        assert_eq!((PROBE.0, [REQUEST, REACHED, UNREACHED]), crate::wire::of_0_9_0::DIAL_BACK);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_fails_is_no_failed_dial() {
        assert_eq!(dials(&["silent", "misses"]).await, [false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_holds_up_no_other() {
        assert_eq!(dials(&["slow", "reaches"]).await, [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_three_servers_are_asked() {
        assert_eq!(dials(&["a", "b", "c", "reaches"]).await, [false; 3]);
    }
}
