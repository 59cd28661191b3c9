//! Carriers over the system's TCP, on real threads. `cluster-manager` has the tests of whole nodes in simulation.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use cluster_identity::{Authority, Validity};
use cluster_transport::{
    BiStream, CloseCode, Connection, LinkClass, OverTcp, QuicConfig, QuicTransport, RecvHalf, SendHalf, Transport,
    stream_code,
};
use cluster_types::internal::sync::Mutex;
use outside_tools::wait::{bounded, ensure, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// What the acceptor's TCP port does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Open,
    /// Connections get no answer.
    Blocked,
    Proxied,
    /// The acceptor offers no carrier, as 0.9.0 does not.
    Unoffered,
}

struct Rig {
    dialler: Arc<dyn Connection>,
    acceptor: Arc<dyn Connection>,
    /// Each connection that has reached the port.
    accepted: Arc<Mutex<Vec<std::net::TcpStream>>>,
    _transports: [Arc<QuicTransport>; 2],
    _tasks: JoinSet<io::Result<()>>,
}

async fn serve(
    listener: TcpListener,
    port: Port,
    far: Arc<QuicTransport>,
    accepted: Arc<Mutex<Vec<std::net::TcpStream>>>,
) -> io::Result<()> {
    let behind = TcpListener::bind("127.0.0.1:0").await?;
    let mut relays = JoinSet::new();
    loop {
        let mut stream = listener.accept().await?.0;
        accepted.lock().push(socket2::SockRef::from(&stream).try_clone()?.into());
        match port {
            Port::Blocked => continue,
            Port::Proxied => {
                let mut onward = TcpStream::connect(behind.local_addr()?).await?;
                relays.spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut onward).await });
                stream = behind.accept().await?.0;
            }
            Port::Open | Port::Unoffered => {}
        }
        stream.peek(&mut [0]).await?;
        far.take_tcp(stream.into_std()?);
    }
}

async fn rig_with(port: Port, config: QuicConfig) -> Rig {
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let authority = Authority::generate("carriers".parse().unwrap(), now).unwrap();
    let bind = |name: &str, config| {
        let credentials = authority.issue(&name.parse().unwrap(), Validity::days(now, 1)).unwrap();
        Arc::new(QuicTransport::bind("127.0.0.1:0".parse().unwrap(), config, &credentials).unwrap())
    };
    let (far, listener) = until(TIMEOUT, Duration::ZERO, async || {
        let far = bind("far", QuicConfig::default());
        TcpListener::bind(far.local_addr()).await.map(|listener| (far, listener))
    })
    .await;
    if port != Port::Unoffered {
        far.expect_tcp();
    }
    let near = bind("near", config);
    let accepted = Arc::default();
    let mut tasks = JoinSet::new();
    tasks.spawn(serve(listener, port, Arc::clone(&far), Arc::clone(&accepted)));
    let accepting = async { far.accept().await.unwrap().handshake.await };
    let (dialler, acceptor) = tokio::join!(near.connect(far.local_addr(), LinkClass::Data), accepting);
    let acceptor = acceptor.unwrap();
    acceptor.set_class(LinkClass::Data);
    Rig { dialler: dialler.unwrap(), acceptor, accepted, _transports: [near, far], _tasks: tasks }
}

async fn rig(port: Port) -> Rig {
    rig_with(port, QuicConfig::default()).await
}

/// So many bytes of an endless text from this offset on. Its period is a prime, so a shift shows.
fn text(offset: usize, len: usize) -> Vec<u8> {
    const PERIOD: usize = 251;
    let period: Vec<u8> = (0..PERIOD as u8).collect();
    period.repeat(len / PERIOD + 2)[offset % PERIOD..][..len].to_vec()
}

/// Writes the text in parts of mixed sizes, until `is_enough` holds for its length. Returns that length.
async fn write_text(send: &mut dyn SendHalf, is_enough: impl Fn(usize) -> bool) -> usize {
    let mut written = 0;
    for len in [200_000, 1, 16_384, 700, 65_536, 65_537, 5_000].into_iter().cycle() {
        if is_enough(written) {
            break;
        }
        send.write_all(&text(written, len)).await.unwrap();
        written += len;
    }
    send.finish();
    written
}

/// Returns the length of the text, which must be whole.
async fn read_text(recv: &mut dyn RecvHalf) -> usize {
    let mut buffer = vec![0; 50_000];
    let mut read = 0;
    loop {
        let len = recv.read(&mut buffer).await.unwrap();
        assert!(buffer[..len] == text(read, len), "wrong bytes after {read}");
        if len == 0 {
            return read;
        }
        read += len;
    }
}

fn carried(connection: &dyn Connection) -> usize {
    connection.path().unwrap().carried as usize
}

/// The two ends of a new stream.
async fn stream(from: &dyn Connection, to: &dyn Connection) -> (BiStream, BiStream) {
    let mut near = from.open_bi().await.unwrap();
    near.0.write_u8(0).await.unwrap();
    let mut far = to.accept_bi().await.unwrap();
    far.1.read_u8().await.unwrap();
    (near, far)
}

async fn transfer(from: &dyn Connection, to: &dyn Connection, is_enough: impl Fn(usize) -> bool) {
    let ((mut send, _), (_, mut recv)) = stream(from, to).await;
    let both = async { tokio::join!(write_text(&mut *send, is_enough), read_text(&mut *recv)) };
    let (written, read) = bounded(TIMEOUT, "a transfer", both).await;
    assert_eq!(read, written);
    assert_eq!(bounded(TIMEOUT, "its end", std::future::poll_fn(|cx| send.poll_stopped(cx))).await, None);
}

impl Rig {
    async fn carrying() -> Self {
        let rig = rig(Port::Open).await;
        transfer(&*rig.dialler, &*rig.acceptor, |_| carried(&*rig.dialler) > 0).await;
        rig
    }

    /// Runs a transfer beside a watch, which has a small item now and then.
    async fn transfer_beside_a_watch(&self, is_enough: impl Fn(usize) -> bool) {
        let ((_, mut watch), (mut items, _)) = stream(&*self.dialler, &*self.acceptor).await;
        let mut pass_item = async |number: u64| {
            items.write_u64(number).await.unwrap();
            assert_eq!(bounded(TIMEOUT, "an item", watch.read_u64()).await.unwrap(), number);
        };
        let mut transferring = std::pin::pin!(transfer(&*self.dialler, &*self.acceptor, is_enough));
        for number in 0.. {
            if tokio::time::timeout(Duration::from_millis(5), &mut transferring).await.is_ok() {
                return pass_item(number).await;
            }
            pass_item(number).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_writes_of_either_side_move_to_one_carrier_and_arrive_whole() {
    for dialler_begins in [true, false] {
        let rig = rig(Port::Open).await;
        let (first, second) =
            if dialler_begins { (&rig.dialler, &rig.acceptor) } else { (&rig.acceptor, &rig.dialler) };
        transfer(&**first, &**second, |_| carried(&**first) > 4 * MIB).await;
        transfer(&**second, &**first, |_| carried(&**second) > 4 * MIB).await;
        assert!(first.bytes().1 as usize > 4 * MIB, "carried bytes count");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_and_a_watch_survive_resets_and_the_carrier_is_dialled_again() {
    let rig = rig(Port::Open).await;
    let resets = Mutex::new((0, 0));
    rig.transfer_beside_a_watch(|_| {
        let (count, carried_then) = &mut *resets.lock();
        if carried(&*rig.dialler) > *carried_then + MIB {
            // The carrier may have closed it first.
            let _ = rig.accepted.lock().last().unwrap().shutdown(Shutdown::Both);
            *count += 1;
            *carried_then = carried(&*rig.dialler) + 2 * MIB;
        }
        *count == 3
    })
    .await;
    assert!(rig.accepted.lock().len() >= 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_and_a_watch_stay_on_udp_where_tcp_is_blocked_or_passes_a_proxy() {
    for port in [Port::Blocked, Port::Proxied] {
        let rig = rig(port).await;
        // Behind a proxy, the second attempt shows that the first was refused.
        let attempts = if port == Port::Proxied { 2 } else { 1 };
        rig.transfer_beside_a_watch(|len| len > 4 * MIB && rig.accepted.lock().len() >= attempts).await;
        assert_eq!(carried(&*rig.dialler), 0, "{port:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_dialled_without_an_offer_or_with_tcp_turned_off() {
    let never = QuicConfig { tcp: OverTcp::Never, ..QuicConfig::default() };
    for rig in [rig(Port::Unoffered).await, rig_with(Port::Open, never).await] {
        rig.transfer_beside_a_watch(|len| len > 4 * MIB).await;
        transfer(&*rig.acceptor, &*rig.dialler, |len| len > 4 * MIB).await;
        assert_eq!(rig.accepted.lock().len(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_carried_stream_that_is_given_up_fails_at_its_other_end() {
    let rig = Rig::carrying().await;
    let ((mut send, _), (_, mut recv)) = stream(&*rig.dialler, &*rig.acceptor).await;
    send.write_all(&text(0, 300_000)).await.unwrap();
    drop(send);
    let error = bounded(TIMEOUT, "the reset", recv.read_to_end(&mut Vec::new())).await.unwrap_err();
    assert_eq!(stream_code(&error), Some(CloseCode::CANCELLED));

    let ((mut send, _), (_, mut recv)) = stream(&*rig.dialler, &*rig.acceptor).await;
    send.write_all(&text(0, 300_000)).await.unwrap();
    recv.stop(CloseCode::TOO_LARGE);
    let error = bounded(TIMEOUT, "the stop", send.write_all(&text(0, 4 * MIB))).await.unwrap_err();
    assert_eq!(stream_code(&error), Some(CloseCode::TOO_LARGE));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_hold_a_window_each_and_delay_no_other() {
    let rig = Rig::carrying().await;
    let ((mut send, _), (_, mut unread)) = stream(&*rig.dialler, &*rig.acceptor).await;
    send.write_all(&text(0, MIB - 1)).await.unwrap();
    transfer(&*rig.dialler, &*rig.acceptor, |len| len > 8 * MIB).await;
    assert!(futures_util::FutureExt::now_or_never(send.write(&[0; 20_000])).is_none(), "its window is full");
    send.finish();
    let acknowledgement = send.acknowledgement().unwrap();
    drop(send);
    assert!(bounded(TIMEOUT, "the acknowledgement", acknowledgement).await);
    assert_eq!(read_text(&mut *unread).await, MIB - 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_begins_with_a_large_write_is_accepted_before_it_ends() {
    let rig = Rig::carrying().await;
    let (mut send, _recv) = rig.dialler.open_bi().await.unwrap();
    send.write_all(&text(0, 65_536)).await.unwrap();
    let (_send, mut recv) = bounded(TIMEOUT, "the stream", rig.acceptor.accept_bi()).await.unwrap();
    let mut read = vec![0; 65_536];
    bounded(TIMEOUT, "its bytes", recv.read_exact(&mut read)).await.unwrap();
    assert!(read == text(0, 65_536));
}

/// Each end that the carrier brings must free its stream, or the limit on streams would be used up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_carried_streams_than_the_limit_follow_each_other() {
    let rig = Rig::carrying().await;
    let mut kept = Vec::new();
    for round in 0..50 {
        let mut send = bounded(TIMEOUT, "a free stream", rig.dialler.open_uni()).await.unwrap();
        send.write_u8(0).await.unwrap();
        send.write_all(&text(1, 40_000)).await.unwrap();
        send.finish();
        assert_eq!(send.write(&[0]).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        let mut recv = rig.acceptor.accept_uni().await.unwrap();
        if round % 2 == 0 {
            assert_eq!(read_text(&mut *recv).await, 40_001);
        } else {
            // This reader drops its half without looking for the end.
            recv.read_exact(&mut vec![0; 40_001]).await.unwrap();
        }
        kept.push(send);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_link_fails_its_carried_streams_and_closes_its_carrier() {
    let rig = Rig::carrying().await;
    let ((mut send, _), (_, mut recv)) = stream(&*rig.dialler, &*rig.acceptor).await;
    send.write_all(&text(0, 300_000)).await.unwrap();
    rig.acceptor.close(CloseCode::REVOKED);
    let read = bounded(TIMEOUT, "the reader", recv.read_to_end(&mut Vec::new())).await;
    let written = bounded(TIMEOUT, "the writer", send.write_all(&text(0, 4 * MIB))).await;
    assert_eq!([read.unwrap_err().kind(), written.unwrap_err().kind()], [io::ErrorKind::NotConnected; 2]);
    let mut tcp = TcpStream::from_std(rig.accepted.lock().pop().unwrap()).unwrap();
    let _ended_or_reset = bounded(TIMEOUT, "the dialler's close", tcp.read_to_end(&mut Vec::new())).await;
    let is_closed = async || ensure(!rig.acceptor.path().unwrap().has_carrier, "the carrier is open");
    until(TIMEOUT, Duration::from_millis(5), is_closed).await;
}
