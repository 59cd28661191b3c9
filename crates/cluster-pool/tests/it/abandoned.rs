//! A request's handler that has begun runs to its end, whatever becomes of its caller.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::{OrderKey, OwnedPeer, PeerError};
use cluster_pool::router::{ReadLimits, RequestHandler, RouterBuilder};
use cluster_pool::service::{Inbound, service_handler};
use cluster_pool::{
    Channel, Context, HandlerError, Own, Peer, PeerConfig, PoolConfig, Reply, Request, Router, request_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::{CloseCode, RuntimeSpawner};
use cluster_types::Life;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::node::{TIMEOUT, until};
use crate::warnings::Warnings;

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

const TRANSFER: Channel = Channel(1);
const ECHO: Channel = Channel(2);

/// The steps that handlers have taken.
#[derive(Debug, Clone, Default)]
struct Ledger(Arc<Mutex<Vec<&'static str>>>);

impl Ledger {
    fn note(&self, step: &'static str) {
        self.0.lock().unwrap().push(step);
    }

    fn steps(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().clone()
    }

    /// Debits, awaits for `pause`, and credits.
    fn transfer(&self, pause: Duration) -> Arc<dyn RequestHandler> {
        let ledger = self.clone();
        request_fn(move |_, _| {
            let ledger = ledger.clone();
            async move {
                ledger.note("debit");
                sleep(pause).await;
                ledger.note("credit");
                Ok(Bytes::new())
            }
        })
    }
}

/// The ways on which a request reaches its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Lane,
    OwnStream,
    Keyed,
    Itself,
    ItselfKeyed,
}

const WAYS: [Way; 5] = [Way::Lane, Way::OwnStream, Way::Keyed, Way::Itself, Way::ItselfKeyed];

impl Way {
    fn request(self, timeout: Duration) -> Request {
        let request = Request::new(TRANSFER, vec![0; if self == Self::OwnStream { 10_000 } else { 1 }], timeout);
        match self {
            Self::Keyed | Self::ItselfKeyed => request.with_order_key(OrderKey::of("ann")),
            Self::Lane | Self::OwnStream | Self::Itself => request,
        }
    }
}

struct Rig {
    cluster: TestCluster,
    server: TestNode,
    caller: TestNode,
    peer: OwnedPeer,
    own: Own,
    _tasks: JoinSet<()>,
}

impl Rig {
    async fn new(router: RouterBuilder) -> Self {
        Self::on(Wire::simulated(1, LinkModel::lan()), router).await
    }

    async fn on(wire: Wire, router: RouterBuilder) -> Self {
        let router = router.on_request(ECHO, request_fn(|_, body| async { Ok(body) })).build().unwrap();
        let (own, handling) = Own::new(&router, "server".parse().unwrap(), Life::new(0, 1));
        let mut cluster = TestCluster::new(wire);
        let server = cluster.node("server", router, PoolConfig::default());
        let caller = cluster.node("caller", Router::new(), PoolConfig::default());
        let peer = caller.peer(&server, PeerConfig::default());
        // The first requests open the lane.
        for _ in 0..4 {
            peer.request(ECHO, "", TIMEOUT).await.unwrap();
        }
        Self { cluster, server, caller, peer, own, _tasks: JoinSet::from_iter([handling]) }
    }

    async fn call(&self, way: Way, request: Request) -> Result<Reply, PeerError> {
        match way {
            Way::Itself | Way::ItselfKeyed => self.own.call(request).await,
            Way::Lane | Way::OwnStream | Way::Keyed => self.peer.call(request).await,
        }
    }

    async fn time_out(&self, way: Way, timeout: Duration) {
        let error = self.call(way, way.request(timeout)).await.unwrap_err();
        assert!(matches!(error, PeerError::Timeout { .. }), "{way:?}: {error}");
    }

    fn break_link(&self) {
        self.caller.pool.lease(self.server.name()).expect("they have a link").close(CloseCode::RECONNECT);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_runs_to_its_end_and_its_caller_times_out_on_time() {
    for way in WAYS {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(200 * MS))).await;
        let began = Instant::now();
        rig.time_out(way, 100 * MS).await;
        assert!(began.elapsed() <= 101 * MS, "{way:?}: {:?}", began.elapsed());
        sleep(S).await;
        assert_eq!(ledger.steps(), ["debit", "credit"], "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_outlives_a_dropped_call_and_a_broken_link() {
    for (way, breaks_link) in WAYS.into_iter().flat_map(|way| [(way, false), (way, true)]) {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(2 * S))).await;
        let mut call = Box::pin(rig.call(way, way.request(60 * S)));
        timeout(S, &mut call).await.unwrap_err();
        if breaks_link {
            rig.break_link();
        }
        drop(call);
        sleep(5 * S).await;
        assert_eq!(ledger.steps(), ["debit", "credit"], "{way:?} {breaks_link}");
    }
}

/// A channel's first handlers get tasks, and later ones begin in their lane's task.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_on_real_threads_run_to_their_end() {
    for runs_elsewhere in [false, true] {
        let (began, mut has_begun) = tokio::sync::mpsc::channel(1);
        let ledger = Ledger::default();
        let noted = ledger.clone();
        let transfer = request_fn(move |context: Context, body: Bytes| {
            let (began, ledger) = (began.clone(), noted.clone());
            async move {
                if !body.is_empty() {
                    began.send(()).await.unwrap();
                    context.cancellation().cancelled().await;
                    tokio::task::yield_now().await;
                    ledger.note("credit");
                }
                Ok(body)
            }
        });
        let router = Router::builder().on_request(TRANSFER, transfer);
        let router = if runs_elsewhere { router.run_on(Arc::new(RuntimeSpawner::current())) } else { router };
        let rig = Rig::on(Wire::Loopback, router).await;
        let mut credits = 0;
        for quick_calls in [0, 400] {
            for _ in 0..quick_calls {
                rig.own.call(Request::new(TRANSFER, "", TIMEOUT)).await.unwrap();
            }
            for way in [Way::Lane, Way::OwnStream, Way::Itself] {
                tokio::select! {
                    biased;
                    ended = rig.call(way, way.request(600 * S)) => panic!("{ended:?}"),
                    _ = has_begun.recv() => {}
                }
                credits += 1;
                until("the credit", || ledger.steps().len() == credits).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_handler_outlive_its_caller() {
    let ledger = Ledger::default();
    let mut rig = Rig::new(Router::builder()).await;
    let router = Router::builder().on_request(TRANSFER, ledger.transfer(S)).build().unwrap();
    let bank = rig.cluster.node("bank", router, PoolConfig::default());
    let owned = rig.server.peer(&bank, PeerConfig::default());
    let (to_bank, noted) = (Peer::clone(&owned), ledger.clone());
    let forward = request_fn(move |_, _| {
        let (to_bank, ledger) = (to_bank.clone(), noted.clone());
        async move {
            sleep(S).await;
            to_bank.request(TRANSFER, "", 5 * S).await.map_err(|error| HandlerError::failed(error.to_string()))?;
            ledger.note("answered");
            Ok(Bytes::new())
        }
    });
    rig.server.router.on_request(TRANSFER, forward).unwrap();
    rig.time_out(Way::Lane, 100 * MS).await;
    sleep(5 * S).await;
    assert_eq!(ledger.steps(), ["debit", "credit", "answered"]);
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_cut_30_s_after_its_caller_has_gone_and_that_is_logged() {
    for way in WAYS {
        let warnings = Warnings::listen();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, Ledger::default().transfer(3_600 * S))).await;
        rig.time_out(way, S).await;
        sleep(29 * S).await;
        assert_eq!(rig.server.router.handlers_running(), 1, "{way:?}");
        sleep(2 * S).await;
        assert_eq!(rig.server.router.handlers_running(), 0, "{way:?}");
        assert_eq!(warnings.count("a handler was cut short"), 1, "{way:?}");
        let stats = rig.server.router.stats();
        assert_eq!((stats.cancelled, stats.cut_short), (1, 1), "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_handler_keeps_its_order_key() {
    for way in [Way::Keyed, Way::ItselfKeyed] {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(2 * S))).await;
        rig.time_out(way, S).await;
        rig.call(way, way.request(60 * S)).await.unwrap();
        assert_eq!(ledger.steps(), ["debit", "credit", "debit", "credit"], "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_handler_that_holds_up_its_key_shows_as_a_stall() {
    for way in [Way::Keyed, Way::ItselfKeyed] {
        let rig = Rig::new(Router::builder().on_request(TRANSFER, Ledger::default().transfer(20 * S))).await;
        for second in 1..=12 {
            rig.time_out(way, S).await;
            let is_listed = !rig.server.router.stalls().is_empty();
            assert!(second == 10 || second == 11 || is_listed == (second > 10), "{way:?} after {second} s");
        }
        sleep(60 * S).await;
        assert_eq!(rig.server.router.stalls(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_handler_keeps_its_permit_and_those_that_wait_for_it_never_begin() {
    for way in [Way::Lane, Way::OwnStream, Way::Itself] {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request_limited(TRANSFER, ledger.transfer(5 * S), 1)).await;
        timeout(S, join_all((0..3).map(|_| rig.call(way, way.request(60 * S))))).await.unwrap_err();
        rig.call(way, way.request(60 * S)).await.unwrap();
        sleep(60 * S).await;
        assert_eq!(ledger.steps(), ["debit", "credit", "debit", "credit"], "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_handlers_stay_within_the_memory_and_give_it_back() {
    for way in [Way::Lane, Way::OwnStream, Way::Itself] {
        let mut limits = ReadLimits::default();
        limits.short_bytes_max = 20 * 1_024;
        let router = Router::builder().read_limits(limits).on_request(TRANSFER, Ledger::default().transfer(10 * S));
        let rig = Rig::new(router).await;
        let mut refused = 0;
        for _ in 0..50 {
            refused += usize::from(rig.call(way, way.request(10 * MS)).await.unwrap_err().is_overloaded());
        }
        let running = rig.server.router.handlers_running();
        assert!((1..=21).contains(&running) && running + refused == 50, "{way:?}: {running} run, {refused} refused");
        sleep(20 * S).await;
        rig.call(way, way.request(60 * S)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_an_abandoned_handler_until_its_own_timeout() {
    for (patience, breaks_link, steps) in
        [(10 * S, false, &["debit", "credit"][..]), (10 * S, true, &["debit", "credit"]), (2 * S, false, &["debit"])]
    {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(5 * S))).await;
        let began = Instant::now();
        let link = rig.caller.pool.lease(rig.server.name()).unwrap();
        let gives_up = async {
            let mut call = Box::pin(rig.call(Way::Lane, Way::Lane.request(60 * S)));
            timeout(S, &mut call).await.unwrap_err();
            if breaks_link {
                link.close(CloseCode::RECONNECT);
            }
        };
        let stops = async {
            sleep(S / 2).await;
            rig.server.stop(patience).await
        };
        let ((), is_clean) = tokio::join!(gives_up, stops);
        assert!(began.elapsed() < patience.min(5 * S) + S, "{:?}", began.elapsed());
        sleep(60 * S).await;
        assert_eq!(ledger.steps(), steps, "{patience:?} {breaks_link}");
        // A link that breaks while it drains counts as a loss of its own.
        assert!(breaks_link || is_clean == (steps.len() == 2), "{patience:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_for_the_nodes_earlier_requests_to_itself_unless_they_may_be_dropped() {
    for (may_be_dropped, steps) in [(false, &["debit", "credit"][..]), (true, &["debit"])] {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(5 * S))).await;
        let mut request = Way::Itself.request(60 * S);
        request.cancel_on_drop = may_be_dropped;
        let flush = async {
            rig.own.flushed().await;
            assert_eq!(ledger.steps(), steps);
        };
        tokio::join!(biased; rig.own.call(request), flush).0.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_can_ask_that_the_handler_is_dropped() {
    for way in WAYS {
        let ledger = Ledger::default();
        let rig = Rig::new(Router::builder().on_request(TRANSFER, ledger.transfer(2 * S))).await;
        timeout(S, rig.call(way, way.request(60 * S).with_cancel_on_drop())).await.unwrap_err();
        sleep(5 * S).await;
        assert_eq!(ledger.steps(), ["debit"], "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_channel_can_drop_its_handlers_with_their_callers() {
    for (way, is_set_first) in WAYS.into_iter().flat_map(|way| [(way, false), (way, true)]) {
        let ledger = Ledger::default();
        let router = if is_set_first { Router::builder().cancel_on_drop(TRANSFER) } else { Router::builder() };
        let rig = Rig::new(router).await;
        rig.server.router.on_request(TRANSFER, ledger.transfer(2 * S)).unwrap();
        if !is_set_first {
            rig.server.router.cancel_on_drop(TRANSFER);
        }
        rig.time_out(way, S).await;
        sleep(5 * S).await;
        assert_eq!(ledger.steps(), ["debit"], "{way:?} {is_set_first}");

        // The channel's next handler has not asked for it.
        rig.server.router.remove(TRANSFER);
        rig.server.router.on_request(TRANSFER, ledger.transfer(2 * S)).unwrap();
        rig.time_out(way, S).await;
        sleep(5 * S).await;
        assert_eq!(ledger.steps(), ["debit", "debit", "credit"], "{way:?} {is_set_first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_cancels_its_own_token_keeps_its_callers_time() {
    let slow = request_fn(|context: Context, body| async move {
        context.cancellation().cancel();
        sleep(60 * S).await;
        Ok(body)
    });
    let rig = Rig::new(Router::builder().on_request(TRANSFER, slow)).await;
    for way in WAYS {
        rig.call(way, way.request(300 * S)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_wait_for_a_tower_service_never_begin_late_and_show_as_a_stall() {
    let ledger = Ledger::default();
    let noted = ledger.clone();
    let service = tower::ServiceBuilder::new().concurrency_limit(1).service_fn(move |_: Inbound| {
        noted.note("begun");
        async {
            sleep(25 * S).await;
            Ok::<_, HandlerError>(Bytes::new())
        }
    });
    let rig = Rig::new(Router::builder().on_request(TRANSFER, service_handler(service))).await;
    for _ in 0..15 {
        rig.time_out(Way::Lane, S).await;
    }
    assert_eq!(rig.server.router.stalls().len(), 1);
    sleep(60 * S).await;
    let stats = rig.server.router.stats();
    assert_eq!((ledger.steps(), stats.cancelled, stats.refused), (vec!["begun"], 15, 0));
}
