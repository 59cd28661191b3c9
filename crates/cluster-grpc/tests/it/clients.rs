//! Generated clients over a `ConnectionManager`: the choice of hosts, their health, and what is sent again.

mod callers_mistakes;
mod handles;
mod late_failures;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_grpc::{ClientChannel, Services, client_channel, serve};
use cluster_manager::pool::client::{AvoidReason, Policy};
use cluster_manager::{Cluster, ConnectionConfig, ConnectionManager};
use cluster_testkit::TestNet;
use futures_util::{StreamExt, stream};
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::interop_server::{InteropServer, SERVICE_NAME};
use services::proto::interop::{Nothing, Order, Then};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Status};

use crate::conformance::service::Obedient;

const S: Duration = Duration::from_secs(1);
const NAMES: [&str; 3] = ["a", "b", "c"];

struct Rig {
    net: TestNet,
    nodes: Vec<Cluster>,
    calls: Arc<[AtomicUsize; 3]>,
    manager: ConnectionManager,
    client: InteropClient<ClientChannel>,
}

impl Rig {
    /// Three nodes that do not serve gRPC yet.
    async fn new(configure: impl FnOnce(&mut ConnectionConfig)) -> Self {
        let net = TestNet::new();
        let nodes = NAMES.map(|name| net.start(name, |node| node).unwrap()).into();
        let mut config = ConnectionConfig::new(NAMES.map(|name| format!("{name}:7946")));
        configure(&mut config);
        let manager = net.client("app", config).await.unwrap();
        Self { net, nodes, calls: Arc::default(), client: InteropClient::new(client_channel(&manager)), manager }
    }

    async fn serving(configure: impl FnOnce(&mut ConnectionConfig)) -> Self {
        let rig = Self::new(configure).await;
        (0..3).for_each(|index| rig.serve(index, Code::Ok));
        rig
    }

    fn serve(&self, index: usize, code: Code) {
        let calls = Arc::clone(&self.calls);
        let service = InteropServer::with_interceptor(Obedient::new(mpsc::channel(1).0), move |request| {
            calls[index].fetch_add(1, Ordering::Relaxed);
            if code == Code::Ok { Ok(request) } else { Err(Status::new(code, "as it was told")) }
        });
        serve(&self.nodes[index], Services::new().with(service).open_to_clients(SERVICE_NAME)).unwrap();
    }

    fn take_calls(&self) -> [usize; 3] {
        self.calls.each_ref().map(|calls| calls.swap(0, Ordering::Relaxed))
    }

    fn avoided(&self) -> Vec<AvoidReason> {
        self.manager.hosts().iter().filter_map(|host| host.avoided_because).collect()
    }

    /// Sends an order alone, or twice as a stream.
    async fn send(&self, then: Then, is_stream: bool, timeout: Duration) -> Code {
        fn request<T>(message: T, timeout: Duration) -> Request<T> {
            let mut request = Request::new(message);
            request.set_timeout(timeout);
            request
        }
        let (mut client, order) = (self.client.clone(), Order { then: then.into(), ..Order::default() });
        let failure = match is_stream {
            true => client.upload(request(stream::iter([order.clone(), order]), timeout)).await.err(),
            false => client.unary(request(order, timeout)).await.err(),
        };
        failure.map_or(Code::Ok, |status| status.code())
    }
}

fn in_turns(config: &mut ConnectionConfig) {
    config.policy = Policy::RoundRobin;
}

#[tokio::test(start_paused = true)]
async fn a_servers_fault_counts_against_it_and_an_applications_answer_does_not() {
    for (code, share) in [(Code::NotFound, 8), (Code::InvalidArgument, 8), (Code::Internal, 5), (Code::Unavailable, 5)]
    {
        for is_stream in [false, true] {
            let rig = Rig::new(in_turns).await;
            [code, Code::Ok, Code::Ok].into_iter().enumerate().for_each(|(index, code)| rig.serve(index, code));
            let mut failed = 0;
            for _ in 0..24 {
                failed += usize::from(rig.send(Then::GoOn, is_stream, S).await == code);
            }
            let calls = rig.take_calls();
            assert_eq!((failed, calls[0], calls.iter().sum()), (share, share, 24usize), "{code:?} {is_stream}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_call_is_load_and_its_timeout_or_lost_link_avoids_the_host() {
    for is_stream in [false, true] {
        for (timeout, code, reason) in
            [(S, Code::DeadlineExceeded, AvoidReason::NoAnswer), (60 * S, Code::Unavailable, AvoidReason::LinkLost)]
        {
            let rig = Rig::serving(in_turns).await;
            let (ended, ()) = tokio::join!(rig.send(Then::Hang, is_stream, timeout), async {
                sleep(S / 2).await;
                let busy = rig.manager.hosts().into_iter().find(|host| host.in_use == 1).expect("it is load");
                if reason == AvoidReason::LinkLost {
                    rig.net.kill(busy.node.unwrap().as_str());
                }
            });
            assert_eq!((ended, rig.avoided()), (code, vec![reason]), "{is_stream}");
            assert_eq!(rig.take_calls().iter().sum::<usize>(), 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_streams_outlast_the_clients_deadline_and_their_hosts_keep_their_share() {
    for kind in ["download", "upload", "conversation"] {
        let mut rig = Rig::serving(|config| config.deadline = Some(S)).await;
        let (mut client, mut streams) = (rig.client.clone(), JoinSet::new());
        streams.spawn(async move {
            let orders = stream::iter([Order::default()]).chain(stream::pending());
            let replies = match kind {
                "upload" => return client.upload(orders).await.map(drop),
                "download" => client.download(Order { then: Then::Hang.into(), ..Order::default() }).await,
                _ => client.converse(orders).await,
            };
            replies?.into_inner().message().await.map(drop)
        });
        sleep(5 * S).await;
        for _ in 0..60 {
            rig.client.empty(Nothing {}).await.unwrap();
        }
        let calls = rig.take_calls();
        assert!(calls.iter().all(|calls| *calls >= 10), "{kind}: {calls:?}");
        assert!(streams.try_join_next().is_none(), "the {kind} has ended");
        streams.shutdown().await;
        assert_eq!(rig.avoided(), [], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_message_is_sent_again_and_a_stream_never() {
    let mut rig = Rig::new(in_turns).await;
    rig.serve(0, Code::Ok);
    let mut refused = 0;
    for _ in 0..3 {
        refused += usize::from(rig.send(Then::GoOn, true, 5 * S).await == Code::Unavailable);
    }
    for _ in 0..3 {
        let slow = stream::once(sleep(S / 10)).map(|()| Order::default());
        refused += usize::from(rig.client.upload(slow).await.is_err());
    }
    assert_eq!((refused, rig.take_calls(), rig.manager.metrics().retries), (4, [2, 0, 0], 0));
    for len in [0, 100_000, 100_000] {
        rig.client.unary(Order { payload: vec![0; len], ..Order::default() }).await.unwrap();
    }
    assert_eq!(rig.take_calls(), [3, 0, 0]);
    assert!(rig.manager.metrics().retries > 0);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_fails_no_unary_call_and_repeats_none() {
    let mut rig = Rig::serving(in_turns).await;
    let mut calls = JoinSet::new();
    for (index, name) in NAMES.into_iter().enumerate() {
        // A burst crosses the news of the shutdown, and slower calls span the restart.
        let burst = (0..60).map(|n| S + S / 10_000 * n - S / 500);
        for delay in burst.chain((0..40).map(|n| S / 5 * n)) {
            let mut client = rig.client.clone();
            calls.spawn(async move {
                sleep(delay).await;
                client.empty(Nothing {}).await.unwrap();
            });
        }
        sleep(S).await;
        rig.nodes[index].shutdown(5 * S).await;
        rig.nodes[index] = rig.net.start(name, |node| node).unwrap();
        sleep(S).await;
        rig.serve(index, Code::Ok);
        sleep(6 * S).await;
    }
    assert_eq!(calls.join_all().await.len(), rig.take_calls().iter().sum::<usize>());
    assert!(rig.manager.metrics().retries > 0);
}

#[tokio::test(start_paused = true)]
async fn the_earlier_deadline_covers_connecting() {
    let rig = Rig::new(|config| config.deadline = Some(S)).await;
    rig.net.partition(&["app"], &NAMES);
    for is_stream in [false, true] {
        for timeout in [Duration::ZERO, S / 5, 3_600 * S * 99_999_999] {
            let began = Instant::now();
            assert_eq!(rig.send(Then::GoOn, is_stream, timeout).await, Code::DeadlineExceeded);
            assert!(began.elapsed().abs_diff(timeout.min(S)) < S / 100, "{timeout:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_upload_that_succeeds_restores_its_host() {
    let mut rig = Rig::serving(in_turns).await;
    assert_eq!(rig.send(Then::Hang, false, S).await, Code::DeadlineExceeded);
    sleep(2 * S).await;
    assert_eq!(rig.avoided(), [AvoidReason::NoAnswer]);
    for _ in NAMES {
        rig.client.upload(stream::once(sleep(S)).map(|()| Order::default())).await.unwrap();
    }
    assert_eq!(rig.avoided(), []);
}
