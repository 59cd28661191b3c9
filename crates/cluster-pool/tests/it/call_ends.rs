//! How a streaming call ends: its result is whole or it fails, and both of the caller's halves learn why.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::calls::{ITEM_LEN_MAX, UntypedCall};
use cluster_pool::peer::OwnedPeer;
use cluster_pool::{
    CallError, Channel, Context, Fate, HandlerError, ItemReceiver, ItemSender, Peer, PeerConfig, PoolConfig, Router,
    StreamingCall, stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const S: Duration = Duration::from_secs(1);

struct Rows;

impl StreamingCall for Rows {
    const CHANNEL: Channel = Channel(1);
    type Request = Bytes;
    type Reply = u32;
}

struct Rig {
    cluster: TestCluster,
    _caller: TestNode,
    server: TestNode,
    peer: OwnedPeer,
}

fn rig<D>(handle: impl Fn(Context, ItemReceiver<Bytes>, ItemSender<u32>) -> D + Send + Sync + 'static) -> Rig
where
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let [caller, server] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
    server.router.on_call::<Rows, _, _>(handle).unwrap();
    let peer = caller.peer(&server, PeerConfig::default());
    Rig { cluster, _caller: caller, server, peer }
}

async fn open<C: StreamingCall>(peer: &Peer) -> (ItemSender<C::Request>, ItemReceiver<C::Reply>) {
    peer.open_call::<C>(None, S).await.unwrap()
}

/// The rows, and how the call has ended.
async fn read_all(rows: &mut ItemReceiver<u32>) -> (Vec<u32>, Result<(), CallError>) {
    let mut read = Vec::new();
    loop {
        match timeout(60 * S, rows.next()).await.expect("the call ends") {
            Ok(Some(row)) => read.push(row),
            end => return (read, end.map(drop)),
        }
    }
}

/// Sends until that fails.
async fn upload(items: &mut ItemSender<Bytes>) -> CallError {
    let item = Bytes::from(vec![0; 2 << 20]);
    for _ in 0..100 {
        if let Err(error) = timeout(60 * S, items.send(&item)).await.expect("a send ends") {
            return error;
        }
    }
    panic!("the sender has not learnt of the end");
}

/// A handler sends one row and returns, and its task sends three more and then calls `end`.
async fn through_a_task(end: fn(ItemSender<u32>)) -> (Vec<u32>, Result<(), CallError>) {
    let tasks = Arc::new(Mutex::new(JoinSet::new()));
    let rig = rig(move |_, _, mut rows| {
        let tasks = Arc::clone(&tasks);
        async move {
            rows.send(&0).await?;
            tasks.lock().unwrap().spawn(async move {
                for row in 1..4 {
                    sleep(S).await;
                    rows.send(&row).await.unwrap();
                }
                end(rows);
            });
            Ok(())
        }
    });
    let (_items, mut rows) = open::<Rows>(&rig.peer).await;
    read_all(&mut rows).await
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_outlives_its_handler_gives_all_items_and_succeeds_only_by_finish() {
    let (rows, end) = through_a_task(ItemSender::finish).await;
    assert_eq!((rows, end.is_ok()), (vec![0, 1, 2, 3], true));
    let ends: [fn(ItemSender<u32>); 2] = [drop, |_rows| panic!("as it was told")];
    for end in ends {
        let (rows, end) = through_a_task(end).await;
        assert_eq!(rows, [0, 1, 2, 3]);
        assert!(matches!(end, Err(CallError::Failed(_))), "{end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_ends_before_its_handler_must_finish_the_sender_or_hand_it_back() {
    for end in ["drop", "abort", "finish", "hand back"] {
        let rig = rig(move |_, _, mut rows| async move {
            let mut task = JoinSet::new();
            task.spawn(async move {
                rows.send(&0).await.unwrap();
                match end {
                    "drop" => drop(rows),
                    "abort" => std::future::pending().await,
                    "finish" => rows.finish(),
                    _ => return Some(rows),
                }
                None
            });
            sleep(S).await;
            task.abort_all();
            drop(task.join_next().await);
            Ok(())
        });
        let (_items, mut rows) = open::<Rows>(&rig.peer).await;
        let (rows, outcome) = read_all(&mut rows).await;
        assert_eq!(rows, [0]);
        match end {
            "finish" | "hand back" => outcome.unwrap(),
            _ => assert!(outcome.expect_err(end).to_string().contains("call `finish`")),
        }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Piece {
    Data(Bytes),
    #[serde(skip_serializing)]
    Unencodable,
}

impl StreamingCall for Piece {
    const CHANNEL: Channel = Channel(3);
    type Request = ();
    type Reply = Self;
}

#[tokio::test(start_paused = true)]
async fn a_result_is_not_whole_if_its_last_item_was_too_long_or_unencodable() {
    let short = || Piece::Data(Bytes::from("short"));
    let lost: [fn() -> Piece; 2] = [|| Piece::Data(Bytes::from(vec![0; ITEM_LEN_MAX])), || Piece::Unencodable];
    for (lost, is_replaced) in lost.into_iter().flat_map(|lost| [(lost, false), (lost, true)]) {
        let call = UntypedCall::served_by::<Piece>(move |_, _, mut pieces| async move {
            pieces.send(&short()).await?;
            if pieces.send(&lost()).await.is_err() && is_replaced {
                pieces.send(&short()).await?;
            }
            Ok(())
        });
        let (_items, mut pieces) = call.typed::<Piece>();
        for _ in 0..=u8::from(is_replaced) {
            assert_eq!(pieces.next().await.unwrap(), Some(short()));
        }
        match pieces.next().await {
            Ok(None) if is_replaced => {}
            Err(CallError::Failed(words)) if !is_replaced => assert!(words.contains("an item is missing"), "{words}"),
            other => panic!("{is_replaced}: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_nobody_reads_ends_at_the_deadline_after_a_whole_result_too() {
    let kept = Arc::new(Mutex::new(None));
    let rig = rig(move |_, items, _| {
        *kept.lock().unwrap() = Some(items);
        std::future::ready(Ok(()))
    });
    let began = tokio::time::Instant::now();
    let (mut items, mut rows) = rig.peer.open_call::<Rows>(Some(5 * S), S).await.unwrap();
    assert_eq!(rows.next().await.unwrap(), None);
    for _ in 0..2 {
        let error = upload(&mut items).await;
        assert!(matches!((&error, began.elapsed().as_secs()), (CallError::Late, 5)), "{error}");
    }
    assert_eq!(rows.next().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_outlives_its_call_fails() {
    for outcome in [Ok(()), Err(HandlerError::failed("no"))] {
        let (kept, is_ok) = (Arc::new(Mutex::new(None)), outcome.is_ok());
        let keeps = Arc::clone(&kept);
        let rig = rig(move |_, _, rows| {
            *keeps.lock().unwrap() = Some(rows);
            std::future::ready(outcome.clone())
        });
        let (_items, mut rows) = rig.peer.open_call::<Rows>(Some(S), S).await.unwrap();
        let end = read_all(&mut rows).await.1;
        assert!(matches!((&end, is_ok), (Err(CallError::Late), true) | (Err(CallError::Failed(_)), false)), "{end:?}");
        let mut sender = kept.lock().unwrap().take().unwrap();
        sleep(S).await;
        sender.send(&1).await.unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_link_is_named_with_its_reason_at_every_read_and_send() {
    let Rig { cluster, _caller, server, peer } = rig(|_, _, mut rows| async move {
        rows.send(&0).await?;
        std::future::pending().await
    });
    let (mut items, mut rows) = open::<Rows>(&peer).await;
    assert_eq!(rows.next().await.unwrap(), Some(0));
    let _killed = server.kill(&cluster);
    for error in [rows.next().await.unwrap_err(), rows.next().await.unwrap_err(), upload(&mut items).await] {
        let words = error.to_string();
        assert!(words.contains("the link to b has ended: "), "{words}");
        assert_eq!(error.fate(), Fate::MaybeDelivered);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_bytes_repeats_its_error() {
    for is_bulk in [false, true] {
        let (rig, has_read) = (rig(async |_, _, _| Ok(())), Arc::new(Notify::new()));
        let may_drop = Arc::clone(&has_read);
        let cut = stream_fn(move |_, mut stream| {
            let may_drop = Arc::clone(&may_drop);
            async move {
                stream.write_all(b"x").await.unwrap();
                may_drop.notified().await;
            }
        });
        rig.server.router.on_stream(Channel(2), cut).unwrap();
        let peer = &rig.peer;
        let opened = if is_bulk { peer.open_bulk(Channel(2), S).await } else { peer.open_stream(Channel(2), S).await };
        let mut stream = opened.unwrap();
        stream.read_u8().await.unwrap();
        has_read.notify_one();
        let first = stream.read_to_end(&mut Vec::new()).await.unwrap_err();
        for _ in 0..2 {
            let again = stream.read_to_end(&mut Vec::new()).await.unwrap_err();
            assert_eq!((again.kind(), again.to_string()), (first.kind(), first.to_string()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_sends_gets_the_outcome_and_loses_no_reply() {
    let ends = [
        (Some(HandlerError::rejected("too many queries")), "too many queries", Fate::NotSent),
        (Some(HandlerError::overloaded("no room")), "no room", Fate::NotSent),
        (Some(HandlerError::failed("the disk is full")), "the disk is full", Fate::MaybeDelivered),
        (None, "the handler panicked", Fate::MaybeDelivered),
    ];
    for (outcome, words, fate) in ends {
        // The handler drops its receiver long before it ends.
        let rig = rig(move |_, _, mut rows| {
            let outcome = outcome.clone();
            async move {
                rows.send(&7).await?;
                sleep(S / 100).await;
                Err(outcome.expect("as it was told"))
            }
        });
        let (mut items, mut rows) = open::<Rows>(&rig.peer).await;
        let (sent, (read, end)) = (upload(&mut items).await, read_all(&mut rows).await);
        assert_eq!(read, [7]);
        for error in [sent, end.unwrap_err(), rows.next().await.unwrap_err(), upload(&mut items).await] {
            assert!(error.to_string().ends_with(words) && error.fate() == fate, "{words}: {error}");
        }
    }
}

/// So fails a handler whose own calls have inherited its deadline. The caller reads only afterwards.
#[tokio::test(start_paused = true)]
async fn a_handler_that_fails_at_its_deadline_is_late() {
    let rig = rig(async |from: Context, _, _| {
        tokio::time::sleep_until(from.deadline().unwrap()).await;
        Err(CallError::Late.into())
    });
    let (_items, mut rows) = rig.peer.open_call::<Rows>(Some(S), S).await.unwrap();
    sleep(2 * S).await;
    assert!(matches!(rows.next().await, Err(CallError::Late)));
    assert_eq!((rig.server.router.stats().cancelled, rig.server.router.stats().failures), (1, 0));
}

/// The same call in a later version of a program.
mod newer {
    pub(super) struct Rows;

    impl cluster_pool::StreamingCall for Rows {
        const CHANNEL: cluster_pool::Channel = cluster_pool::Channel(1);
        type Request = (bool, String);
        type Reply = u32;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_first_item_is_a_mismatch_unless_the_handler_has_replied() {
    for (replies_first, fate) in [(false, Fate::NotSent), (true, Fate::MaybeDelivered)] {
        let rig = rig(move |_, mut items, mut rows| async move {
            if replies_first {
                rows.send(&0).await?;
            }
            items.next().await?;
            Ok(())
        });
        let (mut items, mut rows) = open::<newer::Rows>(&rig.peer).await;
        items.send(&(true, "plan".into())).await.unwrap();
        let error = read_all(&mut rows).await.1.unwrap_err();
        assert_eq!((error.fate(), error.is_mismatch()), (fate, !replies_first), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_deals_with_an_unreadable_first_item_keeps_its_own_outcome() {
    let outcomes = [
        (Ok(()), None),
        (Err(HandlerError::failed("half way")), Some("the remote handler failed: half way")),
        (Err(HandlerError::rejected("no plan")), Some("the call was rejected: no plan")),
    ];
    for (outcome, words) in outcomes {
        let rig = rig(move |_, mut items, _| {
            let outcome = outcome.clone();
            async move {
                items.next().await.unwrap_err();
                outcome
            }
        });
        let (mut items, mut rows) = open::<newer::Rows>(&rig.peer).await;
        items.send(&(true, "plan".into())).await.unwrap();
        assert_eq!(read_all(&mut rows).await.1.err().map(|error| error.to_string()).as_deref(), words);
    }
}

#[tokio::test(start_paused = true)]
async fn each_outcome_is_counted() {
    let rig = rig(|_, mut items, mut rows| async move {
        match &items.next().await?.unwrap_or_default()[..] {
            b"reject" => Err(HandlerError::rejected("no")),
            b"fail" => Err(HandlerError::failed("no")),
            b"panic" => panic!("as it was told"),
            _ => loop {
                rows.send(&0).await?;
                sleep(S).await;
            },
        }
    });
    for order in ["reject", "fail", "panic", "go on"] {
        let (mut items, mut rows) = open::<Rows>(&rig.peer).await;
        items.send(&Bytes::from(order)).await.unwrap();
        assert_eq!(rows.next().await.is_ok(), order == "go on");
    }
    sleep(5 * S).await;
    let stats = rig.server.router.stats();
    assert_eq!((stats.refused, stats.failures, stats.panics, stats.cancelled), (1, 1, 1, 1));
}
