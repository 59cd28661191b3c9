//! What both versions of the order service share: everything but the types.

use std::fmt::Debug;
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Context, Encoding, Outcome, Pki, Profile, Router};
use cluster_manager::{NodeId, StreamingCall, TypedMessage, TypedRequest};
use systems::Failure;

use crate::Order;

const TIMEOUT: Duration = Duration::from_secs(20);

impl TypedMessage for Order {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
}

impl TypedRequest for Order {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = Self;
}

impl StreamingCall for Order {
    const CHANNEL: Channel = Channel(3);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Request = Self;
    type Reply = Self;
}

#[expect(clippy::print_stdout, reason = "the program's output")]
fn print(what: &str, value: &impl Debug) {
    println!("{what} {value:?}");
}

/// Prints each order that arrives, and answers with this version's own.
fn router(own: fn() -> Order) -> Result<Router, Failure> {
    let told = |_: Context, order: Order| async move {
        print("told", &order);
        Ok(())
    };
    let asked = move |_: Context, order: Order| async move {
        print("asked", &order);
        Ok(own())
    };
    let router = Router::builder().on(told).answer(asked).build()?;
    router.on_call::<Order, _, _>(move |_, mut orders, mut replies| async move {
        while let Some(order) = orders.next().await? {
            print("called", &order);
            replies.send(&own()).await?;
        }
        Ok(())
    })?;
    Ok(router)
}

/// Sends this version's order in each of the three ways.
async fn talk(cluster: &Cluster, other: &NodeId, order: &Order) -> Result<(), Failure> {
    let outcome = cluster.tell(other, order).await?.await;
    if !matches!(outcome, Outcome::Delivered { .. }) {
        return Err(outcome.to_string().into());
    }
    print("reply", &cluster.ask(other, order, TIMEOUT).await?);
    let (mut orders, mut replies) = cluster.open_call::<Order>(other, Some(TIMEOUT), TIMEOUT).await?;
    orders.send(order).await?;
    orders.finish();
    while let Some(reply) = replies.next().await? {
        print("item", &reply);
    }
    Ok(())
}

/// Runs a node until it and one other have talked to each other. The arguments: a directory made by `cluster pki init`,
/// and the other node's address if that one is running already.
pub(crate) async fn run(name: &str, own: fn() -> Order) -> Result<(), Failure> {
    let mut args = std::env::args().skip(1);
    let pki = Pki::new(args.next().ok_or("give a PKI directory, and the other node's address if it runs")?);
    let credentials = pki.load_or_issue(&NodeId::new(name)?, std::time::UNIX_EPOCH.elapsed()?.as_secs())?;
    let node = Cluster::builder(credentials, Profile::Lan).bind("127.0.0.1:0".parse()?);
    let cluster = node.router(router(own)?).start().await?;
    print("listening", &cluster.local_addr());
    if let Some(seed) = args.next() {
        cluster.join([seed.as_str()]).await?;
    }
    cluster.wait_for(2).await;
    let other = cluster.members().into_iter().map(|member| member.node).find(|node| node != cluster.node());
    let other = other.ok_or("the other node has gone")?;
    talk(&cluster, &other, &own()).await?;
    // The first to finish waits for the second, which leaves; or for its key, if both finish at once.
    let (keys, mut members) = (cluster.keys(), cluster.watch());
    let mut done = keys.watch("done");
    keys.set("done", "")?;
    while keys.get(&other, "done").is_none() && cluster.live_members().len() == 2 {
        tokio::select! {
            _ = done.next() => {}
            _ = members.next() => {}
        }
    }
    cluster.shutdown(TIMEOUT).await;
    Ok(())
}
