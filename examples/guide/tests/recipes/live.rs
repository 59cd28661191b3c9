//! Follows a key over HTTP with the recipe for server-sent events.
#![allow(clippy::print_stderr, reason = "the recipe assumes no logging library")]

use std::net::SocketAddr;

use cluster_durable::Settings;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::fixtures::{Bank, Command, TIMEOUT, group, in_time, nodes, serve, serve_bank, sqlite_url};

include!(block!("live-updates-1.rust"));

struct Subscriber(Lines<BufReader<TcpStream>>);

impl Subscriber {
    async fn connect(address: SocketAddr, key: &str) -> Self {
        let mut socket = TcpStream::connect(address).await.unwrap();
        // HTTP/1.0 has no chunks to decode.
        socket.write_all(format!("GET /live/{key} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        Self(BufReader::new(socket).lines())
    }

    /// Returns `None` at the end of the stream.
    async fn next_balance(&mut self) -> Option<u64> {
        in_time(async {
            loop {
                if let Some(data) = self.0.next_line().await.unwrap()?.strip_prefix("data: ") {
                    return Some(data.parse().unwrap());
                }
            }
        })
        .await
    }
}

async fn assert_all_get(subscribers: &mut [Subscriber], balance: Option<u64>) {
    for subscriber in subscribers {
        assert_eq!(subscriber.next_balance().await, balance);
    }
}

#[tokio::test]
async fn streams_outlast_the_keys_owner_and_end_when_their_server_stops() {
    let dir = tempfile::tempdir().unwrap();
    let [owner, survivor] = nodes().await;
    let _served = serve_bank(&owner, &sqlite_url(&dir)).await;
    let accounts = group::<Bank>(&survivor);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopping) = oneshot::channel::<()>();
    let stopping = stopping.map(drop).shared();
    let routes = live_routes(accounts.clone(), stopping.clone());
    let mut server = JoinSet::new();
    server.spawn(axum::serve(listener, routes).with_graceful_shutdown(stopping).into_future());

    // Each subscriber joins at another balance, and the first one before the key has a state.
    let mut subscribers = Vec::new();
    for balance in 0..5 {
        let mut subscriber = Subscriber::connect(address, "ann").await;
        assert_eq!(subscriber.next_balance().await, Some(balance));
        subscribers.push(subscriber);
        accounts.ask("ann", Command::Deposit(1), TIMEOUT).await.unwrap();
        assert_all_get(&mut subscribers, Some(balance + 1)).await;
    }

    // The first subscriber has probably begun the call that the others share.
    subscribers.remove(0);
    drop(owner);
    serve(&accounts, Bank, &sqlite_url(&dir), Settings::default()).await;
    accounts.ask("ann", Command::Deposit(1), TIMEOUT).await.unwrap();
    assert_all_get(&mut subscribers, Some(6)).await;
    accounts.ask("ann", Command::Erase, TIMEOUT).await.unwrap();
    assert_all_get(&mut subscribers, Some(0)).await;

    let invalid_key = "k".repeat(1_025);
    assert_eq!(Subscriber::connect(address, &invalid_key).await.next_balance().await, None);

    drop(stop);
    assert_all_get(&mut subscribers, None).await;
    in_time(server.join_next()).await.unwrap().unwrap().unwrap();
}
