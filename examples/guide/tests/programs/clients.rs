//! A client for a service of your own, with retries and failover.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::pool::client::{AvoidReason, RetryError};
use cluster_manager::pool::{ClientError, RetryBudget};
use cluster_manager::{CallError, Channel, ChannelTaken, ConnectionConfig, ConnectionManager, Context, Encoding};
use cluster_manager::{Fate, Retry, Router, TypedRequest, follow_members};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const S: Duration = Duration::from_secs(1);

// The protocol, which the servers and the driver share.

#[derive(Serialize, Deserialize)]
struct Count;

impl TypedRequest for Count {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u32;
}

#[derive(Serialize, Deserialize)]
struct Take {
    items: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Taken {
    Done,
    TooFew,
}

impl TypedRequest for Take {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = Taken;
}

// The driver.

#[derive(Clone)]
struct Stock {
    client: ConnectionManager,
}

impl Stock {
    fn config(host: &str) -> ConnectionConfig {
        ConnectionConfig::new([host]).with_deadline(3 * S).with_retry_budget(RetryBudget::default())
    }

    async fn new(client: ConnectionManager) -> Result<Self, ClientError> {
        follow_members(&client, |member| member.metadata.value("role") == Some("stock")).await?;
        Ok(Self { client })
    }

    async fn count(&self) -> Result<u32, RetryError<CallError>> {
        self.client.ask(&Count, Retry::Always, S).await
    }

    async fn take(&self, items: u32) -> Result<Taken, RetryError<CallError>> {
        self.client.ask(&Take { items }, Retry::WhenUnsent, S).await
    }
}

// A server. The mutex stands in for your replicated state.

fn router(stock: &Arc<Mutex<u32>>) -> Result<Router, ChannelTaken> {
    let (read, written) = (Arc::clone(stock), Arc::clone(stock));
    Router::builder()
        .answer(move |_from: Context, _: Count| std::future::ready(Ok(*read.lock().unwrap())))
        .answer(move |_from: Context, Take { items }| {
            let mut stock = written.lock().unwrap();
            let left = stock.checked_sub(items);
            *stock = left.unwrap_or(*stock);
            async move { Ok(if left.is_some() { Taken::Done } else { Taken::TooFew }) }
        })
        .build()
}

// The test, on a simulated network and in virtual time.

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (net, state) = (TestNet::new(), Arc::new(Mutex::new(10)));
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let router = router(&state)?;
        nodes.push(net.start(name, |node| node.router(router).metadata([("role", "stock")]).seeds(["a"]))?);
    }
    sleep(5 * S).await;

    // One address leads to all servers.
    let stock = Stock::new(net.client("shop", Stock::config("a:7946")).await?).await?;
    assert_eq!(stock.client.hosts().len(), 3);
    assert_eq!(stock.take(7).await?, Taken::Done);
    assert_eq!(stock.take(7).await?, Taken::TooFew);

    // A server crashes, and no read waits for its timeout.
    net.kill("c");
    for _ in 0..20 {
        let began = Instant::now();
        assert_eq!(stock.count().await?, 3);
        assert!(began.elapsed() < S / 2);
        sleep(S / 20).await;
    }
    let crashed = stock.client.hosts().into_iter().find(|host| host.host == "c").unwrap();
    assert_eq!(crashed.avoided_because, Some(AvoidReason::Departed));

    // The network fails. A write's fate is unknown, and the deadline ends the retries of a read.
    net.partition(&["shop"], &["a", "b"]);
    assert_eq!(stock.take(5).await.unwrap_err().fate(), Fate::MaybeDelivered);
    let began = Instant::now();
    assert!(stock.count().await.is_err());
    assert!(began.elapsed() <= 3 * S);

    net.heal();
    sleep(10 * S).await;
    assert_eq!(stock.count().await?, 3);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
