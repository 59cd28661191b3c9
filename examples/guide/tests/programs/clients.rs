//! A client for a service of your own, with retries and failover.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::pool::RetryBudget;
use cluster_manager::pool::client::{AvoidReason, RetryError};
use cluster_manager::{CallError, Channel, ChannelTaken, ConnectionConfig, ConnectionManager, Context, Encoding};
use cluster_manager::{Fate, MemberInfo, NodeId, Observer, Placement, Retry, Router, TypedRequest, follow_members};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const S: Duration = Duration::from_secs(1);

// The protocol, which the servers and the driver share.

#[derive(Serialize, Deserialize)]
struct Count {
    item: String,
}

impl TypedRequest for Count {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u32;
}

#[derive(Serialize, Deserialize)]
struct Take {
    item: String,
    number: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Taken {
    Done,
    TooFew,
    NotLeader { leader: NodeId },
}

impl TypedRequest for Take {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = Taken;
}

// The driver.

struct Stock {
    client: ConnectionManager,
    owners: Placement,
    leader: NodeId,
}

fn is_server(member: &MemberInfo) -> bool {
    member.metadata.value("role") == Some("stock")
}

impl Stock {
    fn config(host: &str) -> ConnectionConfig {
        ConnectionConfig::new([host]).with_deadline(3 * S).with_retry_budget(RetryBudget::default())
    }

    /// A driver that runs for long keeps the observer, and computes the owners again after each change.
    async fn new(client: ConnectionManager) -> Result<Self, Box<dyn std::error::Error>> {
        follow_members(&client, is_server).await?;
        let members = Observer::new(client.clone()).snapshot().await;
        let servers = Vec::from_iter(members.into_iter().filter(is_server).map(|member| member.node));
        let owners = Placement::from_iter(servers.iter().map(|node| (node.clone(), String::new(), 1)));
        // Any server can name the leader.
        let leader = servers.first().ok_or("no server runs")?.clone();
        Ok(Self { client, owners, leader })
    }

    async fn count(&self, item: &str) -> Result<u32, RetryError<CallError>> {
        let owner = self.owners.owner(item).unwrap_or(&self.leader);
        self.client.preferring(owner).ask(&Count { item: item.into() }, Retry::Always, S).await
    }

    async fn take(&mut self, take: &Take) -> Result<Taken, RetryError<CallError>> {
        let reply = self.client.preferring(&self.leader).ask(take, Retry::WhenUnsent, S).await?;
        let Taken::NotLeader { leader } = reply else { return Ok(reply) };
        self.leader = leader;
        self.client.preferring(&self.leader).ask(take, Retry::WhenUnsent, S).await
    }
}

// A server. The mutex stands in for your replicated state, and the constant for your election.

const LEADER: &str = "b";

#[derive(Default)]
struct State {
    stock: BTreeMap<String, u32>,
    /// The server of each request.
    served_by: Vec<&'static str>,
}

fn router(name: &'static str, state: &Arc<Mutex<State>>) -> Result<Router, ChannelTaken> {
    let (read, written) = (Arc::clone(state), Arc::clone(state));
    Router::builder()
        .answer(move |_from: Context, Count { item }| {
            let mut state = read.lock().unwrap();
            state.served_by.push(name);
            std::future::ready(Ok(state.stock.get(&item).copied().unwrap_or(0)))
        })
        .answer(move |_from: Context, Take { item, number }| {
            let mut state = written.lock().unwrap();
            state.served_by.push(name);
            std::future::ready(Ok(match state.stock.get_mut(&item) {
                _ if name != LEADER => Taken::NotLeader { leader: LEADER.parse().unwrap() },
                Some(left) if *left >= number => {
                    *left -= number;
                    Taken::Done
                }
                _ => Taken::TooFew,
            }))
        })
        .open_to_clients(Count::CHANNEL)
        .open_to_clients(Take::CHANNEL)
        .build()
}

// The test, on a simulated network and in virtual time.

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (net, state) = (TestNet::new(), Arc::new(Mutex::new(State::default())));
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let router = router(name, &state)?;
        nodes.push(net.start(name, |node| node.router(router).metadata([("role", "stock")]).seeds(["a"]))?);
    }
    sleep(5 * S).await;

    // One address leads to all servers.
    let mut stock = Stock::new(net.client("shop", Stock::config("a:7946")).await?).await?;
    assert_eq!(stock.client.hosts().len(), 3);

    // The first write learns of the leader. Reads go to the owner of their item.
    let mut items = (0..100).map(|number| format!("item-{number}"));
    let item = items.find(|item| stock.owners.owner(item).is_some_and(|owner| owner.as_str() == "c")).unwrap();
    state.lock().unwrap().stock.insert(item.clone(), 10);
    let take = |number| Take { item: item.clone(), number };
    assert_eq!(stock.take(&take(7)).await?, Taken::Done);
    assert_eq!(stock.take(&take(7)).await?, Taken::TooFew);
    assert_eq!([stock.count(&item).await?, stock.count(&item).await?], [3, 3]);
    assert_eq!(state.lock().unwrap().served_by, ["a", "b", "b", "c", "c"]);

    // The owner crashes, and no read waits for its timeout.
    net.kill("c");
    for _ in 0..20 {
        let began = Instant::now();
        assert_eq!(stock.count(&item).await?, 3);
        assert!(began.elapsed() < S / 2);
        sleep(S / 20).await;
    }
    let crashed = stock.client.hosts().into_iter().find(|host| host.host == "c").unwrap();
    assert_eq!(crashed.avoided_because, Some(AvoidReason::Departed));

    // The network fails. A write's fate is unknown, and the deadline ends the retries of a read.
    net.partition(&["shop"], &["a", "b"]);
    assert_eq!(stock.take(&take(5)).await.unwrap_err().fate(), Fate::MaybeDelivered);
    let began = Instant::now();
    assert!(stock.count(&item).await.is_err());
    assert!(began.elapsed() <= 3 * S);

    net.heal();
    sleep(10 * S).await;
    assert_eq!(stock.count(&item).await?, 3);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
