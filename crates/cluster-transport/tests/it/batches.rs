//! A path that drops batches of packets (GSO) without an error, and carries single packets.
//!
//! Linux's loopback hands a batch whole to a socket that asks for it (GRO), so a relay can tell the two apart.

use std::cell::Cell;
use std::future::poll_fn;
use std::io::IoSliceMut;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use cluster_identity::{Authority, Validity};
use cluster_transport::{Congestion, Connection, LinkClass, OverTcp, QuicConfig, QuicTransport, Transport};
use quinn::udp::RecvMeta;
use quinn::{Runtime, TokioRuntime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

type Ends = [Arc<dyn Connection>; 2];

#[derive(Default)]
struct Relay {
    drops_batches: Cell<bool>,
    batches: Cell<usize>,
}

impl Relay {
    async fn run(&self, socket: UdpSocket, [a, b]: [SocketAddr; 2]) {
        let incoming = TokioRuntime.wrap_udp_socket(socket.try_clone().unwrap()).unwrap();
        let (mut bytes, mut meta) = (vec![0; 65_536], [RecvMeta::default()]);
        loop {
            poll_fn(|cx| incoming.poll_recv(cx, &mut [IoSliceMut::new(&mut bytes)], &mut meta)).await.unwrap();
            let [RecvMeta { addr, len, stride, .. }] = meta;
            let is_batch = len > stride;
            self.batches.set(self.batches.get() + usize::from(is_batch));
            if ![a, b].contains(&addr) || (is_batch && self.drops_batches.get()) {
                continue;
            }
            for packet in bytes[..len].chunks(stride) {
                let _lost_if_full = socket.send_to(packet, if addr == a { b } else { a });
            }
        }
    }

    /// Runs a test on a link that leads through the relay.
    async fn with_link(&self, config: QuicConfig, class: LinkClass, test: impl AsyncFnOnce(&Ends)) {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let authority = Authority::generate("prod".parse().unwrap(), now).unwrap();
        let (any, config) = (SocketAddr::from(([127, 0, 0, 1], 0)), QuicConfig { tcp: OverTcp::Never, ..config });
        let [a, b] = ["a", "b"].map(|name| {
            let credentials = authority.issue(&name.parse().unwrap(), Validity::days(now, 1)).unwrap();
            QuicTransport::bind(any, config.clone(), &credentials).unwrap()
        });
        let socket = UdpSocket::bind(any).unwrap();
        let addr = socket.local_addr().unwrap();
        let linked = async {
            let accept = async { b.accept().await.unwrap().handshake.await };
            let (dialled, accepted) = tokio::try_join!(a.connect(addr, class), accept).unwrap();
            accepted.set_class(class);
            test(&[dialled, accepted]).await;
        };
        tokio::select! {
            () = self.run(socket, [a.local_addr(), b.local_addr()]) => unreachable!("the relay never ends"),
            ended = tokio::time::timeout(Duration::from_secs(20), linked) => ended.expect("the link is stuck"),
        }
    }
}

/// Sends so many bytes there, and then back.
async fn echo([a, b]: &Ends, len: usize) {
    for (from, to) in [(a, b), (b, a)] {
        let write = async {
            let mut send = from.open_uni().await.unwrap();
            send.write_all(&vec![7; len]).await.unwrap();
            send.shutdown().await.unwrap();
        };
        let read = async { to.accept_uni().await.unwrap().read_to_end(&mut Vec::new()).await.unwrap() };
        assert_eq!(tokio::join!(write, read).1, len);
    }
}

fn ethernet() -> QuicConfig {
    QuicConfig { mtu_max: 1_452, ..QuicConfig::default() }
}

#[tokio::test]
async fn long_messages_cross_a_path_that_drops_batches() {
    let check = async |(config, class)| {
        let relay = Relay { drops_batches: true.into(), ..Relay::default() };
        let test = async |ends: &Ends| {
            for len in [100, 1_300, 3_000, 200_000] {
                echo(ends, len).await;
            }
        };
        relay.with_link(config, class, test).await;
        assert!(relay.batches.get() > 0, "the relay has dropped nothing");
    };
    let links = [
        (ethernet(), LinkClass::Data),
        (ethernet(), LinkClass::Control),
        (QuicConfig { congestion: Congestion::Bbr, ..ethernet() }, LinkClass::Bulk),
        (QuicConfig::default(), LinkClass::Data),
    ];
    futures_util::future::join_all(links.map(check)).await;
}

#[tokio::test]
async fn a_link_outlasts_the_loss_of_batches_and_then_uses_them_again() {
    let relay = Relay::default();
    let test = async |ends: &Ends| {
        echo(ends, 200_000).await;
        relay.drops_batches.set(true);
        echo(ends, 200_000).await;
        relay.drops_batches.set(false);
        relay.batches.set(0);
        // Far more than the samples that a link tries while it splits its batches.
        while relay.batches.get() < 100 {
            echo(ends, 200_000).await;
        }
    };
    relay.with_link(ethernet(), LinkClass::Data, test).await;
}
