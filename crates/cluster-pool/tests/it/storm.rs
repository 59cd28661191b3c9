//! Links under random faults: everything that is sent over them has exactly one outcome, and nothing is left behind.
//!
//! The seed of a storm decides which nodes talk, what is sent, requested, cancelled and closed, which paths are cut,
//! and which processes are killed, restarted or stopped, and when. This goes on for half a virtual minute over the
//! simulated network. Then everything is repaired, and the records of both sides must agree.

mod acts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::link::{Link, LinkStream};
use cluster_pool::peer::Priority;
use cluster_pool::router::StreamHandler;
use cluster_pool::{Channel, Context, Outcome, Peer, PeerConfig, PoolConfig, Received, Router, message_fn, request_fn};
use cluster_sites::internal::Bug;
use cluster_testkit::links::TestNode;
use cluster_testkit::net::{Guard, LinkModel};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::LinkClass;
use cluster_types::{Rng, Seed};
use outside_tools::{first_of, sized};
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

const WORDS: Channel = Channel(1);
const ASK: Channel = Channel(2);
const RAW: Channel = Channel(3);

const NODES: usize = 3;
/// The shortest large transfer: it is spread over three streams.
const BULK_LEN: usize = 150_000;
const RAGES_FOR: Duration = Duration::from_secs(30);
/// Waiting messages are sent within 60 s or expire. After that a link is released after 10 s, counts as idle after 60
/// s, and is found by a check every 30 s.
const CALM: Duration = Duration::from_secs(180);

/// Messages whose order is guaranteed: the receiver and its life, the sender and its life, and the priority.
type Lane = (usize, u64, usize, u64, Priority);

/// What the receivers saw, and what the senders were told.
#[derive(Debug, Default)]
struct Ledger {
    /// The numbers of the messages, in the order in which handlers got them.
    taken: BTreeMap<Lane, Vec<u64>>,
    /// The same, in the order in which handlers finished.
    done: BTreeMap<Lane, Vec<u64>>,
    /// How often each request was handled.
    handled: BTreeMap<u64, usize>,
    told: BTreeMap<u64, Outcome>,
    large_transfers: usize,
    findings: BTreeSet<String>,
}

type Shared = Arc<Mutex<Ledger>>;

fn find(ledger: &Shared, what: &str) {
    ledger.lock().unwrap().findings.insert(what.to_owned());
}

/// Expects a stream that announces its length and then has that length, unless its sender gives up.
#[derive(Debug)]
struct Raw(Shared);

#[async_trait]
impl StreamHandler for Raw {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut bytes = Vec::new();
        if stream.recv.read_to_end(&mut bytes).await.is_ok() {
            let announced = bytes.first_chunk().map(|len| u64::from_le_bytes(*len) as usize);
            if announced != Some(bytes.len()) {
                find(&self.0, "a stream that was given up looked complete");
            } else if !is_intact(&bytes) {
                find(&self.0, "a stream was changed on its way");
            }
            self.0.lock().unwrap().large_transfers += usize::from(bytes.len() >= BULK_LEN);
        }
    }
}

fn number_of(body: &[u8]) -> u64 {
    u64::from_le_bytes(*body.first_chunk().expect("every body begins with its number"))
}

fn body_of(number: u64, len: usize) -> Bytes {
    // A period of nine bytes shows if pieces of a power of two change places.
    let mut body = [&number.to_le_bytes()[..], &[0xff]].concat().repeat(len / 9 + 1);
    body.truncate(len.max(8));
    body.into()
}

fn is_intact(body: &[u8]) -> bool {
    body == body_of(number_of(body), body.len())
}

struct Storm {
    cluster: TestCluster,
    config: PoolConfig,
    nodes: Vec<Option<TestNode>>,
    lives: Vec<u64>,
    draws: Rng,
    ledger: Shared,
    next: u64,
    work: JoinSet<()>,
    cuts: Vec<Guard>,
}

impl Storm {
    fn new(seed: u64) -> Self {
        let models = [
            LinkModel::lan(),
            LinkModel::wan(),
            LinkModel::lan().with_loss(0.05),
            LinkModel::lan().with_loss(0.2),
            LinkModel::wifi(),
        ];
        let model = models[seed as usize % models.len()].clone();
        let config = PoolConfig::new().with_max_total(2);
        let mut storm = Self {
            cluster: TestCluster::new(Wire::simulated(seed, model)),
            config,
            nodes: Vec::new(),
            lives: vec![0; NODES],
            draws: Seed::new(seed).derive("storm", 0).stream(),
            ledger: Shared::default(),
            next: 1,
            work: JoinSet::new(),
            cuts: Vec::new(),
        };
        for i in 0..NODES {
            let router = storm.router(i);
            let node = storm.cluster.node(&format!("n{i}"), router, storm.config.clone());
            storm.nodes.push(Some(node));
        }
        storm
    }

    fn router(&mut self, receiver: usize) -> Router {
        self.lives[receiver] += 1;
        let (life, ledger) = (self.lives[receiver], Arc::clone(&self.ledger));
        let slow = Seed::new(receiver as u64);
        let take = message_fn(move |from: Context, message: Received| {
            let ledger = Arc::clone(&ledger);
            async move {
                let link = from.link().expect("it came from another node");
                let sender = index_of(link);
                let (number, key) =
                    (number_of(&message.body), (receiver, life, sender, link.life().get(), message.priority));
                if !is_intact(&message.body) {
                    find(&ledger, "a message was changed on its way");
                }
                ledger.lock().unwrap().taken.entry(key).or_default().push(number);
                // Now and then the handler is slow, and the next message must not overtake this one.
                if slow.below(number, 4) == 0 {
                    tokio::time::sleep(Duration::from_millis(slow.draw(number) % 300)).await;
                }
                ledger.lock().unwrap().done.entry(key).or_default().push(number);
                Ok(())
            }
        });
        let ledger = Arc::clone(&self.ledger);
        let answer = request_fn(move |_, body: Bytes| {
            let (ledger, number) = (Arc::clone(&ledger), number_of(&body));
            async move {
                *ledger.lock().unwrap().handled.entry(number).or_default() += 1;
                if slow.below(number, 3) == 0 {
                    tokio::time::sleep(Duration::from_millis(slow.below(number, 400))).await;
                }
                Ok(body)
            }
        });
        let raw = Arc::new(Raw(Arc::clone(&self.ledger)));
        Router::builder().on_message(WORDS, take).on_request(ASK, answer).on_stream(RAW, raw).build().unwrap()
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn peer(&self, from: usize, to: usize, peers: &mut BTreeMap<(usize, u64, usize), Peer>) -> Option<Peer> {
        let (node, other) = (self.nodes[from].as_ref()?, self.nodes[to].as_ref()?);
        let seed = (from * NODES + to) as u64;
        let make = || Peer::clone(&node.peer(other, PeerConfig::default().with_seed(seed)));
        Some(peers.entry((from, self.lives[from], to)).or_insert_with(make).clone())
    }

    /// Repairs everything, and waits until all work has ended.
    async fn calm(&mut self, peers: BTreeMap<(usize, u64, usize), Peer>) {
        self.cuts.clear();
        self.nodes.iter().flatten().for_each(TestNode::resume);
        tokio::time::sleep(CALM).await;
        let unended = async { while self.work.join_next().await.is_some() {} };
        if tokio::time::timeout(Duration::from_secs(30), unended).await.is_err() {
            find(&self.ledger, "something that was begun does not end");
        }
        for ((from, life, to), peer) in &peers {
            let metrics = peer.metrics();
            let alive = *life == self.lives[*from];
            if alive && metrics.queued != metrics.ended() {
                find(&self.ledger, &format!("a message has not ended: of {from} to {to}, {metrics:?}"));
            }
        }
        drop(peers);
        for node in self.nodes.iter().flatten() {
            let stats = node.pool.stats();
            if stats.places != stats.total.connected {
                find(&self.ledger, "a place is taken by nobody");
            }
            if node.pool.open_links(LinkClass::Data) != stats.total.connected {
                find(&self.ledger, "a connection is open that the pool does not know");
            }
            if stats.total.connected + node.pool.open_links(LinkClass::Bulk) > 0 {
                find(&self.ledger, "a connection that nobody uses stays");
            }
            let ended = node.stop(Duration::from_secs(5)).await;
            let left = node.live_tasks();
            let open = [LinkClass::Data, LinkClass::Private, LinkClass::Bulk].map(|class| node.pool.open_links(class));
            if !ended || open != [0; 3] {
                find(&self.ledger, "a pool does not close");
            }
            // The one task that may remain is quinn's own, of an endpoint that is still in use.
            if left > 1 {
                find(&self.ledger, &format!("{left} tasks are left"));
            }
        }
    }

    fn judge(&self) -> BTreeSet<String> {
        let mut ledger = self.ledger.lock().unwrap();
        let mut findings = std::mem::take(&mut ledger.findings);
        let mut find = |what: &str| {
            findings.insert(what.to_owned());
        };
        let mut taken: BTreeMap<u64, usize> = BTreeMap::new();
        for ((.., priority), numbers) in &ledger.taken {
            if !numbers.is_sorted_by(|a, b| a < b) {
                find(&format!("order of priority {priority:?} is not kept"));
            }
            numbers.iter().for_each(|number| *taken.entry(*number).or_default() += 1);
        }
        for (lane, numbers) in &ledger.done {
            // The last one may not be finished.
            let begun = &ledger.taken[lane];
            if numbers[..] != begun[..numbers.len()] {
                find("a message overtook another in their handler");
            }
        }
        if taken.values().any(|times| *times > 1) {
            find("a message was taken twice");
        }
        if ledger.handled.values().any(|times| *times > 1) {
            find("a request was handled twice");
        }
        for (number, outcome) in &ledger.told {
            match (outcome, taken.contains_key(number)) {
                (Outcome::Delivered { .. }, false) => find("a message that nobody took is reported as delivered"),
                (Outcome::NotSent(_), true) => find("a message that was taken is reported as not sent"),
                _ => {}
            }
        }
        for trouble in self.cluster.troubles() {
            find(&trouble);
        }
        findings
    }
}

fn index_of(link: &Link) -> usize {
    link.node().as_str()[1..].parse().expect("nodes are numbered")
}

/// The findings of a storm, and how many messages and large transfers were delivered.
fn storm(seed: u64) -> (BTreeSet<String>, usize, usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut storm = Storm::new(seed);
        let peers = storm.rage().await;
        storm.calm(peers).await;
        let delivered =
            storm.ledger.lock().unwrap().told.values().filter(|o| matches!(o, Outcome::Delivered { .. })).count();
        let large_transfers = storm.ledger.lock().unwrap().large_transfers;
        (storm.judge(), delivered, large_transfers)
    })
}

/// `STORMS=0..2000` chooses other seeds than the first 25.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn whatever_happens_to_links_everything_ends_once_and_nothing_is_left() {
    let seeds = std::env::var("STORMS").unwrap_or_else(|_| sized("0..3", "0..25").to_owned());
    let seeds = seeds.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    let (mut storms, mut messages, mut transfers, mut found) = (0, 0, 0, Vec::new());
    for seed in seeds.expect("STORMS is a range, such as 0..2000") {
        let (findings, delivered, large) = storm(seed);
        found.extend(findings.iter().map(|finding| format!("seed {seed}: {finding}")));
        (storms, messages, transfers) = (storms + 1, messages + delivered, transfers + large);
    }
    assert!(found.is_empty(), "{found:#?}");
    #[expect(clippy::print_stdout, reason = "the output is read from stdout")]
    let () = println!("{storms} storms delivered {messages} messages and {transfers} large transfers");
    assert!(messages > 150 * storms && transfers > storms / 2, "storms in which little gets through find nothing");
}

#[test]
fn every_mistake_with_links_is_found_by_the_check_it_is_for() {
    let mistakes = [
        (Bug::CallerCancelsDial, "a caller sees another caller's cancellation"),
        (Bug::PermitLeak, "a place is taken by nobody"),
        (Bug::ReorderAfterReconnect, "order of priority"),
        (Bug::CancelLooksComplete, "a stream that was given up looked complete"),
        (Bug::EndHitsSuccessor, "a connection is open that the pool does not know"),
        (Bug::KeepLoser, "a connection is open that the pool does not know"),
    ];
    for (bug, check) in first_of(1, mistakes) {
        let _planted = bug.plant();
        let found = (0..5).any(|seed| storm(seed).0.iter().any(|finding| finding.starts_with(check)));
        assert!(found, "{bug:?} is not found within five storms");
    }
}
