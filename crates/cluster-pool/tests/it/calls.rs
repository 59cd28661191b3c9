//! Streaming calls, in which either side sends one item after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_pool::peer::OwnedPeer;
use cluster_pool::{
    CallError, Channel, Context, Fate, HandlerError, ItemReceiver, ItemSender, Peer, Router, StreamingCall, TypedError,
};
use tokio::sync::Notify;

use crate::node::{TIMEOUT, until};
use crate::speakers::{Speaker, in_time, pair};

/// Receives numbers and sends back sums.
struct Sums;

impl StreamingCall for Sums {
    const CHANNEL: Channel = Channel(20);
    type Request = i64;
    type Reply = (i64, String);
}

/// Sends the sum after each number. A few numbers have a special meaning.
async fn add_up(numbers: &mut ItemReceiver<i64>, sums: &mut ItemSender<(i64, String)>) -> Result<(), HandlerError> {
    let mut sum = 0;
    while let Some(number) = numbers.next().await? {
        match number {
            -1 => return Err(HandlerError::rejected("nothing below zero")),
            -2 => return Err(HandlerError::failed("half way")),
            -3 => panic!("as it was told"),
            _ => sum += number,
        }
        sums.send(&(sum, "x".repeat(number as usize))).await?;
    }
    Ok(())
}

fn adding() -> (Speaker, Speaker, OwnedPeer) {
    let (mut a, b) = pair(Router::new());
    let serve = |_: Context, mut numbers, mut sums| async move { add_up(&mut numbers, &mut sums).await };
    b.router.on_call::<Sums, _, _>(serve).unwrap();
    let peer = a.peer(&b);
    (a, b, peer)
}

async fn open(peer: &Peer, lasts: Option<Duration>) -> (ItemSender<i64>, ItemReceiver<(i64, String)>) {
    in_time("a call", peer.open_call::<Sums>(lasts, TIMEOUT)).await.unwrap()
}

#[tokio::test]
async fn both_sides_say_one_thing_after_the_other() {
    let (_a, _b, peer) = adding();
    let (mut numbers, mut sums) = open(&peer, None).await;
    for (number, sum) in [(1, 1), (2, 3), (100_000, 100_003), (0, 100_003)] {
        numbers.send(&number).await.unwrap();
        let (heard, text) = in_time("a sum", sums.next()).await.unwrap().unwrap();
        assert_eq!((heard, text.len()), (sum, number as usize));
    }
    numbers.finish();
    assert_eq!(in_time("its end", sums.next()).await.unwrap(), None, "it went well");
    assert_eq!(sums.next().await.unwrap(), None);
    // A call without any items succeeds, too, even with the longest possible deadline.
    let (numbers, mut sums) = open(&peer, Some(Duration::MAX)).await;
    numbers.finish();
    assert_eq!(in_time("its end", sums.next()).await.unwrap(), None);
}

#[tokio::test]
async fn how_it_ended_is_reported_after_everything_else() {
    let (mut a, b, peer) = adding();
    let ends = [
        (-1, "the call was rejected: nothing below zero", Fate::NotSent),
        (-2, "the remote handler failed: half way", Fate::MaybeDelivered),
        (-3, "the remote handler failed: the handler panicked", Fate::MaybeDelivered),
    ];
    for (number, words, fate) in ends {
        let (mut numbers, mut sums) = open(&peer, None).await;
        numbers.send(&5).await.unwrap();
        numbers.send(&number).await.unwrap();
        assert_eq!(in_time("a sum", sums.next()).await.unwrap().unwrap().0, 5);
        let error = in_time("an end", sums.next()).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.fate()), (words, fate));
    }
    b.router.remove(Sums::CHANNEL);
    let (_numbers, mut sums) = open(&peer, None).await;
    let refused = in_time("an end", sums.next()).await.unwrap_err();
    assert_eq!(
        (refused.to_string().as_str(), refused.fate()),
        ("the call was rejected: the peer has no handler for Sums", Fate::NotSent)
    );
    a.drivers.abort_all();
}

/// Another call on the same channel, whose items have the same form.
struct Echoes;

impl StreamingCall for Echoes {
    const CHANNEL: Channel = Sums::CHANNEL;
    type Request = i64;
    type Reply = (i64, String);
}

#[tokio::test]
async fn a_call_type_mismatch_is_reported_at_the_first_item() {
    let (_a, b, peer) = adding();
    let open = || peer.open_call::<Echoes>(None, TIMEOUT);
    let (mut numbers, mut echoes) = in_time("a call", open()).await.unwrap();
    numbers.send(&5).await.unwrap();
    let error = in_time("an end", echoes.next()).await.unwrap_err();
    let words = "the call was rejected as a type mismatch: 3 bytes are not a Sums: the sender uses a different type on this channel, or a different name for it";
    assert_eq!(error.to_string(), words);

    // If the called side sends the first item, its caller detects the mismatch.
    b.router.remove(Sums::CHANNEL);
    let greet =
        |_, _numbers, mut sums: ItemSender<(i64, String)>| async move { Ok(sums.send(&(0, String::new())).await?) };
    b.router.on_call::<Sums, _, _>(greet).unwrap();
    let (_numbers, mut echoes) = in_time("a call", open()).await.unwrap();
    let error = in_time("the first item", echoes.next()).await.unwrap_err();
    assert!(matches!(error, CallError::Typed(TypedError::OtherType { name: "Echoes", .. })), "{error}");
}

#[tokio::test]
async fn a_deadline_or_a_caller_that_goes_ends_it_over_there() {
    let (mut a, b) = pair(Router::new());
    let (begun, gone) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (begins, told) = (Arc::clone(&begun), Arc::clone(&gone));
    let never = move |_, _numbers, _sums| {
        let told = NotifyOnDrop(Arc::clone(&told));
        begins.notify_one();
        async move {
            let _told = told;
            std::future::pending().await
        }
    };
    b.router.on_call::<Sums, _, _>(never).unwrap();
    let peer = a.peer(&b);
    let (_numbers, mut sums) = open(&peer, Some(Duration::from_millis(200))).await;
    let late = in_time("its deadline", sums.next()).await.unwrap_err();
    assert!(matches!(late, CallError::Late), "{late}");
    in_time("its end over there", gone.notified()).await;
    until("it is counted", || b.router.stats().cancelled == 1).await;

    begun.notified().await;
    let call = open(&peer, None).await;
    in_time("the handler", begun.notified()).await;
    drop(call);
    in_time("its end over there", gone.notified()).await;
}

#[tokio::test]
async fn a_call_is_late_also_if_its_handlers_side_notices_first() {
    let (mut a, b) = pair(Router::new());
    b.router.on_call::<Sums, _, _>(|_, _numbers, _sums| std::future::pending()).unwrap();
    let peer = a.peer(&b);
    let (_numbers, mut sums) = open(&peer, Some(Duration::from_millis(200))).await;
    until("it has ended over there", || b.router.stats().cancelled == 1).await;
    // This refusal arrives after the end of the call.
    peer.request(Channel(999), "", Duration::from_secs(10)).await.unwrap_err();
    let late = sums.next().await.unwrap_err();
    assert!(matches!(late, CallError::Late), "{late}");
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

/// A side that does not read holds up the other one, which has credit for 1 MiB.
#[tokio::test]
async fn a_slow_reader_applies_backpressure_to_the_sender() {
    let (mut a, b) = pair(Router::new());
    let said = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&said);
    let talk = move |_, _numbers, mut sums: ItemSender<(i64, String)>| {
        let count = Arc::clone(&count);
        async move {
            for number in 0..100 {
                sums.send(&(number, "x".repeat(100_000))).await?;
                count.fetch_add(1, Ordering::SeqCst);
            }
            Ok(())
        }
    };
    b.router.on_call::<Sums, _, _>(talk).unwrap();
    let peer = a.peer(&b);
    let (_numbers, mut sums) = open(&peer, None).await;
    let said = &said;
    let many = |count: usize| until("so many", move || said.load(Ordering::SeqCst) >= count);
    many(10).await;
    assert!(tokio::time::timeout(Duration::from_millis(200), many(13)).await.is_err(), "nobody reads");
    for number in 0..100 {
        assert_eq!(in_time("the next", sums.next()).await.unwrap().unwrap().0, number);
    }
    assert_eq!(in_time("the end", sums.next()).await.unwrap(), None);
}

#[tokio::test]
async fn an_item_may_have_4_mib() {
    let (_a, _b, peer) = adding();
    let (mut numbers, mut sums) = open(&peer, None).await;
    // The mark takes two bytes, and the sum and the text's length four each.
    let len = (4 << 20) - 10;
    numbers.send(&len).await.unwrap();
    assert_eq!(sums.next().await.unwrap().unwrap().1.len(), len as usize);
    numbers.send(&(len + 1)).await.unwrap();
    assert!(sums.next().await.unwrap_err().to_string().contains("4194305 bytes"));
}
