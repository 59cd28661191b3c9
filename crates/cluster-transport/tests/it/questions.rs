//! Path questions over a socket that was passed in.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_identity::{Authority, Validity};
use cluster_testkit::net::{LinkModel, SimNet};
use cluster_testkit::play::Trace;
use cluster_transport::{QuicConfig, QuicTransport, Transport};
use cluster_types::Seed;
use tokio::task::JoinSet;
use tokio::time::Instant;

const UNIX_S: u64 = 1_795_000_000;

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 7_000))
}

fn network() -> (SimNet, JoinSet<()>) {
    let net = SimNet::new(Seed::new(1), LinkModel::lan(), Trace::default());
    let mut carrier = JoinSet::new();
    carrier.spawn(net.clone().carry());
    (net, carrier)
}

fn over(net: &SimNet, host: u8) -> QuicTransport {
    let authority = Authority::generate("questions".parse().unwrap(), UNIX_S).unwrap();
    let credentials = authority.issue(&"node".parse().unwrap(), Validity::days(UNIX_S, 1)).unwrap();
    let config = QuicConfig { unix_time: Some(Arc::new(|| Duration::from_secs(UNIX_S))), ..QuicConfig::default() };
    let socket = Arc::new(net.bind(host.into(), addr(host)));
    QuicTransport::over(socket, Arc::new(quinn::TokioRuntime), config, &credentials).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_question_is_answered_in_a_round_trip_and_given_up_after_two_seconds() {
    let (net, _carrier) = network();
    let (asker, _other) = (over(&net, 1), over(&net, 2));
    let began = Instant::now();
    assert!(!asker.is_anybody_at(addr(3)).await);
    assert_eq!(began.elapsed(), Duration::from_secs(2));
    assert_eq!((net.stats().sent, net.stats().sent_bytes), (2, 2 * (16 + 28)));

    let began = Instant::now();
    assert!(asker.is_anybody_at(addr(2)).await);
    assert!(began.elapsed() <= 2 * LinkModel::lan().latency.highest(), "{:?}", began.elapsed());
}
