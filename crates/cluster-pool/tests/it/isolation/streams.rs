//! Many streams, and many short writes: what they cost, and that their link lives.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_pool::transport::stream_code;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_transport::CloseCode;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::world::{LONG, MIB, MS, QUICK, Role, S, SLOW, TRICKLE, World};

fn path(round_trip_ms: u32) -> LinkModel {
    LinkModel::lan().with_latency(Latency::Constant(MS * round_trip_ms / 2))
}

#[tokio::test(start_paused = true)]
async fn a_short_write_leaves_at_once_whether_alone_or_in_a_burst() {
    for role in [Role::Member, Role::Client] {
        let mut world = World::new(1, path(20));
        let mut stream = world.caller(role, "caller").await.open(QUICK).await;
        let mut next = 0_u32;
        for count in [1, 500, 1, 2, 40, 1] {
            let began = Instant::now();
            for number in next..next + count {
                stream.write_u32(number).await.unwrap();
            }
            for number in next..next + count {
                assert_eq!(stream.read_u32().await.unwrap(), number);
            }
            next += count;
            assert!(began.elapsed() < 25 * MS, "{role:?}: {count} took {:?}", began.elapsed());
        }
    }
}

/// A client's streams share one window, so some of them end while their last writes still wait for it.
#[tokio::test(start_paused = true)]
async fn short_writes_arrive_whole_although_their_half_is_dropped_at_once() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "caller").await;
    world.released.cancel();
    let mut answers = Vec::new();
    for _ in 0..90 {
        let (recv, mut send) = caller.open(SLOW).await.into_split();
        for _ in 0..150 {
            send.write_all(&[7; 100]).await.unwrap();
        }
        send.finish();
        answers.push(recv);
    }
    for mut answer in answers {
        assert_eq!(timeout(10 * S, answer.read_u64()).await.unwrap().unwrap(), 15_000);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_brief_loss_on_a_long_path_ends_no_link() {
    for (role, round_trip_ms, writes_per_ms) in [(Role::Member, 80, 30), (Role::Client, 200, 12)] {
        let mut world = World::new(1, path(round_trip_ms));
        let mut stream = world.caller(role, "caller").await.open(SLOW).await;
        world.released.cancel();
        // This opens the congestion window.
        let mut written = 8 * MIB;
        stream.write_all(&vec![7; written]).await.unwrap();
        let mut lens = [1_000, 20, 20].into_iter().cycle();
        for ms in 0..1_500 {
            world.set_paths(path(round_trip_ms).with_loss(if ms == 800 { 1.0 } else { 0.0 }));
            for len in lens.by_ref().take(writes_per_ms) {
                stream.write_all(&[7; 1_000][..len]).await.unwrap();
                written += len;
                // Each write may get a packet of its own.
                yield_now().await;
            }
            sleep(MS).await;
        }
        stream.send.finish();
        assert_eq!(timeout(60 * S, stream.read_u64()).await.unwrap().unwrap(), written as u64);
    }
}

/// How often the openings of so many streams are polled, if all begin at once and each stream stays for five seconds.
async fn polls_to_open(count: usize) -> usize {
    let mut world = World::new(1, LinkModel::lan());
    world.connections_per_host = 32;
    let (caller, polls) = (world.caller(Role::Client, "caller").await, Arc::new(AtomicUsize::new(0)));
    let calls = (0..count).map(|_| {
        let (caller, polls) = (caller.clone(), Arc::clone(&polls));
        async move {
            let mut opening = Box::pin(caller.open(SLOW));
            let counted = poll_fn(|cx| {
                polls.fetch_add(1, Ordering::Relaxed);
                opening.as_mut().poll(cx)
            });
            let _stream = counted.await;
            sleep(5 * S).await;
        }
    });
    timeout(60 * S, JoinSet::from_iter(calls).join_all()).await.unwrap();
    polls.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn ten_times_as_many_streams_on_further_connections_take_ten_times_the_steps() {
    let (few, many) = (polls_to_open(400).await, polls_to_open(4_000).await);
    assert!(many <= 15 * few, "{few} and {many} polls");
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_is_no_longer_awaited_keeps_no_other_from_a_further_connection() {
    let mut world = World::new(1, LinkModel::lan());
    world.connections_per_host = 2;
    let caller = world.caller(Role::Client, "caller").await;
    let _open = join_all((0..100).map(|_| caller.open(SLOW))).await;
    let mut neglected = Box::pin(caller.open(SLOW));
    assert!(futures_util::poll!(&mut neglected).is_pending());
    timeout(S, join_all((0..99).map(|_| caller.open(SLOW)))).await.unwrap();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn past_a_clients_memory_its_oldest_unread_upload_is_aborted_and_the_link_lives() {
    let mut world = World::new(1, LinkModel::lan());
    // The memory is that of the name, so the oldest may be another process's.
    let [first, caller] = [world.caller(Role::Client, "app").await, world.caller(Role::Client, "app").await];
    let mut short = first.open(SLOW).await;
    short.write_all(b"short").await.unwrap();
    let (mut unread, len) = (Vec::new(), MIB - 100);
    for number in 0..32 {
        let mut stream = if number == 0 { first.open(SLOW).await } else { caller.open(SLOW).await };
        stream.write_all(&vec![7; len]).await.unwrap();
        unread.push(stream);
        sleep(200 * MS).await;
    }
    sleep(5 * S).await;
    assert_eq!(world.stopped_streams(), 0);

    let error = timeout(20 * S, caller.write_events(&[1_000, 20, 20])).await;
    assert!(error.is_err(), "the writer should wait: {error:?}");
    assert_eq!(caller.request(QUICK, 4, S).await.unwrap(), 4);
    assert_eq!(world.stopped_streams(), 1);
    assert_eq!(stream_code(&unread.remove(0).write_u8(0).await.unwrap_err()), Some(CloseCode::OVERLOADED));
    world.released.cancel();
    for (mut stream, len) in unread.into_iter().map(|stream| (stream, len)).chain([(short, 5)]) {
        stream.send.finish();
        assert_eq!(timeout(S, stream.read_u64()).await.unwrap().unwrap(), len as u64);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn past_a_clients_memory_uploads_that_are_read_slowly_wait_and_the_link_lives() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "app").await;
    let uploads = join_all((0..32).map(|_| caller.upload(TRICKLE, 3 * MIB / 2)));
    let events = async {
        sleep(5 * S).await;
        let (mut stream, mut written) = (caller.open(TRICKLE).await, 0);
        for len in [1_000, 20, 20].into_iter().cycle().take(2_700) {
            stream.write_all(&[7; 1_000][..len]).await.unwrap();
            written += len as u64;
            sleep(MS).await;
        }
        stream.send.finish();
        assert_eq!(stream.read_u64().await.unwrap(), written);
    };
    let release = async {
        sleep(20 * S).await;
        world.released.cancel();
    };
    timeout(60 * S, async { tokio::join!(uploads, events, release) }).await.unwrap();
    assert_eq!(world.stopped_streams(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_members_requests_that_are_no_longer_polled_keep_no_stream_from_others() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Member, "caller").await;
    let mut neglected = Vec::from_iter((0..200).map(|_| Box::pin(caller.request(SLOW, 8 << 10, LONG))));
    for request in &mut neglected {
        assert!(futures_util::poll!(tokio::task::coop::unconstrained(request)).is_pending());
    }
    for _ in 0..3 {
        assert_eq!(caller.request(QUICK, 8 << 10, S).await.unwrap(), 8 << 10);
    }
    world.released.cancel();
    assert!(join_all(neglected).await.iter().all(Result::is_ok));
}
