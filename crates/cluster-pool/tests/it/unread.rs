//! The streams of a link that nobody reads hold bounded memory, and hold up nothing else. Their writers wait. If the
//! peer does not keep to that, as 0.9.0 does not, the oldest are stopped beyond 256 MiB.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::OwnedPeer;
use cluster_pool::transport::stream_code;
use cluster_pool::{
    Channel, ConnectionPool, Message, Outcome, Peer, PeerConfig, PoolConfig, Router, Serving, message_fn, request_fn,
    stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::{Bandwidth, Latency, LinkModel};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::isolation::world::WithoutCredit;

const CHANNEL: Channel = Channel(1);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Of this length, 268 fit into 256 MiB.
const LEN: usize = 1_000_000;
const FITTING: usize = (256 << 20) / LEN;

/// The end of the streams that does not read.
#[derive(Clone, Copy)]
enum Reader {
    Caller,
    Handler,
}

/// Whether the two nodes share their link's credit among its streams.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Credit {
    Shared,
    WindowForEach,
}

struct Pair {
    _cluster: TestCluster,
    caller: ConnectionPool,
    server: TestNode,
    peer: OwnedPeer,
    accepted: mpsc::Receiver<LinkStream>,
    reader: Reader,
}

struct Ends {
    reader: LinkStream,
    writer: LinkStream,
}

impl Pair {
    fn new(reader: Reader, credit: Credit) -> Self {
        let (accept, accepted) = mpsc::channel(1);
        let hand_over = stream_fn(move |_, stream| {
            accept.try_send(stream).unwrap();
            async {}
        });
        let router = Router::builder()
            .on_stream(CHANNEL, hand_over)
            .on_request(CHANNEL, request_fn(|_, body: Bytes| async move { Ok(body) }))
            .on_message(CHANNEL, message_fn(|_, _| async { Ok(()) }));
        let bandwidth = Some(Bandwidth { bytes_per_s: 125_000_000, queue_bytes: 625_000 });
        let latency = Latency::Constant(Duration::from_millis(1));
        let path = LinkModel { bandwidth, ..LinkModel::lan().with_latency(latency) };
        let mut cluster = TestCluster::new(Wire::simulated(1, path));
        let server = cluster.node("b", router.build().unwrap(), PoolConfig::default());
        let credentials = cluster.credentials("a");
        let (mut transport, spawner) = cluster.transport(&credentials);
        if credit == Credit::WindowForEach {
            transport = Arc::new(WithoutCredit(transport));
        }
        let hello = crate::node::hello(&credentials, 1, transport.local_addr());
        let (caller, _events) =
            ConnectionPool::start_on(spawner, transport, hello, PoolConfig::default(), Serving::default());
        let (peer, driver) =
            Peer::new(&caller, &Router::new(), server.name().clone(), server.addr, PeerConfig::default()).unwrap();
        server.spawn(driver.drive());
        Self { _cluster: cluster, caller, server, peer, accepted, reader }
    }

    /// Opens streams, and writes `data` to each.
    async fn open(&mut self, count: usize, data: &Bytes) -> Vec<Ends> {
        let mut all = Vec::new();
        for _ in 0..count {
            let opened = self.peer.open_stream(CHANNEL, TIMEOUT).await.unwrap();
            let accepted = timeout(TIMEOUT, self.accepted.recv()).await.unwrap().unwrap();
            let mut ends = match self.reader {
                Reader::Caller => Ends { reader: opened, writer: accepted },
                Reader::Handler => Ends { reader: accepted, writer: opened },
            };
            timeout(TIMEOUT, ends.writer.send.write_shared(data.clone())).await.unwrap().unwrap();
            all.push(ends);
        }
        all
    }

    /// For six seconds, each request and message must get through at once.
    async fn check_that_calls_go_on(&self) {
        let prompt = Duration::from_millis(100);
        let mut pace = interval(prompt);
        for _ in 0..60 {
            pace.tick().await;
            self.peer.request(CHANNEL, "x", prompt).await.unwrap();
            let sent = timeout(prompt, async { self.peer.send(Message::new(CHANNEL, "x")).await.unwrap().await }).await;
            assert!(matches!(sent, Ok(Outcome::Delivered { .. })), "{sent:?}");
        }
    }

    fn stopped(&self) -> u64 {
        [&self.caller, &self.server.pool][self.reader as usize].stats().limits.unread_streams
    }
}

async fn read_all(stream: &mut LinkStream) -> io::Result<Vec<u8>> {
    let mut read = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut read)).await.expect("the stream ends").map(|_| read)
}

async fn check_bound(reader: Reader) {
    let mut pair = Pair::new(reader, Credit::WindowForEach);
    let long: Bytes = (0..LEN).map(|at| (at % 251) as u8).collect();
    let Ends { reader: mut waiting, writer: mut silent } = pair.open(1, &Bytes::new()).await.remove(0);
    let waiting = JoinSet::from_iter([async move { waiting.read_u8().await.unwrap() }]);
    let mut short = pair.open(20, &"short".into()).await;
    short.iter_mut().for_each(|ends| ends.writer.send.finish());
    let mut oldest = pair.open(6, &long).await;
    let mut kept = pair.open(FITTING - 6, &long).await;
    pair.check_that_calls_go_on().await;
    assert_eq!(pair.stopped(), 0);

    // A read makes the very oldest one of the newest.
    let mut resumed = oldest.remove(0);
    resumed.reader.read_u8().await.unwrap();
    kept.extend(pair.open(5, &long).await);
    pair.check_that_calls_go_on().await;
    for Ends { reader, writer } in &mut oldest {
        let error = writer.write_u8(0).await.expect_err("the stream was stopped");
        assert_eq!(stream_code(&error), Some(CloseCode::OVERLOADED));
        // A second read must not look like the end of complete data.
        for _ in 0..2 {
            let error = read_all(reader).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::QuotaExceeded);
            assert!(error.to_string().contains("not read"), "{error}");
        }
    }
    assert_eq!(pair.stopped(), 5);

    resumed.writer.write_all(b"more").await.unwrap();
    resumed.writer.send.finish();
    assert!(read_all(&mut resumed.reader).await.unwrap() == [&long[1..], b"more"].concat());
    kept.iter_mut().for_each(|ends| ends.writer.send.finish());
    for ends in &mut kept {
        assert!(read_all(&mut ends.reader).await.unwrap() == long);
    }
    for ends in &mut short {
        assert_eq!(read_all(&mut ends.reader).await.unwrap(), b"short");
    }
    silent.write_u8(9).await.unwrap();
    assert_eq!(timeout(TIMEOUT, waiting.join_all()).await.expect("its reader is woken"), [9]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn past_the_bound_the_streams_that_a_caller_left_unread_longest_are_stopped() {
    check_bound(Reader::Caller).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn past_the_bound_the_streams_that_a_handler_left_unread_longest_are_stopped() {
    check_bound(Reader::Handler).await;
}

/// 300 streams are each written with `len` bytes, and their readers stop after `read_first`.
async fn check_that_writers_wait(reader: Reader, len: usize, read_first: usize) {
    let mut pair = Pair::new(reader, Credit::Shared);
    let data: Bytes = (0..len).map(|at| (at % 251) as u8).collect();
    let (written, mut writers, mut readers) = (Arc::new(AtomicUsize::new(0)), JoinSet::new(), Vec::new());
    for _ in 0..300 {
        let Ends { mut reader, mut writer } = pair.open(1, &Bytes::new()).await.remove(0);
        let (data, written) = (data.clone(), Arc::clone(&written));
        writers.spawn(async move {
            for part in data.chunks(8 << 10) {
                writer.send.write_shared(data.slice_ref(part)).await?;
                written.fetch_add(part.len(), Ordering::Relaxed);
            }
            writer.shutdown().await
        });
        timeout(TIMEOUT, reader.read_exact(&mut vec![0; read_first])).await.unwrap().unwrap();
        readers.push(reader);
        sleep(Duration::from_millis(10)).await;
    }
    pair.check_that_calls_go_on().await;
    assert_eq!(pair.stopped(), 0);
    let unread = written.load(Ordering::Relaxed) - 300 * read_first;
    assert!(unread <= (192 << 20) + 300 * (32 << 10), "{unread} bytes are unread");
    // The newest has the least credit.
    for reader in readers.iter_mut().rev() {
        assert!(read_all(reader).await.unwrap() == data[read_first..]);
    }
    assert!(writers.join_all().await.iter().all(Result::is_ok));

    // The credit is free again, so a stream takes a whole window before it is read.
    drop(readers);
    sleep(Duration::from_secs(1)).await;
    pair.open(1, &data.slice(..LEN)).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn three_hundred_writers_wait_for_a_caller_that_reads_nothing() {
    check_that_writers_wait(Reader::Caller, LEN, 0).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn three_hundred_writers_wait_for_handlers_that_pause_after_their_credit_has_grown() {
    check_that_writers_wait(Reader::Handler, 1_400_000, 300_000).await;
}

/// To measure a stream, the link reads it, and so sees its end before the application does.
#[tokio::test(start_paused = true)]
async fn a_stream_that_was_cancelled_while_unread_does_not_look_complete() {
    let mut pair = Pair::new(Reader::Caller, Credit::WindowForEach);
    let mut all = pair.open(300, &"half".into()).await;
    pair.check_that_calls_go_on().await;
    all.iter_mut().for_each(|ends| ends.writer.send.reset(CloseCode::CANCELLED));
    pair.check_that_calls_go_on().await;
    for ends in &mut all {
        assert_eq!(stream_code(&read_all(&mut ends.reader).await.unwrap_err()), Some(CloseCode::CANCELLED));
    }
}
