//! Servers that restart at each other's addresses are called under their own names.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_pool::client::MemberHost;
use cluster_pool::{ConnectionManager, ConnectionPool, Hello, PoolConfig, Router, Serving};
use cluster_testkit::Wire;
use cluster_testkit::memory::MemoryNet;
use cluster_transport::RuntimeSpawner;
use cluster_types::{Incarnation, Life};
use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::rig::{ASK, MS, PLAIN, Query, Rig, S, load, request, shares};

/// A server's next process. The testkit's nodes restart only at their own addresses.
struct Successor {
    pool: ConnectionPool,
    member: MemberHost,
}

fn start_at(rig: &Rig, net: &MemoryNet, server: usize, addr: SocketAddr) -> Successor {
    let credentials = rig.cluster.credentials(&format!("s{server}"));
    let life = Life::new(2_000, 1);
    let hello = Hello::of(credentials.identity(), life, Incarnation::from_raw(2), addr);
    let router = Router::builder().answer(move |_, _: Query| async move { Ok(server) });
    let router = router.open_to_clients(<Query as cluster_pool::TypedRequest>::CHANNEL).build().unwrap();
    let serving = Serving { streams: Arc::new(router), ..Serving::default() };
    let (spawner, transport) = (Arc::new(RuntimeSpawner::current()), Arc::new(net.transport_at(addr, &credentials)));
    let (pool, _events) = ConnectionPool::start_on(spawner, transport, hello, PoolConfig::new(), serving);
    Successor { pool, member: MemberHost::new(credentials.name().clone(), life, addr) }
}

fn rig() -> (Rig, MemoryNet, [SocketAddr; 3]) {
    let net = MemoryNet::new();
    let rig = Rig::new(Wire::Memory(net.clone()), 3, &PoolConfig::new());
    let addrs = [0, 1, 2].map(|server| rig.server(server).addr);
    (rig, net, addrs)
}

fn new_addr() -> SocketAddr {
    ([10, 9, 9, 9], 7_000).into()
}

async fn assert_shares_and_names(client: &ConnectionManager, successors: &[Successor]) {
    let shares = shares(&load(150, 20 * MS, async |_| ASK.call(client, PLAIN, S).await).await);
    assert!(shares.iter().all(|share| *share >= 150 / 6), "{shares:?}");
    for (server, Successor { member, .. }) in successors.iter().enumerate() {
        let connection = client.get_connection_preferring(&member.node).await.unwrap();
        assert_eq!((connection.node(), connection.addr()), (&member.node, member.addr));
        assert_eq!(request(&connection, PLAIN, S).await, Some(server));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_at_anothers_former_address_gets_its_share_under_its_own_name() {
    let (mut rig, net, addrs) = rig();
    let client = rig.connected(|_| {}).await;
    let (lists, mut listed) = mpsc::channel(1);
    client.follow_hosts(|_| stream::poll_fn(move |context| listed.poll_recv(context))).unwrap();
    let first_life = |server| {
        let node = rig.server(server);
        MemberHost::new(node.name().clone(), Life::new(1_000, 1 + server as u32), node.addr)
    };
    let mut members = [0, 1, 2].map(first_life);
    lists.send(members.to_vec()).await.unwrap();
    let mut successors = Vec::new();
    for (server, addr) in [(0, new_addr()), (1, addrs[0])] {
        rig.stop(server).await;
        successors.push(start_at(&rig, &net, server, addr));
        members[server] = successors[server].member.clone();
        lists.send(members.to_vec()).await.unwrap();
        sleep(S).await;
        load(5, S, async |_| ASK.call(&client, PLAIN, S).await).await;
    }
    assert_shares_and_names(&client, &successors).await;
}

#[tokio::test(start_paused = true)]
async fn configured_servers_that_swap_their_addresses_keep_their_shares_and_names() {
    let (mut rig, net, addrs) = rig();
    let client = rig.connected(|_| {}).await;
    // The links become idle, so each address is dialled only when a call chooses it.
    sleep(100 * S).await;
    for server in 0..3 {
        rig.stop(server).await;
    }
    let successors = [0, 1, 2].map(|server| start_at(&rig, &net, server, addrs[(server + 1) % 3]));
    assert_shares_and_names(&client, &successors).await;
}

#[tokio::test(start_paused = true)]
async fn a_pool_dials_an_address_again_once_its_process_has_been_replaced() {
    let (mut rig, net, addrs) = rig();
    let caller = start_at(&rig, &net, 3, ([10, 9, 9, 8], 7_000).into()).pool;
    drop(caller.get_or_create_at(addrs[0]).await.unwrap());
    rig.stop(0).await;
    let moved = start_at(&rig, &net, 0, new_addr());
    let newcomer = start_at(&rig, &net, 4, addrs[0]);
    drop(caller.get_or_create(&moved.member.node, new_addr()).await.unwrap());
    assert_eq!(caller.get_or_create_at(addrs[0]).await.unwrap().node(), &newcomer.member.node);
    assert_eq!(newcomer.pool.stats().total.connected, 1);
}
