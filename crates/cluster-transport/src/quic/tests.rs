//! Two transports on loopback, without a pool.

mod paths;

use std::future::poll_fn;

use cluster_identity::{Authority, Fingerprint, Validity};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::transport::{ConnectionError, StreamPriority, Way, stream_code};

type Connections = (Arc<dyn Connection>, Arc<dyn Connection>);

fn transports(config: &QuicConfig) -> [QuicTransport; 2] {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let authority = Authority::generate("prod".parse().unwrap(), now).unwrap();
    ["a", "b"].map(|name| {
        let credentials = authority.issue(&name.parse().unwrap(), Validity::days(now, 1)).unwrap();
        QuicTransport::bind(([127, 0, 0, 1], 0).into(), config.clone(), &credentials).unwrap()
    })
}

async fn accept(at: &QuicTransport) -> Arc<dyn Connection> {
    tokio::time::timeout(Duration::from_secs(10), at.accept()).await.expect("a dial").unwrap().handshake.await.unwrap()
}

/// Connects by the usual way only, however long that takes.
async fn connect([a, b]: &[QuicTransport; 2]) -> Connections {
    let (dialled, accepted) = tokio::join!(a.dial(&a.endpoint, None, (b.local_addr, LinkClass::Data)), accept(b));
    (dialled.unwrap(), accepted)
}

/// Another test starts a child process, which has a copy of every socket until it executes its program. The wait for
/// that blocks the runtime, so a socket that only a task would close stays open.
#[track_caller]
pub(super) fn assert_is_released(addr: SocketAddr) {
    let bind = || std::net::UdpSocket::bind(addr);
    outside_tools::wait::until_blocking(Duration::from_secs(10), Duration::from_millis(1), bind);
}

#[tokio::test]
async fn both_ends_share_secrets_that_no_other_connection_has() {
    let both = transports(&QuicConfig::default());
    let ((here, there), (other, _open)) = (connect(&both).await, connect(&both).await);
    assert_eq!(here.secret("x"), there.secret("x"));
    assert_ne!(here.secret("x"), here.secret("y"));
    assert_ne!(here.secret("x"), other.secret("x"));
    assert!(here.way() == Way::Usual && here.rtt() > Duration::ZERO);
    let chain = here.remote_certificate();
    assert!((0..chain.len()).any(|at| Fingerprint::of(&chain[at..].into()) == here.remote_fingerprint()));
    drop(there);
    assert!(matches!(here.closed().await, ConnectionError::ClosedByPeer { .. }), "a dropped connection ends");
}

#[tokio::test]
async fn dropping_half_of_an_unfinished_stream_cancels_it() {
    let both = transports(&QuicConfig::default());
    let (here, there) = connect(&both).await;
    let (mut send, mut recv) = here.open_bi().await.unwrap();
    send.write_all(b"x").await.unwrap();
    let (unused, mut reading) = there.accept_bi().await.unwrap();
    // Neither a short read nor one without room is the end of the stream.
    assert_eq!(reading.read(&mut [0; 8]).await.unwrap(), 1);
    assert_eq!(reading.read(&mut []).await.unwrap(), 0);
    drop((unused, reading));
    assert_eq!(poll_fn(|cx| send.poll_stopped(cx)).await, Some(CloseCode::CANCELLED));
    assert_eq!(stream_code(&recv.read_u8().await.unwrap_err()), Some(CloseCode::CANCELLED));
}

#[tokio::test]
async fn a_stream_without_a_priority_goes_before_normal_messages() {
    const LEN: usize = 200_000;
    let both = transports(&QuicConfig::default());
    let (here, there) = connect(&both).await;
    let (mut normal, mut request) = (here.open_uni().await.unwrap(), here.open_uni().await.unwrap());
    normal.set_priority(StreamPriority::Normal);
    normal.write_all(b"x").await.unwrap();
    request.write_all(&vec![0; LEN]).await.unwrap();
    there.accept_uni().await.unwrap().read_u8().await.unwrap();
    assert!(here.bytes().0 > LEN as u64, "the byte left after {} others", here.bytes().0);
}

#[tokio::test]
async fn a_dialler_grants_eight_one_way_streams_and_an_acceptor_four_until_the_hello() {
    let both = transports(&QuicConfig::default());
    let (here, there) = connect(&both).await;
    let granted = |to: &dyn Connection| std::iter::from_fn(|| to.open_uni().now_or_never()?.ok()).count();
    assert_eq!((granted(&*there), granted(&*here)), (8, 4));
}

#[tokio::test]
async fn full_streams_take_no_credit_from_others_but_a_stranger_has_only_one_window() {
    const WINDOW: usize = 65_536;
    let both = transports(&QuicConfig { stream_window: WINDOW as u32, ..QuicConfig::default() });
    let (here, there) = connect(&both).await;
    // The reports of the head starts and of the window, and the offer of a carrier, have taken 16 bytes each.
    for (from, expected) in [(there, 3 * WINDOW), (here, WINDOW - 48)].each_ref() {
        let (mut streams, mut taken) = (Vec::new(), 0);
        for _ in 0..3 {
            let mut stream = from.open_uni().await.unwrap();
            taken += stream.write(&vec![0; 2 * WINDOW]).now_or_never().map_or(0, Result::unwrap);
            streams.push(stream);
        }
        assert_eq!(taken, *expected);
    }
}

#[tokio::test]
async fn only_control_links_keep_the_floor_of_their_congestion_window() {
    let both = transports(&QuicConfig::default());
    let (_here, there) = connect(&both).await;
    let has_floor = |class| {
        there.set_class(class);
        there.path().unwrap().window >= window::DATAGRAMS_WAITING as u64
    };
    assert_eq!([LinkClass::Control, LinkClass::Data].map(has_floor), [true, false]);
}

#[tokio::test]
async fn a_dialler_is_asked_to_prove_its_address_once() {
    let [a, b] = transports(&QuicConfig::default());
    let accepting = async {
        let mut asked = 0;
        loop {
            let incoming = b.accept().await.unwrap();
            let Some(ask) = incoming.ask_for_proof else { return (asked, incoming.handshake.await.unwrap()) };
            ask();
            asked += 1;
        }
    };
    let (dialled, (asked, _there)) =
        tokio::join!(a.dial(&a.endpoint, None, (b.local_addr, LinkClass::Data)), accepting);
    assert!(dialled.is_ok() && asked > 0, "{dialled:?} after {asked} questions");
}

#[tokio::test]
async fn closing_a_transport_closes_and_frees_its_other_ports() {
    let [a, b] = transports(&QuicConfig::default());
    let unanswered = a.receiver.as_ref().unwrap().socket.expect(b.local_addr);
    let mut links = Vec::new();
    for _ in 0..2 {
        links.push(tokio::join!(a.dial_elsewhere(&unanswered, (b.local_addr, LinkClass::Data)), accept(&b)));
    }
    assert!(a.detours.is_known(b.local_addr));
    a.close(CloseCode::SHUTDOWN);
    assert_eq!(a.wait_idle().now_or_never(), None, "the peer has not been told yet");
    for (here, there) in &links {
        assert_eq!(here.as_ref().unwrap().way(), Way::OtherPort);
        assert_eq!(there.closed().await, ConnectionError::ClosedByPeer { code: CloseCode::SHUTDOWN });
    }
    a.release();
    assert_is_released(links[0].1.remote_addr());
}

#[tokio::test]
async fn another_port_is_dialled_from_only_once_a_question_is_answered() {
    let [a, _] = transports(&QuicConfig { tcp: OverTcp::Never, ..QuicConfig::default() });
    let peer = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let from_another_port = async || loop {
        let mut packet = [0; 1_500];
        let (len, from) = peer.recv_from(&mut packet).await.unwrap();
        if from != a.local_addr {
            break (question::answer(&packet[..len]), from);
        }
    };
    let script = async {
        let (lost, _) = from_another_port().await;
        assert!(lost.is_some(), "a silent address costs no endpoint");
        let (answer, asker) = from_another_port().await;
        peer.send_to(&answer.expect("the question is repeated"), asker).await.unwrap();
        while from_another_port().await.0.is_some() {}
    };
    tokio::select! {
        dialled = a.connect(peer.local_addr().unwrap(), LinkClass::Control) => panic!("no second dial: {dialled:?}"),
        () = script => {}
    }
}

#[tokio::test]
async fn connections_over_tcp_share_a_tunnel_and_outlive_its_socket() {
    let [a, b] = transports(&QuicConfig { tcp: OverTcp::Always, ..QuicConfig::default() });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let take = async || {
        let stream = listener.accept().await.unwrap().0.into_std().unwrap();
        b.take_tcp(stream.try_clone().unwrap());
        stream
    };
    let dial = async || a.connect(listener.local_addr().unwrap(), LinkClass::Data).await.unwrap();
    let (_first, _accepted, socket) = tokio::join!(dial(), accept(&b), take());
    let (here, there) = tokio::join!(dial(), accept(&b));
    assert_eq!((here.way(), there.way(), there.remote_addr()), (Way::Tcp, Way::Tcp, socket.peer_addr().unwrap()));

    socket.shutdown(std::net::Shutdown::Both).unwrap();
    let _next = take().await;
    let mut stream = here.open_uni().await.unwrap();
    stream.write_u8(7).await.unwrap();
    assert_eq!(there.accept_uni().await.unwrap().read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn only_an_address_with_a_connection_is_of_use() {
    let both = transports(&QuicConfig::default());
    let (_open, [a, b]) = (connect(&both).await, &both);
    tokio::time::pause();
    let ends = async |addr| tokio::time::timeout(Duration::from_secs(11), b.common.wait_unused(addr)).await.is_ok();
    assert_eq!((ends(a.local_addr).await, ends(b.local_addr).await), (false, true));
}

#[tokio::test]
async fn a_transport_answers_questions_until_it_is_released() {
    let [a, b] = transports(&QuicConfig::default());
    assert!(inquiry::gets_through(a.local_addr.ip(), b.local_addr).await);
    assert_eq!(b.socket_stats().map(SocketStats::recv_errors), Some(0));
    b.release();
    assert!(!inquiry::gets_through(a.local_addr.ip(), b.local_addr).await);
    assert_eq!(a.why_silent(b.local_addr).await, Some(Silence::NobodyListens));
}

#[tokio::test]
async fn a_stand_in_receives_for_a_runtime_that_is_blocked() {
    let both = transports(&QuicConfig { threads: 1, ..QuicConfig::default() });
    let (here, there) = connect(&both).await;
    let thread = both[1].links().expect("it has a thread");
    both[1].receive_on(Arc::clone(&thread));
    let ((blocks, blocked), (_release, released)) =
        (tokio::sync::oneshot::channel(), std::sync::mpsc::sync_channel::<()>(0));
    thread.spawn(Box::pin(async move {
        blocks.send(()).unwrap();
        released.recv().unwrap_err();
    }));
    blocked.await.unwrap();
    here.send_datagram("x".into()).unwrap();
    tokio::time::timeout(Duration::from_millis(50), there.read_datagram()).await.expect_err("no one receives");
    tokio::select! {
        () = both[1].stand_in() => panic!("it stands in for ever"),
        datagram = there.read_datagram() => assert_eq!(datagram.unwrap(), "x"),
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn packets_that_overflow_the_socket_are_counted() {
    let [a, _b] = transports(&QuicConfig::default());
    assert_eq!(a.drops().received, 0);
    let flood = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    // 12 MB, for a buffer of at most 4 MiB.
    (0..200).for_each(|_| drop(flood.send_to(&vec![0; 60_000], a.local_addr)));
    // The kernel's table may skip a row while other sockets close.
    assert!((0..3).any(|_| a.drops().received >= 100), "{:?}", a.drops());
}

#[test]
fn a_failed_bind_says_what_is_wrong() {
    assert!(bind_hint(io::ErrorKind::AddrNotAvailable).contains("no interface"));
    assert!(bind_hint(io::ErrorKind::PermissionDenied).contains("below 1024"));
}
