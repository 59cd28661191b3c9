//! A scatter and gather with a deadline: a client asks any node, which asks all members and streams their lines back.

use std::time::Duration;

use cluster_manager::{
    CallError, Channel, Cluster, ConnectionConfig, ConnectionManager, Context, HandlerError, ItemReceiver, ItemSender,
    Retry, Router, StreamingCall,
};
use cluster_testkit::TestNet;
use futures_util::stream::{TryStreamExt, select_all};

type Failure = Box<dyn std::error::Error>;

/// The longest wait for a connection.
const CONNECT: Duration = Duration::from_secs(5);

/// Searches the whole cluster for a word. Clients call it.
struct Search;

impl StreamingCall for Search {
    const CHANNEL: Channel = Channel(1);
    type Request = String;
    type Reply = String;
}

/// Searches the lines of one member.
struct Scan;

impl StreamingCall for Scan {
    const CHANNEL: Channel = Channel(2);
    type Request = String;
    type Reply = String;
}

async fn scan(
    lines: &[&str],
    mut asked: ItemReceiver<String>,
    mut found: ItemSender<String>,
) -> Result<(), HandlerError> {
    let word = asked.next().await?.ok_or(HandlerError::rejected("name a word"))?;
    if word == "never" {
        // Stands for a search that takes too long.
        std::future::pending::<()>().await;
    }
    for line in lines.iter().filter(|line| line.contains(&word)) {
        found.send(&line.to_string()).await?;
    }
    Ok(())
}

async fn gather(
    from: Context,
    mut asked: ItemReceiver<String>,
    mut found: ItemSender<String>,
) -> Result<(), HandlerError> {
    let word = asked.next().await?.ok_or(HandlerError::rejected("name a word"))?;
    let cluster = Cluster::of(&from).ok_or(HandlerError::rejected("this node is stopping"))?;
    let mut scans = Vec::new();
    for member in cluster.live_members() {
        // This call inherits the client's deadline, but not its headers.
        let (mut ask, lines) = cluster.open_call::<Scan>(&member.node, None, CONNECT).await?;
        ask.send(&word).await?;
        ask.finish();
        scans.push(lines);
    }
    // The first error ends the search, and dropping the other receivers cancels their scans.
    let mut lines = select_all(scans);
    while let Some(line) = lines.try_next().await? {
        found.send(&line).await?;
    }
    Ok(())
}

async fn search(client: &ConnectionManager, word: &str) -> Result<Vec<String>, CallError> {
    let lasts = Some(Duration::from_secs(30));
    let (mut ask, lines) = client.open_call::<Search>(lasts, Retry::Always, CONNECT).await?;
    ask.send(&word.to_owned()).await?;
    ask.finish();
    lines.try_collect().await
}

fn router(lines: &'static [&'static str]) -> Result<Router, Failure> {
    let router = Router::builder()
        .on_call::<Scan>(move |_from, asked, found| scan(lines, asked, found))
        .on_call_limited::<Search>(16, gather)
        .open_to_clients(Search::CHANNEL);
    Ok(router.build()?)
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Failure> {
    let net = TestNet::new();
    let (of_a, of_b) = (router(&["red fox", "grey wolf"])?, router(&["red deer"])?);
    let a = net.start("a", |node| node.router(of_a))?;
    let b = net.start("b", |node| node.router(of_b).seeds(["a"]))?;
    a.wait_for(2).await;
    b.wait_for(2).await;

    let client = net.client("app", ConnectionConfig::new(["a:7946", "b:7946"])).await?;
    let mut lines = search(&client, "red").await?;
    lines.sort();
    assert_eq!(lines, ["red deer", "red fox"]);
    assert!(matches!(search(&client, "never").await, Err(CallError::Late)));
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
