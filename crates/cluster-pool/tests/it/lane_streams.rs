//! Streams that begin on the request lane: their output is whole or it fails, on the lane and after it has left it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cluster_pool::internal::PeerInternals;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::OwnedPeer;
use cluster_pool::transport::{RecvHalf, stream_code};
use cluster_pool::{
    Channel, ConnectionPool, Context, Headers, Hello, PeerConfig, PoolConfig, QuicConfig, QuicTransport, Router,
    Serving, Transport, request_fn, stream_fn,
};
use cluster_transport::{CloseCode, LinkClass};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::node::{TIMEOUT, authority, credentials, hello, until};
use crate::speakers::{ECHO, Speaker, echo_router, in_time, pair};

const STREAMS: Channel = Channel(7);

struct Pair {
    caller: Speaker,
    server: Speaker,
    peer: OwnedPeer,

    accepted: mpsc::Receiver<(Context, LinkStream)>,
}

/// A link's second request opens its lane.
async fn open_lane(peer: &OwnedPeer) {
    for _ in 0..3 {
        peer.request(ECHO, "x", TIMEOUT).await.unwrap();
    }
}

impl Pair {
    async fn new() -> Self {
        let (accept, accepted) = mpsc::channel(1);
        let router = echo_router();
        let hand_over = stream_fn(move |context: Context, stream| {
            accept.try_send((context, stream)).unwrap();
            async {}
        });
        router.on_stream(STREAMS, hand_over).unwrap();
        let (mut caller, server) = pair(router);
        let peer = caller.peer(&server);
        open_lane(&peer).await;
        Self { caller, server, peer, accepted }
    }

    fn begin(&self, channel: Channel) -> Box<dyn RecvHalf> {
        self.peer.stream_on_lane(channel, Headers::new(), None, || Some("input".into())).expect("the lane is open")
    }

    async fn stream(&mut self) -> (Box<dyn RecvHalf>, LinkStream) {
        let output = self.begin(STREAMS);
        (output, in_time("a stream", self.accepted.recv()).await.unwrap().1)
    }

    async fn until_idle(&self) {
        let ends = [(&self.caller, &self.server), (&self.server, &self.caller)];
        let links = ends.map(|(here, there)| here.node.pool.current(LinkClass::Data, &there.node.name).unwrap());
        until("both ends to be idle", || links.iter().all(|link| link.active_streams() == 0)).await;
    }
}

async fn read_all(half: &mut dyn RecvHalf) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    in_time("the end", half.read_to_end(&mut bytes)).await.map(|_| bytes)
}

async fn code_of(half: &mut dyn RecvHalf) -> Option<CloseCode> {
    stream_code(&read_all(half).await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_of_every_length_arrives_whole() {
    for len in [0, 1, 16 << 10, (16 << 10) + 1, 3 << 20] {
        let mut pair = Pair::new().await;
        let (mut output, mut stream) = pair.stream().await;
        assert_eq!(read_all(&mut *stream.recv).await.unwrap(), b"input");
        let sent: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let write = async {
            for part in sent.chunks(10_000) {
                stream.send.write_all(part).await.unwrap();
            }
            stream.send.finish();
        };
        let ((), read) = tokio::join!(write, read_all(&mut *output));
        assert!(read.unwrap() == sent, "{len} bytes");
        drop((output, stream));
        pair.until_idle().await;
    }
}

#[tokio::test]
async fn the_handler_gets_the_headers_and_a_deadline_only_if_there_is_one() {
    let mut pair = Pair::new().await;
    for ends in [None, Some(Instant::now() + TIMEOUT)] {
        let mut headers = Headers::new();
        headers.append("name", "value").unwrap();
        let _output = pair.peer.stream_on_lane(STREAMS, headers, ends, || Some(Bytes::new())).unwrap();
        let (context, _stream) = in_time("a stream", pair.accepted.recv()).await.unwrap();
        assert_eq!(context.headers().text("name"), Some("value"));
        assert_eq!(context.time_left().map(|left| left > TIMEOUT / 2), ends.map(|_| true));
    }
}

#[tokio::test]
async fn flushed_output_arrives_before_the_end_and_its_reader_can_stop_it() {
    let mut pair = Pair::new().await;
    let (mut output, mut stream) = pair.stream().await;
    stream.send.write_u8(7).await.unwrap();
    stream.send.flush().await.unwrap();
    assert_eq!(in_time("a byte", output.read_u8()).await.unwrap(), 7);
    drop(output);
    let stopped = in_time("the stop", std::future::poll_fn(|cx| stream.send.poll_stopped(cx))).await;
    assert_eq!(stopped, Some(CloseCode::CANCELLED));
    drop(stream);
    pair.until_idle().await;
}

/// A reset right after the flush discards the number by which the caller would know the one-way stream.
#[tokio::test]
async fn unfinished_output_fails_with_its_code() {
    for is_flushed in [false, true] {
        for code in [None, Some(CloseCode::FAILED)] {
            let mut pair = Pair::new().await;
            let (mut output, mut stream) = pair.stream().await;
            stream.send.write_all(b"a part").await.unwrap();
            if is_flushed {
                stream.send.flush().await.unwrap();
            }
            if let Some(code) = code {
                stream.send.reset(code);
            }
            drop(stream);
            for _read_again in 0..2 {
                assert_eq!(code_of(&mut *output).await, code.or(Some(CloseCode::CANCELLED)), "{is_flushed}");
            }
            drop(output);
            pair.until_idle().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_goes_cancels_the_handler() {
    let pair = Pair::new().await;
    let (begin, mut begun) = mpsc::channel(1);
    let endless = stream_fn(move |context: Context, stream| {
        begin.try_send(context.cancellation()).unwrap();
        async move {
            let _kept = stream;
            std::future::pending().await
        }
    });
    pair.server.router.on_stream(Channel(8), endless).unwrap();
    let output = pair.begin(Channel(8));
    let cancellation = in_time("the handler", begun.recv()).await.unwrap();
    assert!(!cancellation.is_cancelled());
    drop(output);
    in_time("its cancellation", cancellation.cancelled()).await;
    pair.until_idle().await;
}

#[tokio::test]
async fn a_missing_handler_and_a_lost_link_are_told_apart() {
    let mut pair = Pair::new().await;
    assert_eq!(code_of(&mut *pair.begin(Channel(9))).await, Some(CloseCode::UNSUPPORTED));
    let (mut output, _stream) = pair.stream().await;
    pair.server.node.pool.current(LinkClass::Data, &pair.caller.node.name).unwrap().close(CloseCode::FAILED);
    let error = read_all(&mut *output).await.unwrap_err();
    assert_eq!((error.kind(), stream_code(&error)), (io::ErrorKind::NotConnected, None), "{error}");
}

/// Each keeps a one-way stream, of which a quiet link permits only a few.
#[tokio::test]
async fn as_many_as_may_begin_on_the_lane_can_last_and_leave_room_for_long_replies() {
    let mut pair = Pair::new().await;
    let lasting = stream_fn(|_, mut stream: LinkStream| async move {
        stream.send.write_u8(7).await.unwrap();
        stream.send.flush().await.unwrap();
        std::future::pending::<()>().await;
    });
    pair.server.router.on_stream(Channel(8), lasting).unwrap();
    let long = request_fn(|_, _: Bytes| async { Ok(Bytes::from(vec![7; 100_000])) });
    pair.server.router.on_request(Channel(9), long).unwrap();
    let begin = || pair.peer.stream_on_lane(Channel(8), Headers::new(), None, || Some(Bytes::new()));
    let mut outputs: Vec<_> = std::iter::from_fn(begin).take(200).collect();
    assert_eq!(outputs.len(), 64);
    for output in &mut outputs {
        assert_eq!(in_time("a byte", output.read_u8()).await.unwrap(), 7);
    }
    let replies = join_all((0..100).map(|_| pair.peer.request(Channel(9), "x", TIMEOUT))).await;
    assert!(replies.into_iter().all(|reply| reply.unwrap().body.len() == 100_000));
    outputs.pop();
    pair.stream().await;
}

/// So many other streams have used up the head starts that this one's credit grows only as it is read.
#[tokio::test]
async fn long_output_arrives_beside_many_unread_streams() {
    let mut pair = Pair::new().await;
    let mut unread = Vec::new();
    for _ in 0..80 {
        let opened = pair.peer.open_stream(STREAMS, TIMEOUT).await.unwrap();
        let (_, mut accepted) = in_time("a stream", pair.accepted.recv()).await.unwrap();
        // This takes a head start while there is one, and otherwise waits.
        let _written = accepted.send.write_all(&vec![7; 40_000]).now_or_never();
        unread.push((opened, accepted));
    }
    let (mut output, mut stream) = pair.stream().await;
    let write = async {
        in_time("room", stream.send.write_all(&vec![7; 2 << 20])).await.unwrap();
        stream.send.finish();
    };
    assert_eq!(tokio::join!(write, read_all(&mut *output)).1.unwrap().len(), 2 << 20);
}

#[tokio::test]
async fn a_long_input_is_not_sent() {
    let pair = Pair::new().await;
    let begin = |len| pair.peer.stream_on_lane(Channel(9), Headers::new(), None, || Some(vec![7; len].into()));
    assert!(begin(4_096).is_some() && begin(4_097).is_none());
}

/// It would skip the frame, and never answer.
#[tokio::test]
async fn a_peer_of_0_9_0_is_sent_none() {
    let authority = authority("test");
    let old = credentials(&authority, "b");
    let transport = QuicTransport::bind("127.0.0.1:0".parse().unwrap(), QuicConfig::default(), &old).unwrap();
    let addr = transport.local_addr();
    let hello = Hello { protocol: 1, ..hello(&old, 1, addr) };
    let serving = Serving { streams: Arc::new(echo_router()), ..Serving::default() };
    let (_pool, _events) = ConnectionPool::start(Arc::new(transport), hello, PoolConfig::default(), serving);
    let mut caller = Speaker::new(&credentials(&authority, "a"), Router::new());
    let peer = caller.peer_at(old.name().clone(), addr, PeerConfig::default());
    open_lane(&peer).await;
    assert!(peer.stream_on_lane(STREAMS, Headers::new(), None, || Some(Bytes::new())).is_none());
}
