//! What openraft promises its users holds over links too: their types, their settings, their snapshot data.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Read, Seek};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{Context, HandlerError, request_fn, stream_fn};
use cluster_raft::openraft::alias::VoteOf;
use cluster_raft::openraft::errors::StreamingError;
use cluster_raft::openraft::network::RPCOption;
use cluster_raft::openraft::raft::{AppendEntriesRequest, VoteRequest};
use cluster_raft::openraft::testing::log_id;
use cluster_raft::openraft::{
    ChangeMembers, Config, Entry, EntryPayload, Membership, RaftNetworkFactory, RaftNetworkV2, Snapshot,
    StoredMembership, Vote,
};
use cluster_raft::{Encoding, RaftId, Target, WriteError, config};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

use crate::memory::{Command, File, Flattened, GROUP, Loose, Member, Meta, Tagged, members};
use crate::{MESSAGE_LEN_MAX, Settings, TIMEOUT, founder_stays, patient, until};

const MIB: usize = 1024 * 1024;

/// Three voters with this data about each. The first one leads.
async fn voters(settings: Settings, about: Option<Value>) -> Vec<Member> {
    let all = members::<3>(settings).await;
    let leader = &all[0].raft;
    let form = async {
        leader.initialize(BTreeMap::from([(leader.id(), about.clone())])).await.expect("founded");
        leader.wait(None).applied_index(Some(1), "it leads itself").await.expect("it runs");
        for other in &all[1..] {
            leader.add_learner(other.raft.id(), about.clone(), true).await.expect("it learns");
        }
        let ids: BTreeSet<RaftId> = all.iter().map(|member| member.raft.id()).collect();
        leader.change_membership(ids, false).await.expect("all vote");
    };
    timeout(TIMEOUT, form).await.expect("a group of three");
    all
}

async fn reaches_all(all: &[Member], command: Command) {
    timeout(TIMEOUT, all[0].raft.client_write(command.clone())).await.expect("committed").expect("written");
    until("all have it", async || all.iter().all(|member| member.memory.state().commands.last() == Some(&command)))
        .await;
}

#[tokio::test]
async fn entries_that_postcard_cannot_read_reach_all() {
    let key = || "k".to_owned();
    for command in [
        Command::Tagged(Tagged::Put { key: key(), from: [127, 0, 0, 1].into() }),
        Command::Json(json!({"list": [1, -2.5, null], "map": {}})),
        Command::Json(json!("x".repeat(MESSAGE_LEN_MAX + 1))),
        Command::Flattened(Flattened { fields: BTreeMap::from([(key(), 7)]) }),
        Command::Older { key: key(), ttl: None },
        Command::Newer { key: key(), ttl: 0 },
    ] {
        let all = voters(founder_stays, None).await;
        reaches_all(&all, command).await;
        reaches_all(&all, Command::Plain(1)).await;
    }
}

#[tokio::test]
async fn data_about_members_that_postcard_cannot_read_reaches_all() {
    reaches_all(&voters(founder_stays, Some(json!({"zone": "eu"}))).await, Command::Plain(1)).await;
}

#[test]
fn an_id_is_read_from_a_reader_and_from_a_value() {
    let vote: VoteOf<Loose> = Vote::new(3, "db-1".parse::<RaftId>().expect("a name"));
    let text = serde_json::to_vec(&vote).expect("written");
    assert_eq!(serde_json::from_reader::<_, VoteOf<Loose>>(&text[..]).expect("read"), vote);
    assert_eq!(serde_json::from_value::<VoteOf<Loose>>(json!(vote)).expect("read"), vote);
    assert_eq!(serde_json::from_value::<RaftId>(json!("")).expect("read"), RaftId::default());
    assert!(serde_json::from_value::<RaftId>(json!("not a name")).is_err());
}

async fn target(from: &Member, to: &Member) -> Target<Loose, File> {
    from.raft.network().new_client(to.raft.id(), &None).await
}

/// Sends a snapshot of this length, as a leader would.
#[expect(clippy::result_large_err, reason = "openraft's own error")]
async fn send(
    (from, to): (&Member, &mut Target<Loose, File>),
    len: usize,
    about: Option<Value>,
) -> Result<Meta, StreamingError<Loose>> {
    let (leader, last) = (from.raft.id(), Some(log_id::<Loose>(1, from.raft.id(), 5)));
    let membership =
        Membership::new(vec![BTreeSet::from([leader])], BTreeMap::from([(leader, about)])).expect("it has the voter");
    let meta = Meta { last_log_id: last, last_membership: StoredMembership::new(last, membership) };
    let file = File { bytes: Cursor::new(vec![7; len]), ..File::default() };
    let snapshot = Snapshot { meta: meta.clone(), snapshot: file };
    let sent =
        to.full_snapshot(Vote::new_committed(1, leader), snapshot, std::future::pending(), RPCOption::new(TIMEOUT));
    timeout(TIMEOUT, sent).await.expect("an end").map(|_installed| meta)
}

#[tokio::test]
async fn a_snapshot_with_any_data_about_members_is_installed() {
    let (all, about) = (members::<2>(|builder| builder).await, Some(json!({"zone": "eu"})));
    let sent = send((&all[0], &mut target(&all[0], &all[1]).await), 100, about).await.expect("installed");
    assert_eq!(all[1].memory.state().installed.take().expect("installed").0, sent);
}

/// A writer may complete its work only then.
#[tokio::test]
async fn received_data_is_shut_down_before_it_is_installed() {
    let all = members::<2>(|builder| builder).await;
    send((&all[0], &mut target(&all[0], &all[1]).await), 100, None).await.expect("installed");
    let (_meta, file) = all[1].memory.state().installed.take().expect("installed");
    assert_eq!((file.is_shut_down, file.bytes.position(), file.bytes.into_inner()), (true, 0, vec![7; 100]));
}

/// Returns a reader of this thread's warnings, and a guard that records them while it lives.
fn warnings() -> (impl Fn() -> String, impl Sized) {
    let log = Arc::new(tempfile::tempfile().expect("a file"));
    // With only one dispatcher, tracing disables a callsite for good if another test's thread reaches it first.
    let second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(Arc::clone(&log));
    let read = move || {
        let mut logged = String::new();
        (&*log).rewind().and_then(|()| (&*log).read_to_string(&mut logged)).expect("read");
        logged
    };
    (read, (second, tracing::subscriber::set_default(subscriber.finish())))
}

/// The snapshot is longer than the window, so the sender is still writing when the receiver gives up.
#[tokio::test]
async fn a_full_disk_at_the_receiver_is_told_on_both_sides_and_not_tried_again_at_once() {
    let (log, _logging) = warnings();
    let all = members::<2>(|builder| builder).await;
    let mut b = target(&all[0], &all[1]).await;
    all[1].memory.state().room = Some(MIB as u64);
    let began = Instant::now();
    let error = send((&all[0], &mut b), 80 * MIB, None).await.expect_err("it does not fit");
    assert!(error.to_string().contains("the disk is full"), "{error}");
    assert!(log().contains("the disk is full"), "{}", log());
    all[1].memory.state().room = None;
    send((&all[0], &mut b), 100, None).await.expect("now it fits");
    assert!(began.elapsed() >= Duration::from_secs(1));
}

async fn leave_without_a_handover(leader: &Member) {
    leader.raft.shutdown().await.expect("Raft ends");
    leader.cluster.shutdown(TIMEOUT).await;
}

/// No timeout is reached, so only an early election can bring a leader.
#[tokio::test]
async fn a_voter_stands_early_once_it_is_told_that_it_may() {
    let all = voters(|builder| builder.config(Config { enable_elect: false, ..patient() }), None).await;
    reaches_all(&all, Command::Plain(1)).await;
    for member in &all[1..] {
        member.raft.enable_elect(true);
    }
    leave_without_a_handover(&all[0]).await;
    let leads = async |member: &Member| member.raft.current_leader().await == Some(member.raft.id());
    until("another one leads", async || leads(&all[1]).await || leads(&all[2]).await).await;
}

#[tokio::test]
async fn a_heartbeat_gets_the_time_that_openraft_gives_it() {
    let all = members::<2>(|builder| builder).await;
    all[1].raft.stop().await;
    let tell_the_time = request_fn(|context: Context, _| async move {
        Err(HandlerError::rejected(format!("{} minutes", context.time_left().unwrap_or_default().as_secs() / 60)))
    });
    all[1].cluster.router().on_request(GROUP, tell_the_time).expect("it is free");
    let vote = Vote::new_committed(1, all[0].raft.id());
    let heartbeat = AppendEntriesRequest::<Loose> { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let reply =
        target(&all[0], &all[1]).await.append_entries(heartbeat, RPCOption::new(Duration::from_secs(350))).await;
    let error = reply.expect_err("rejected").to_string();
    assert!(error.contains("5 minutes"), "{error}");
}

/// Openraft logs several lines for each attempt. But a member that returns must hear its leader before it stands.
#[tokio::test]
async fn an_unreachable_member_is_tried_soon_and_then_less_often() {
    let all = members::<2>(|builder| builder).await;
    let delays: Vec<Duration> = target(&all[0], &all[1]).await.backoff().expect("its own").take(30).collect();
    assert!(delays[0] <= Duration::from_millis(100) && delays.iter().sum::<Duration>().as_secs() >= 10, "{delays:?}");
    assert!(delays.iter().all(|delay| delay.as_millis() <= u128::from(config().election_timeout_min)), "{delays:?}");
}

#[tokio::test]
async fn a_voter_that_must_not_stand_does_not_stand_early() {
    let settings: [(Settings, bool); 3] = [
        (|builder| builder.config(Config { enable_elect: false, ..patient() }), false),
        (|builder| builder.config(patient()).early_elections(false), false),
        (|builder| builder.config(patient()), true),
    ];
    for (row, (settings, at_run_time)) in settings.into_iter().enumerate() {
        let all = voters(settings, None).await;
        reaches_all(&all, Command::Plain(1)).await;
        all.iter().filter(|_| at_run_time).for_each(|member| member.raft.enable_elect(false));
        leave_without_a_handover(&all[0]).await;
        let (b, c) = (&all[1], &all[2]);
        assert!(c.cluster.wait_until(|live| live.len() == 2).await);
        // Both have heard the news by the time that "c" has answered.
        let (vote, option) = (VoteRequest::new(Vote::new(0, b.raft.id()), None), RPCOption::new(TIMEOUT));
        target(b, c).await.vote(vote, option).await.expect("answered");
        for member in [b, c] {
            assert!(!member.memory.state().chosen.contains(&member.raft.id()), "row {row}");
        }
    }
}

/// Postcard would read these bytes without an error, as other values.
#[tokio::test]
async fn an_entry_that_postcard_misreads_reaches_all_as_it_is() {
    let named: Settings = |builder| founder_stays(builder).encoding(Encoding::MessagePack);
    for (settings, len) in [(founder_stays as Settings, 0), (founder_stays, MESSAGE_LEN_MAX), (named, 0)] {
        let all = voters(settings, None).await;
        reaches_all(&all, Command::Sparse { text: "x".repeat(len), first: None, second: Some(0) }).await;
    }
}

#[tokio::test]
async fn an_entry_that_the_others_could_not_read_is_refused_when_it_is_proposed() {
    let named: Settings = |builder| founder_stays(builder).encoding(Encoding::MessagePack);
    for settings in [founder_stays, named] {
        let all = voters(settings, None).await;
        let deep = Command::Json((0..300).fold(json!(null), |inner, _| json!([inner])));
        for (command, words) in [(Command::Nested(Some(None)), "as `None`"), (deep, "256 levels")] {
            let written = timeout(TIMEOUT, all[0].raft.client_write(command)).await.expect("an answer");
            let error = written.expect_err("it is not proposed").to_string();
            assert!(error.contains(words), "{error}");
        }
        reaches_all(&all, Command::Nested(Some(Some(1)))).await;
        assert!(all.iter().all(|member| member.memory.state().commands.len() == 1));
    }
}

#[tokio::test]
async fn every_way_of_writing_checks_its_data() {
    let all = voters(founder_stays, None).await;
    let (raft, unreadable) = (&all[0].raft, || Command::Nested(Some(None)));
    let batch = || [Command::Plain(1), unreadable()];
    assert!(matches!(raft.client_write_ff(unreadable(), None).await, Err(WriteError::Unreadable(_))));
    assert!(matches!(raft.client_write_many(batch(), Default::default()).await, Err(WriteError::Unreadable(_))));
    let with_responders = batch().map(|data| (data, None));
    assert!(matches!(raft.write_many(with_responders, Default::default()).await, Err(WriteError::Unreadable(_))));
    assert!(raft.write(unreadable()).is_err());

    raft.client_write_ff(Command::Plain(2), None).await.expect("proposed");
    drop(raft.client_write_many([Command::Plain(3)], Default::default()).await.expect("proposed"));
    raft.write(Command::Plain(4)).expect("readable").await.expect("proposed");
    raft.write_many([(Command::Plain(5), None)], Default::default()).await.expect("proposed");
    reaches_all(&all, Command::Plain(6)).await;
    assert_eq!(all[1].memory.state().commands, [2, 3, 4, 5, 6].map(Command::Plain));
}

#[tokio::test]
async fn data_about_members_that_would_change_on_its_way_is_refused() {
    #[track_caller]
    fn is_refused<T>(outcome: Result<T, impl ToString>) {
        let error = outcome.map(drop).map_err(|error| error.to_string()).expect_err("it is not proposed");
        assert!(error.contains("as `None`"), "{error}");
    }
    let all = members::<2>(founder_stays).await;
    let (raft, a, b) = (&all[0].raft, all[0].raft.id(), all[1].raft.id());
    let null = |id| BTreeMap::from([(id, Some(Value::Null))]);
    is_refused(raft.initialize(null(a)).await);
    raft.initialize(BTreeMap::from([(a, None)])).await.expect("founded");
    raft.wait(Some(TIMEOUT)).applied_index(Some(1), "it leads itself").await.expect("it runs");

    is_refused(raft.add_learner(b, Some(Value::Null), false).await);
    is_refused(raft.change_membership(ChangeMembers::AddNodes(null(b)), false).await);
    is_refused(raft.change_membership_if(ChangeMembers::SetNodes(null(a)), false, []).await);
    let alone = |nodes| Membership::new(vec![BTreeSet::from([a])], nodes).expect("it has the voter");
    is_refused(raft.append_membership(alone(null(a)), EntryPayload::Blank, []).await);
    let nested = EntryPayload::Normal(Command::Nested(Some(None)));
    is_refused(raft.append_membership(alone(BTreeMap::from([(a, None)])), nested, []).await);

    raft.add_learner(b, Some(json!(1)), true).await.expect("it learns");
    reaches_all(&all, Command::Plain(1)).await;
}

#[tokio::test]
async fn a_member_that_gets_entries_of_another_shape_says_what_they_may_lose() {
    let (log, _logging) = warnings();
    let all = voters(founder_stays, None).await;
    reaches_all(&all, Command::Plain(1)).await;
    assert!(!log().contains("serde(rename)"), "{}", log());
    reaches_all(&all, Command::Sparse { text: String::new(), first: None, second: Some(0) }).await;
    assert!(log().contains("serde(rename)"), "{}", log());
}

/// 0.9.0 ends a stream with `PROTOCOL` if it does not know its first byte. A later member ends it with `MISMATCH` if it
/// has other types.
#[tokio::test]
async fn a_stream_is_repeated_without_its_checksum_only_for_a_member_of_0_9_0() {
    for (code, first_bytes) in [(CloseCode::PROTOCOL, &[3, 0, 2][..]), (CloseCode::MISMATCH, &[3, 2])] {
        let all = members::<2>(|builder| builder).await;
        all[1].raft.stop().await;
        let (kinds, mut opened) = tokio::sync::mpsc::channel(8);
        let refusing = stream_fn(move |_context, mut stream: LinkStream| {
            let kinds = kinds.clone();
            async move {
                kinds.try_send(stream.read_u8().await.expect("a kind")).expect("there is room");
                stream.recv.stop(code);
                stream.send.reset(code);
            }
        });
        all[1].cluster.router().on_stream(GROUP, refusing).expect("it is free");
        send((&all[0], &mut target(&all[0], &all[1]).await), 100, None).await.expect_err("refused");
        assert_eq!(std::iter::from_fn(|| opened.try_recv().ok()).collect::<Vec<_>>(), first_bytes);
    }
}

#[tokio::test]
async fn postcard_comes_first_and_a_member_that_reads_neither_format_is_named() {
    let all = members::<2>(|builder| builder).await;
    all[1].raft.stop().await;
    let (kinds, mut asked) = tokio::sync::mpsc::channel(8);
    let refusing = request_fn(move |_context: Context, body: bytes::Bytes| {
        kinds.try_send(body[0]).expect("there is room");
        async { Err(HandlerError::rejected("its message cannot be decoded: it is damaged")) }
    });
    all[1].cluster.router().on_request(GROUP, refusing).expect("it is free");
    let (a, mut b) = (all[0].raft.id(), target(&all[0], &all[1]).await);
    for words in ["another format", "the types of the two nodes do not fit"].repeat(2) {
        let entries =
            vec![Entry { log_id: log_id::<Loose>(1, a, 0), payload: EntryPayload::Normal(Command::Plain(1)) }];
        let vote = Vote::new_committed(1, a);
        let append = AppendEntriesRequest::<Loose> { vote, prev_log_id: None, entries, leader_commit: None };
        let error = b.append_entries(append, RPCOption::new(TIMEOUT)).await.expect_err("refused").to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(std::iter::from_fn(|| asked.try_recv().ok()).collect::<Vec<_>>(), [0, 2, 0, 2]);
}
