//! The circuit breaker of a peer, from opening to closing, in complete nodes: a member is alive, but data links to it
//! cannot be dialled.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::failure::breaker::BreakerConfig;
use cluster_manager::{
    Channel, Cluster, Delivery, Event, EventKind, Host, MemberTable, Message, Outcome, Profile, Router, State,
    Subscription, message_fn,
};
use cluster_pool::identity::{ReloadError, Revocations};
use cluster_pool::transport::{CloseCode, ConnectError, Connection, Incoming, LinkClass};
use cluster_pool::{Authority, Credentials, Ticket, Transport};
use cluster_testkit::memory::MemoryNet;
use cluster_testkit::{SimNode, Simulation};
use outside_tools::wait::{self, ensure};
use tokio::time::Instant;

const S: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3_600);
const WORDS: Channel = Channel(1);

/// The tolerance for the time between two events: a refusal takes some milliseconds of timers, and the network adds no
/// delay.
const AT_ONCE: Duration = Duration::from_millis(20);

/// Fails to dial data links while it is blocked.
#[derive(Debug)]
struct Blockable {
    inner: Box<dyn Transport>,
    is_blocked: Arc<AtomicBool>,
}

#[async_trait]
impl Transport for Blockable {
    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }

    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError> {
        if class == LinkClass::Data && self.is_blocked.load(Ordering::SeqCst) {
            return Err(ConnectError::NoAnswer { addr });
        }
        self.inner.connect(addr, class).await
    }

    async fn accept(&self) -> Option<Incoming> {
        self.inner.accept().await
    }

    fn close(&self, code: CloseCode) {
        self.inner.close(code);
    }

    async fn wait_idle(&self) {
        self.inner.wait_idle().await;
    }

    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.inner.reload(credentials)
    }

    fn revoke(&self, revoked: Arc<Revocations>) {
        self.inner.revoke(revoked);
    }

    fn release(&self) {
        self.inner.release();
    }
}

/// A sender, the member that it cannot dial, and a third node.
struct Scene {
    a: Cluster,
    b: Cluster,
    c: Cluster,
    is_blocked: Arc<AtomicBool>,
    events: Subscription<MemberTable, Event>,
    /// The ticket of a message that waits until there is a link.
    ticket: Ticket,
}

fn start(net: &MemoryNet, authority: &Authority, name: &str, is_blocked: &Arc<AtomicBool>) -> Cluster {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let validity = cluster_pool::identity::Validity::days(now, 1);
    let credentials = authority.issue(&name.parse().unwrap(), validity).unwrap();
    let transport = Blockable { inner: Box::new(net.transport(&credentials)), is_blocked: Arc::clone(is_blocked) };
    let host = Host::system(Arc::new(transport)).unwrap();
    let take = message_fn(|_, _| async { Ok(()) });
    let router = Router::builder().on_message(WORDS, take).build().unwrap();
    let builder = Cluster::builder(credentials, Profile::Lan).router(router).configure(|config| {
        // Otherwise the message would expire before the test is over.
        config.peers.queue_age_max = TIMEOUT;
    });
    builder.start_on(host).unwrap()
}

impl Scene {
    async fn set() -> Self {
        let (net, authority) = (MemoryNet::new(), Cluster::local_authority("test").unwrap());
        let is_blocked = Arc::new(AtomicBool::new(true));
        let [a, b, c] = ["a", "b", "c"].map(|name| start(&net, &authority, name, &is_blocked));
        for node in [&b, &c] {
            node.join([a.local_addr()]).await.unwrap();
        }
        let know_all = || [&a, &b, &c].iter().all(|node| node.members().len() >= 3);
        wait::until(TIMEOUT, AT_ONCE, async || ensure(know_all(), "all know all")).await;
        let events = a.subscribe();
        let message = Message::new(WORDS, "at last").with_time_to_live(TIMEOUT);
        let ticket = a.send(b.node(), message).await.unwrap();
        Self { a, b, c, is_blocked, events, ticket }
    }

    /// The next event of the breaker and its time. Until then, no node may suspect the member.
    async fn next(&mut self) -> (&'static str, Instant) {
        let next = async {
            loop {
                match self.events.recv().await.expect("the node runs") {
                    Delivery::Event { event, .. } if event.kind.as_str().starts_with("breaker_") => return event,
                    Delivery::Event { event, .. } => {
                        assert!(!matches!(event.kind, EventKind::Suspected(..) | EventKind::Failed(..)), "{event:?}");
                    }
                    _ => {}
                }
            }
        };
        let event = wait::bounded(TIMEOUT, "something happens to the breaker", next).await;
        assert_eq!(event.kind.node(), Some(self.b.node()));
        (event.kind.as_str(), Instant::now())
    }

    /// Waits for the next event of the breaker, which must be `what`, and must come `after` the moment `since`. Returns
    /// its time.
    async fn expect(&mut self, what: &str, since: Instant, after: Duration) -> Instant {
        let (found, at) = self.next().await;
        assert_eq!(found, what);
        assert!((after..after + AT_ONCE).contains(&(at - since)), "{what} after {:?}, not {after:?}", at - since);
        at
    }

    /// The number of open breakers, and how often one opened, half opened and closed, as on a scrape.
    async fn numbers(&self) -> [u64; 4] {
        let metrics = self.a.metrics().await;
        // An event that never happened has no sample.
        let events = |kind| metrics.value("cluster_events_total", kind).unwrap_or_default() as u64;
        let open = metrics.value("cluster_peers_breaker_open", "").expect("a number that is always there") as u64;
        [open, events("breaker_open"), events("breaker_half_open"), events("breaker_closed")]
    }

    /// Failed dials, openings of the breaker, and established links, according to the peer.
    fn of_peer(&self) -> [u64; 3] {
        let metrics = self.a.peer(self.b.node()).unwrap().metrics();
        [metrics.connect_failures, metrics.breaker_opened, metrics.connects]
    }

    async fn end(self) {
        assert_eq!(self.a.member("b").unwrap().state, State::Alive, "no verdict");
        assert_eq!(wait::bounded(TIMEOUT, "delivered", self.ticket).await, Outcome::Delivered { life: self.b.life() });
        for node in [self.a, self.b, self.c] {
            assert!(node.shutdown(60 * S).await.is_clean());
        }
    }
}

/// Five failures open the breaker. A trial after 30 s fails, and so does the next one after another 60 s. The one 120 s
/// later succeeds.
#[tokio::test(start_paused = true)]
async fn a_breaker_opens_tries_ever_more_rarely_and_closes_with_the_link_that_comes_up() {
    let mut scene = Scene::set().await;
    let (what, mut opened) = scene.next().await;
    assert_eq!(what, "breaker_open");
    assert_eq!(scene.numbers().await, [1, 1, 0, 0]);
    assert_eq!(scene.of_peer(), [5, 1, 0]);
    for (cool_down, tried) in [(30 * S, 1), (60 * S, 2)] {
        let trying = scene.expect("breaker_half_open", opened, cool_down).await;
        opened = scene.expect("breaker_open", trying, Duration::ZERO).await;
        assert_eq!(scene.numbers().await, [1, 1 + tried, tried, 0]);
        assert_eq!(scene.of_peer(), [5 + tried, 1 + tried, 0]);
    }
    scene.is_blocked.store(false, Ordering::SeqCst);
    let trying = scene.expect("breaker_half_open", opened, 120 * S).await;
    scene.expect("breaker_closed", trying, Duration::ZERO).await;
    assert_eq!(scene.numbers().await, [0, 3, 3, 1]);
    assert_eq!(scene.of_peer(), [7, 3, 1]);
    scene.end().await;
}

/// The member dials, long before the next trial. Its link closes the breaker at once and carries the waiting message.
#[tokio::test(start_paused = true)]
async fn a_link_from_the_member_closes_the_breaker_at_once() {
    let mut scene = Scene::set().await;
    assert_eq!(scene.next().await.0, "breaker_open");
    scene.is_blocked.store(false, Ordering::SeqCst);
    tokio::time::sleep(5 * S).await;
    let called = Instant::now();
    let link = scene.b.link(scene.a.node()).await.unwrap();
    scene.expect("breaker_closed", called, Duration::ZERO).await;
    assert_eq!(scene.numbers().await, [0, 1, 0, 1]);
    assert_eq!(scene.of_peer()[..2], [5, 1], "no trial was needed");
    drop(link);
    scene.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_applications_word_closes_the_breaker_at_once() {
    let mut scene = Scene::set().await;
    let (what, opened) = scene.next().await;
    assert_eq!(what, "breaker_open");
    scene.is_blocked.store(false, Ordering::SeqCst);
    scene.a.peer(scene.b.node()).unwrap().note_alive();
    scene.expect("breaker_closed", opened, Duration::ZERO).await;
    scene.end().await;
}

/// On node 0: sends to node 1, which only node 2 reaches, and waits for its breaker to open and close.
async fn speak_and_watch(node: SimNode) -> Result<(), String> {
    let began = Instant::now();
    let mut events = node.cluster().subscribe();
    let to = "n001".parse().map_err(|e| format!("a name: {e}"))?;
    // By then the path is cut.
    node.sleep(5 * S).await;
    let message = Message::new(WORDS, "at last").with_time_to_live(TIMEOUT);
    let _ticket = node.cluster().send(&to, message).await.map_err(|e| e.to_string())?;
    let mut story = Vec::new();
    while story.len() < 2 {
        match events.recv().await {
            Some(Delivery::Event { event, .. }) if event.kind.as_str().starts_with("breaker_") => {
                story.push((event.kind.as_str(), began.elapsed()));
            }
            Some(_) => {}
            None => return Err(format!("the node ended after {story:?}")),
        }
    }
    match story[..] {
        [("breaker_open", opened), ("breaker_closed", closed)]
            if opened < 15 * S && (21 * S..30 * S).contains(&closed) =>
        {
            Ok(())
        }
        _ => Err(format!("{story:?}")),
    }
}

/// The member restarts with a new life before any node has missed it. Its breaker closes as soon as that is known, long
/// before the next trial.
#[test]
fn a_new_life_closes_the_breaker_at_once() {
    let simulation = Simulation::new(3)
        .configure(|config| config.peers.breaker = BreakerConfig::new(1, 1.0, 30 * S, 30 * S, 1).unwrap())
        .system(|node| async move {
            node.start(node.builder()).await.map_err(|e| e.to_string())?;
            match node.index() {
                0 => speak_and_watch(node).await,
                _ => Ok(()),
            }
        })
        .split(4 * S..20 * S, [0], [1])
        .restart(20 * S..21 * S, 1)
        .then_quiet(20 * S);
    simulation.run();
}
