//! Two nodes that talk: a message with its outcome, a request with its reply, and a peer that explains why nothing
//! arrives.
//!
//! ```sh
//! cargo run -p cluster-pool --example peers
//! ```
//! prints
//! ```text
//! b received: good morning
//! the message was delivered
//! the answer is 42
//! no peer is left: no reply, and the request was certainly not handled
//! ```
#![expect(clippy::print_stdout, reason = "an example")]

use std::time::Duration;

use cluster_pool::identity::Validity;
use cluster_pool::{
    Authority, Bytes, Channel, ConnectionPool, Fate, Message, Peer, PeerConfig, PoolConfig, QuicConfig, Received,
    Router, message_fn, request_fn,
};
use tokio::task::JoinSet;

const GREETINGS: Channel = Channel(1);
const QUESTIONS: Channel = Channel(2);

type Failure = Box<dyn std::error::Error>;

fn node(authority: &Authority, name: &str, now: u64, router: Router) -> Result<ConnectionPool, Failure> {
    let credentials = authority.issue(&name.parse()?, Validity::days(now, 1))?;
    Ok(ConnectionPool::bind("127.0.0.1:0".parse()?, &credentials, router, PoolConfig::new(), QuicConfig::default())?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
    // On real machines, use `Pki`, a directory of keys.
    let authority = Authority::generate("demo".parse()?, now)?;
    let greet = message_fn(|from, message: Received| async move {
        println!(
            "{} received: {}",
            if from.link().is_some_and(|link| link.is_outbound()) { "a" } else { "b" },
            String::from_utf8_lossy(&message.body)
        );
        Ok(())
    });
    let answer = request_fn(|_, question: Bytes| async move { Ok(Bytes::from((question.len() * 3).to_string())) });
    let serving = Router::builder().on_message(GREETINGS, greet).on_request(QUESTIONS, answer).build()?;
    let router_of_a = Router::new();
    let (a, b) = (node(&authority, "a", now, router_of_a.clone())?, node(&authority, "b", now, serving)?);

    let (peer, driver) = Peer::new(&a, &router_of_a, "b".parse()?, b.local_addr(), PeerConfig::standalone())?;
    let mut tasks = JoinSet::new();
    tasks.spawn(driver.drive());

    let ticket = peer.send(Message::new(GREETINGS, "good morning")).await?;
    println!("the message was {}", ticket.await);
    let reply = peer.request(QUESTIONS, "how many roads", Duration::from_secs(5)).await?;
    println!("the answer is {}", String::from_utf8_lossy(&reply.body));

    b.close(Duration::from_secs(1)).await;
    if let Err(error) = peer.request(QUESTIONS, "anybody?", Duration::from_millis(200)).await
        && error.fate() == Fate::NotSent
    {
        println!("no peer is left: no reply, and the request was certainly not handled");
    }
    peer.close();
    a.close(Duration::from_secs(1)).await;
    Ok(())
}
