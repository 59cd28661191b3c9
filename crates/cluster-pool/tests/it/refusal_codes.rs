//! Which codes of a refusal let a caller conclude that nothing was done.

use std::sync::Arc;

use cluster_pool::link::{Link, LinkStream};
use cluster_pool::pool::StreamServer;
use cluster_pool::{Channel, Fate, Peer, PeerConfig, PoolConfig, QuicConfig, Router, Serving, StreamingCall};
use cluster_transport::CloseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::node::{Node, TIMEOUT, authority, credentials};

struct Watch;

impl StreamingCall for Watch {
    const CHANNEL: Channel = Channel(1);
    type Request = ();
    type Reply = ();
}

/// Answers every stream with a refusal, as a later version might.
#[derive(Debug)]
struct Refuses(CloseCode);

#[async_trait::async_trait]
impl StreamServer for Refuses {
    async fn serve(&self, _link: &Link, mut stream: LinkStream) {
        const KIND_REFUSAL: u16 = 72;
        let body = [&[4][..], &self.0.0.to_le_bytes(), b"no"].concat();
        let frame = [&cluster_types::internal::envelope::header(KIND_REFUSAL, body.len())[..], &body].concat();
        let _ = stream.recv.read_u8().await;
        let _ = stream.send.write_all(&frame).await;
        stream.send.finish();
        let _ = stream.recv.read_to_end(&mut Vec::new()).await;
    }
}

/// The fates of a request and of a streaming call that are refused with this code.
async fn fates(code: CloseCode) -> [Fate; 2] {
    let prod = authority("prod");
    let serving = Serving { streams: Arc::new(Refuses(code)), ..Serving::default() };
    let any = "127.0.0.1:0".parse().unwrap();
    let server = Node::serving(&credentials(&prod, "b"), 1, any, PoolConfig::default(), serving, QuicConfig::default());
    let caller = Node::fresh(&credentials(&prod, "a"));
    let (peer, driver) =
        Peer::new(&caller.pool, &Router::new(), server.name.clone(), server.addr, PeerConfig::default()).unwrap();
    let mut drivers = JoinSet::new();
    drivers.spawn(driver.drive());
    let request = peer.request(Watch::CHANNEL, "", TIMEOUT).await.unwrap_err();
    let (_requests, mut replies) = peer.open_call::<Watch>(Some(TIMEOUT), TIMEOUT).await.unwrap();
    [request.fate(), replies.next().await.unwrap_err().fate()]
}

#[tokio::test]
async fn a_code_that_promises_nothing_leaves_the_outcome_unknown() {
    for code in [CloseCode(999), CloseCode::application(3), CloseCode::CANCELLED, CloseCode::DEADLINE] {
        assert_eq!(fates(code).await, [Fate::MaybeDelivered; 2], "{code:?}");
    }
}

#[tokio::test]
async fn the_six_codes_of_the_wire_mean_that_nothing_was_done() {
    for code in [3, 6, 7, 11, 13, 18].map(CloseCode) {
        assert_eq!(fates(code).await, [Fate::NotSent; 2], "{code:?}");
    }
}
