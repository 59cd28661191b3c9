//! A group that allows messages as long as requests, and the bytes that its owner then reads at a time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::UNIX_EPOCH;

use cluster_durable::store::{
    self, Group, Message, Page, Proven, Scans, Selected, Selection, Store, Tables, async_trait,
};
use cluster_durable::{Durable, Entity, Settings, Turn, testing};
use cluster_manager::internal::layers::{LayerRequest, Layers};
use cluster_manager::{Channel, Cluster, HandlerError, Roster};
use cluster_testkit::SimStore;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde::{Deserialize, Serialize};

use crate::fleet::{Fleet, LATENCY, S};
use crate::postgres::until;
use crate::wrapper::{Abilities, Intercept, Wrapper};

const MIB: usize = 1024 * 1024;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Request {
    /// Leaves a text for a key of [`Long`]. With `at`, it is a timer for that many seconds after 1970.
    Send {
        to: String,
        len: usize,
        at: Option<u32>,
    },
    SendToUsual(usize),
    Text(String),
}

/// Keeps the lengths of the texts that each key has got.
struct Long;

/// The same with the default limit.
struct Usual;

fn apply(turn: &mut Turn<impl Entity>, lengths: &mut Vec<usize>, request: Request) -> u32 {
    match request {
        Request::Send { to, len, at: None } => turn.send_to::<Long>(to, text(len)),
        Request::Send { to, len, at: Some(at) } => turn.send_to_at::<Long>(to, text(len), UNIX_EPOCH + at * S),
        Request::SendToUsual(len) => turn.send_to::<Usual>("k", text(len)),
        Request::Text(text) => lengths.push(text.len()),
    }
    turn.now().duration_since(UNIX_EPOCH).unwrap().as_secs() as u32
}

impl Entity for Long {
    const CHANNEL: Channel = Channel(130);
    const MESSAGE_LEN_MAX: usize = MIB;
    type State = Vec<usize>;
    type Request = Request;
    /// The seconds since 1970.
    type Reply = u32;

    async fn handle(&self, turn: &mut Turn<Self>, got: &mut Vec<usize>, request: Request) -> Result<u32, HandlerError> {
        Ok(apply(turn, got, request))
    }
}

impl Entity for Usual {
    const CHANNEL: Channel = Channel(140);
    type State = Vec<usize>;
    type Request = Request;
    type Reply = u32;

    async fn handle(&self, turn: &mut Turn<Self>, got: &mut Vec<usize>, request: Request) -> Result<u32, HandlerError> {
        Ok(apply(turn, got, request))
    }
}

/// MessagePack adds a map (1), the variant's name (5) and the text's length (5).
const LONGEST: usize = MIB - 11;

fn text(len: usize) -> Request {
    Request::Text("x".repeat(len))
}

fn send(len: usize) -> Request {
    Request::Send { to: "k".into(), len, at: None }
}

#[tokio::test]
async fn the_receiver_sets_the_limit_and_the_error_names_its_setting() {
    testing::ask(&Usual, "k", UNIX_EPOCH, vec![], send(LONGEST)).await.unwrap();
    testing::deliver(&Long, "k", UNIX_EPOCH, vec![], text(LONGEST), 1).await.unwrap();
    for (error, limit, receiver) in [
        (testing::ask(&Usual, "k", UNIX_EPOCH, vec![], send(LONGEST + 1)).await.err(), MIB, "::Long"),
        (testing::ask(&Long, "k", UNIX_EPOCH, vec![], Request::SendToUsual(70_000)).await.err(), 65_536, "::Usual"),
        (testing::deliver(&Usual, "k", UNIX_EPOCH, vec![], text(70_000), 1).await.err(), 65_536, "::Usual"),
    ] {
        let error = error.unwrap().to_string();
        let parts = [&format!("at most {limit}"), "Entity::MESSAGE_LEN_MAX", receiver];
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

async fn long_and_short_messages_arrive_in_order(url: &str) {
    let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
    cluster.set_roster(Roster::new(["a"]).unwrap()).unwrap();
    let group = Durable::new(&cluster, "long", 4).unwrap();
    group.serve(Long, store::connect(url).await.unwrap(), Settings::default()).await.unwrap();
    let lengths = [70_000, LONGEST, 1, 600_000, 2];
    for len in lengths {
        group.ask("sender", send(len), 60 * S).await.unwrap();
    }
    let got = async || group.read("k", None, 60 * S).await.unwrap().state;
    until(async || got().await.len() >= lengths.len()).await;
    assert_eq!(got().await, lengths);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn sqlite_carries_them() {
    let dir = tempfile::tempdir().unwrap();
    long_and_short_messages_arrive_in_order(&format!("sqlite:{}/a.db", dir.path().display())).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn postgres_carries_them() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    long_and_short_messages_arrive_in_order(&server.url()).await;
}

/// Records the longest answer with messages.
struct Metered {
    inner: SimStore<Tables>,
    longest: AtomicUsize,
}

impl Metered {
    fn record<'a>(&self, messages: impl Iterator<Item = &'a Message>) {
        self.longest.fetch_max(messages.map(|message| message.body.len()).sum(), Ordering::Relaxed);
    }

    fn take_longest_mib(&self) -> usize {
        self.longest.swap(0, Ordering::Relaxed).div_ceil(MIB)
    }
}

#[async_trait]
impl Intercept for Metered {
    fn inner(&self) -> &dyn Store {
        &self.inner
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let pages = self.inner.due(group, scans).await?;
        self.record(pages.rows.iter().flat_map(|page| &page.messages));
        Ok(pages)
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        self.inner.messages(group, selection).await.inspect(|selected| self.record(selected.messages.iter()))
    }
}

/// Follows an operator's pages to their end, and returns the number of messages.
async fn count_listed(cluster: &Cluster) -> usize {
    let layer = Layers::of(cluster).all().remove(0);
    let mut after = None;
    let mut count = 0;
    loop {
        let parameters = after.into_iter().map(|after| ("after".into(), after)).collect();
        let page =
            layer.answer(LayerRequest { may_change: false, route: "messages".into(), parameters }).await.unwrap();
        count += page["messages"].as_array().unwrap().len();
        after = page["next"].as_str().map(String::from);
        if after.is_none() {
            return count;
        }
    }
}

#[test]
fn a_backlog_is_listed_and_applied_in_bounded_pages() {
    const TIMERS: usize = 60;
    let mut fleet = Fleet::without_servers(1, LATENCY, Abilities::All);
    let store = Arc::new(Wrapper(Metered { inner: fleet.store.pool(4), longest: AtomicUsize::new(0) }));
    let cluster = fleet.world.cluster(0).clone();
    let lengths = || (0..TIMERS).map(|number| 1_000_000 + number);
    let group = fleet.world.block_on(async {
        let group = Durable::new(&cluster, "long", 1).unwrap();
        group.serve(Long, store.clone(), Settings::default()).await.unwrap();
        let at = Some(group.ask("clock", text(0), 30 * S).await.unwrap() + 20);
        for len in lengths() {
            group.ask("sender", Request::Send { to: (len % 3).to_string(), len, at }, 30 * S).await.unwrap();
        }
        assert_eq!(count_listed(&cluster).await, TIMERS);
        group
    });
    let listed = store.0.take_longest_mib();
    assert!(listed <= 8, "a listing has read {listed} MiB");

    fleet.drain_to(0, 60 * S);
    let read = store.0.take_longest_mib();
    assert!((1..=48).contains(&read), "a scan has read {read} MiB");
    for key in 0..3 {
        let got = fleet.world.block_on(group.read(&key.to_string(), None, 30 * S)).unwrap().state;
        assert_eq!(got, Vec::from_iter(lengths().filter(|len| len % 3 == key)));
    }
}
