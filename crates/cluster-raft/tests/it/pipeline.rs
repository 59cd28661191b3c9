//! Appends in flight together: what a scripted member is sent, what openraft is told, and what it saves.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Cluster, Context, HandlerError, request_fn};
use cluster_raft::Target;
use cluster_raft::openraft::alias::LogIdOf;
use cluster_raft::openraft::network::{RPCOption, RaftNetworkV2};
use cluster_raft::openraft::raft::{AppendEntriesRequest, AppendError};
use cluster_raft::openraft::testing::log_id;
use cluster_raft::openraft::{Config, Entry, EntryPayload, RaftNetworkFactory, Vote};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{SimNode, Simulation};
use futures_util::StreamExt;
use raft_kv::Failure;
use raft_kv::change::{LogTypes, Nothing};
use raft_kv::node::Replica;
use raft_kv::protocol::GROUP;
use raft_kv::store::Scratch;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::{Settings, TIMEOUT, clusters, found, id, patient, put, replica, store, write};

type Append = AppendEntriesRequest<LogTypes>;

/// The replies in postcard, as `Ok` of the first and of the third variant.
const SUCCESS: &[u8] = &[0, 0];
const CONFLICT: &[u8] = &[0, 2];

fn at(index: u64) -> LogIdOf<LogTypes> {
    log_id::<LogTypes>(1, id("a"), index)
}

fn append(indices: Range<u64>, len: usize) -> Append {
    let entry = |index| Entry { log_id: at(index), payload: EntryPayload::Normal(put("k", vec![7; len])) };
    let (vote, prev_log_id) = (Vote::new_committed(1, id("a")), indices.start.checked_sub(1).map(at));
    Append { vote, prev_log_id, entries: indices.map(entry).collect(), leader_commit: None }
}

/// "a" has a log of more than 40 entries, and the test answers for "b".
struct Script {
    _running: ([Cluster; 2], Replica),
    b: Target<LogTypes, Scratch>,
    asked: Asked,
}

/// A reply, or the words of a refusal.
type Answer = Result<&'static [u8], &'static str>;

struct Asked(mpsc::Receiver<(u8, oneshot::Sender<Answer>)>);

impl Asked {
    /// The next request, which must be of this kind.
    async fn next(&mut self, wanted: u8) -> impl FnOnce(Answer) + use<> {
        let (kind, reply) = self.0.recv().await.expect("a request");
        assert_eq!(kind, wanted);
        // The sender may have given it up.
        move |answer| reply.send(answer).unwrap_or_default()
    }
}

impl Script {
    async fn new() -> Self {
        Self::with(|builder| builder.config(patient())).await
    }

    async fn with(settings: Settings) -> Self {
        let all = clusters().await;
        let a = replica(&all[0], settings).await;
        found(&a, &all[..1]).await;
        for _ in 0..40 {
            write(&a, "k", Vec::new()).await.expect("written");
        }
        let (ask, asked) = mpsc::channel(64);
        let scripted = request_fn(move |_context: Context, body: Bytes| {
            let (reply, answer) = oneshot::channel();
            ask.try_send((body[0], reply)).expect("there is room");
            async { answer.await.unwrap_or(Err("unanswered")).map(Bytes::from_static).map_err(HandlerError::rejected) }
        });
        all[1].router().on_request(GROUP, scripted).expect("it is free");
        let b = a.raft().network().new_client(id("b"), &Nothing::new()).await;
        Self { _running: (all, a), b, asked: Asked(asked) }
    }

    /// What openraft is told of these appends: the last index of each success, or the failure.
    async fn run(&mut self, appends: Vec<Append>, member: impl AsyncFnOnce(&mut Asked)) -> Vec<String> {
        let outcomes = self.b.stream_append(futures_util::stream::iter(appends), RPCOption::new(TIMEOUT)).await;
        let told = outcomes.expect("it begins").map(|outcome| match outcome {
            Ok(Ok(last)) => last.expect("an entry").index.to_string(),
            Ok(Err(AppendError::Conflict { log_id, .. })) => format!("conflict at {}", log_id.index),
            Ok(Err(other)) => other.to_string(),
            Err(error) => error.to_string(),
        });
        timeout(TIMEOUT, async { tokio::join!(told.collect(), member(&mut self.asked)).0 }).await.expect("an end")
    }
}

fn singly(indices: Range<u64>) -> Vec<Append> {
    indices.map(|index| append(index..index + 1, 0)).collect()
}

#[tokio::test]
async fn sixteen_appends_are_in_flight_after_the_first_and_are_reported_in_order() {
    let mut script = Script::new().await;
    let member = async |asked: &mut Asked| {
        asked.next(0).await(Ok(SUCCESS));
        let mut waiting = vec![asked.next(0).await];
        for _ in 1..16 {
            waiting.push(asked.next(3).await);
        }
        waiting.into_iter().rev().for_each(|answer| answer(Ok(SUCCESS)));
    };
    assert_eq!(script.run(singly(1..18), member).await, (1..18).map(|index| index.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_conflict_is_reported_unless_the_append_may_have_overtaken_another() {
    let mut script = Script::new().await;
    let lacking = async |asked: &mut Asked| asked.next(0).await(Ok(CONFLICT));
    assert_eq!(script.run(singly(5..9), lacking).await, ["conflict at 4"]);
    let overtaken = async |asked: &mut Asked| {
        asked.next(0).await(Ok(SUCCESS));
        let second = asked.next(0).await;
        asked.next(3).await(Ok(CONFLICT));
        second(Ok(SUCCESS));
    };
    assert_eq!(script.run(singly(5..8), overtaken).await, ["5", "6"]);
}

/// It ends without an outcome. The request's own timeout, which is later, would be reported as an error.
#[tokio::test]
async fn a_heartbeat_is_given_up_before_the_member_would_stand() {
    let mut script = Script::with(|builder| builder.config(Config { election_timeout_min: 400, ..patient() })).await;
    script.b = script._running.1.raft().network().new_heartbeat_client(id("b"), &Nothing::new()).await;
    assert_eq!(script.run(vec![append(5..5, 0)], async |_silent| {}).await, [""; 0]);
}

#[tokio::test]
async fn appends_to_a_silent_member_end_with_the_lead() {
    for stops in [true, false] {
        let mut script = Script::new().await;
        let raft = script._running.1.raft().clone();
        let mut unanswered = Vec::new();
        let member = async |asked: &mut Asked| {
            unanswered.push(asked.next(0).await);
            if stops {
                raft.stop().await;
            } else {
                let later = Append { vote: Vote::new_committed(9, id("c")), ..append(0..0, 0) };
                raft.append_entries(later).await.expect("it runs").expect("it follows");
            }
        };
        assert_eq!(script.run(singly(5..6), member).await, [""; 0]);
    }
}

/// Openraft itself does not count the reply to entry 6 for the empty append, which it made later.
#[tokio::test]
async fn an_entry_is_reported_although_the_empty_append_behind_it_fails() {
    let mut script = Script::new().await;
    let member = async |asked: &mut Asked| {
        asked.next(0).await(Ok(SUCCESS));
        let (entry, empty) = (asked.next(0).await, asked.next(3).await);
        entry(Ok(SUCCESS));
        empty(Err("it has gone"));
    };
    let told = script.run(vec![append(5..6, 0), append(6..7, 0), append(7..7, 0)], member).await;
    assert_eq!(told[..2], ["5", "6"]);
    assert!(matches!(&told[2..], [failure] if failure.contains("it has gone")), "{told:?}");
}

#[tokio::test]
async fn the_news_of_a_commit_goes_with_the_next_entries_and_long_appends_are_split() {
    let mut script = Script::new().await;
    let member = async |asked: &mut Asked| {
        asked.next(0).await(Ok(SUCCESS));
        let first = asked.0.recv().await.expect("one half").1;
        let second = asked.0.recv().await.expect("the other").1;
        for reply in [first, second] {
            reply.send(Ok(SUCCESS)).expect("it waits");
        }
    };
    let appends = vec![append(5..6, 0), append(6..6, 0), append(6..10, 400_000)];
    assert_eq!(script.run(appends, member).await, ["5", "7", "9"]);
}

#[tokio::test]
async fn a_member_that_refuses_a_kind_or_a_format_gets_another() {
    const UNKNOWN: &str = "its message cannot be decoded: unknown request kind 3: the sender runs a newer version";
    let mut script = Script::new().await;
    let old = async |asked: &mut Asked| {
        asked.next(0).await(Ok(SUCCESS));
        let second = asked.next(0).await;
        asked.next(3).await(Err(UNKNOWN));
        second(Ok(SUCCESS));
    };
    assert_eq!(script.run(singly(5..8), old).await, ["5", "6"]);
    let one_at_a_time = async |asked: &mut Asked| {
        for _ in 0..3 {
            asked.next(0).await(Ok(SUCCESS));
        }
    };
    assert_eq!(script.run(singly(7..10), one_at_a_time).await, ["7", "8", "9"]);
    let damaged = "its message cannot be decoded: it is damaged";
    assert_eq!(script.run(singly(10..11), async |asked| asked.next(0).await(Err(damaged))).await, [""; 0]);
    let told = script.run(singly(10..11), async |asked| asked.next(2).await(Err(damaged))).await;
    assert!(told[0].contains("the types of the two nodes do not fit"), "{told:?}");
}

#[tokio::test]
async fn a_single_append_is_answered_when_all_its_parts_are() {
    let Script { mut b, mut asked, _running } = Script::new().await;
    let member = async {
        asked.next(0).await(Ok(SUCCESS));
        asked.next(0).await(Ok(SUCCESS));
    };
    let (reply, ()) = tokio::join!(b.append_entries(append(6..10, 400_000), RPCOption::new(TIMEOUT)), member);
    assert_eq!(reply.expect("answered"), Ok(Some(at(9))));
}

#[tokio::test]
async fn an_append_that_arrives_early_waits_for_the_one_before_it() {
    let [a, b] = clusters().await;
    let _follower = replica(&b, |builder| builder.config(patient())).await;
    let send = async |kind: &[u8], Append { vote, prev_log_id, entries, leader_commit }| {
        let body = postcard::serialize_with_flavor(&(vote, prev_log_id, leader_commit, &entries[0]), kind.to_vec());
        a.request(b.node(), GROUP, body.expect("written"), TIMEOUT).await.expect("answered").body
    };
    assert_eq!(send(&[0], append(0..1, 0)).await, SUCCESS);
    let (third, second) = tokio::join!(biased; send(&[3, 0], append(2..3, 0)), send(&[0], append(1..2, 0)));
    assert_eq!([second, third], [SUCCESS; 2]);
    assert_eq!(send(&[3, 0], append(9..10, 0)).await, CONFLICT, "it does not wait for ever");
}

/// One at a time, a write would wait for the rest of the round trip before it, and then for its own.
#[test]
fn every_write_takes_one_round_trip_while_others_are_in_flight() {
    const ONE_WAY: Duration = Duration::from_millis(20);
    async fn serve(node: SimNode) -> Result<(), Failure> {
        let cluster = node.start(node.builder()).await?;
        let serving = Replica::start(&cluster, &store()).await?;
        serving.found(&node.names()).await?;
        node.sleep(Duration::from_secs(5)).await;
        if serving.status().leader == Some(serving.raft().id()) {
            let timed = async |number: u32| {
                node.sleep(ONE_WAY / 2 * number).await;
                let began = Instant::now();
                write(&serving, "k", Vec::new()).await.map(|()| began.elapsed())
            };
            let took = futures_util::future::try_join_all((0..20).map(timed)).await?;
            *node.shared::<std::sync::Mutex<Vec<Duration>>>().lock().expect("nobody panics") = took;
        }
        std::future::pending().await
    }
    Simulation::new(3)
        .over(LinkModel::lan().with_latency(Latency::Constant(ONE_WAY)))
        .sharing(std::sync::Mutex::<Vec<Duration>>::default)
        .system(serve)
        .then_quiet(Duration::from_secs(8))
        .at_the_end("each took one round trip", |end| {
            let took = end.shared::<std::sync::Mutex<Vec<Duration>>>().lock().expect("nobody panics").clone();
            let is_one = |took: &Duration| (2 * ONE_WAY..5 * ONE_WAY / 2).contains(took);
            if took.len() == 20 && took.iter().all(is_one) { Ok(()) } else { Err(format!("{took:?}")) }
        })
        .seeds(0..2)
        .run();
}
