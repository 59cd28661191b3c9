//! Long and short writes in turn to a reader that lags, which ends a connection of bare quinn-proto 0.11.19.

use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_pool::link::LinkStream;
use cluster_testkit::net::LinkModel;
use cluster_types::Seed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, interval, sleep};

use super::world::{Caller, LONG, MIB, MS, QUICK, Role, S, SLOW, TRICKLE, World};

/// The byte at each position, so that lost or reordered ones show.
const fn byte_at(position: usize) -> u8 {
    (position % 251) as u8
}

/// Writes `total` bytes as events with these lengths, each in a packet of its own.
async fn write(send: &mut (impl AsyncWriteExt + Unpin), lens: &[usize], total: usize, written: &AtomicUsize) {
    let mut pace = interval(2 * MS);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for len in lens.iter().cycle() {
        let from = written.load(Ordering::Relaxed);
        if from == total {
            break;
        }
        pace.tick().await;
        let event = Vec::from_iter((from..total.min(from + len)).map(byte_at));
        send.write_all(&event).await.unwrap();
        written.fetch_add(event.len(), Ordering::Relaxed);
    }
    send.shutdown().await.unwrap();
}

/// Returns when the count has stood still for five seconds.
async fn standstill(written: &AtomicUsize) -> usize {
    loop {
        let before = written.load(Ordering::Relaxed);
        sleep(5 * S).await;
        if written.load(Ordering::Relaxed) == before {
            return before;
        }
    }
}

/// The server echoes the events, and the caller reads none until the writer waits. So each side has a lagging reader.
async fn echo_late(caller: &Caller, stream: LinkStream, lens: &[usize], waits_within: usize) {
    let ((mut recv, mut send), written, total) = (stream.into_split(), AtomicUsize::new(0), waits_within + 100_000);
    let read_late = async {
        let unread = standstill(&written).await;
        assert!(unread <= waits_within, "{lens:?}: {unread} bytes were written");
        assert_eq!(caller.request(QUICK, 4, 5 * S).await.unwrap(), 4);
        let mut echoed = Vec::new();
        recv.read_to_end(&mut echoed).await.unwrap();
        assert!(echoed.into_iter().eq((0..total).map(byte_at)), "{lens:?}");
    };
    tokio::join!(write(&mut send, lens, total, &written), read_late);
}

/// A window in each direction, and the buffer of the server's copy.
const ECHO_HOLDS: usize = 2 * MIB + (16 << 10);

#[tokio::test(start_paused = true)]
async fn the_writer_waits_for_a_lagging_reader_after_one_window() {
    for role in [Role::Member, Role::Client] {
        let mut world = World::new(1, LinkModel::lan());
        let caller = world.caller(role, "caller").await;
        let ((mut recv, mut send), written) = (caller.open(SLOW).await.into_split(), AtomicUsize::new(0));
        let read_late = async {
            let unread = standstill(&written).await;
            assert!((MIB - 2_000..=MIB).contains(&unread), "{role:?}: {unread}");
            world.released.cancel();
            assert_eq!(recv.read_u64().await.unwrap(), 1_100_000);
        };
        tokio::join!(write(&mut send, &[1_000, 20, 20], 1_100_000, &written), read_late);
    }
}

/// Each pattern has long events, with short ones between them.
async fn drawn_patterns(seeds: u64) {
    for number in 0..seeds {
        let seed = Seed::new(super::seed()).derive("pattern", number);
        let mut draws = seed.stream();
        let lens = Vec::from_iter((0..2 + draws.below(30)).map(|n| match n == 0 || draws.below(4) == 0 {
            true => 900 + draws.below(2_000) as usize,
            false => 1 + draws.below(120) as usize,
        }));
        let loss = [0.02, 0.0, 0.1][number as usize % 3];
        let mut world = World::new(seed.get(), LinkModel::lan().with_loss(loss));
        let caller = world.caller([Role::Client, Role::Member][number as usize % 2], "caller").await;
        echo_late(&caller, caller.open(QUICK).await, &lens, ECHO_HOLDS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drawn_pattern_arrives_whole_over_a_lossy_path() {
    drawn_patterns(1).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn many_drawn_patterns_arrive_whole() {
    drawn_patterns(30).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_streams_of_a_large_transfer_may_lag_too() {
    let mut world = World::new(1, LinkModel::lan());
    let Caller::Member(peer) = world.caller(Role::Member, "caller").await else { unreachable!() };
    let ((mut recv, mut send), written) = (peer.open_bulk(SLOW, LONG).await.unwrap().into_split(), AtomicUsize::new(0));
    let read_late = async {
        // The first stripe also carries the head, so it is full within the sixteenth round of 2 MiB.
        assert!((30 * MIB..=32 * MIB).contains(&standstill(&written).await));
        world.released.cancel();
        assert_eq!(recv.read_u64().await.unwrap(), 33 * MIB as u64);
    };
    tokio::join!(write(&mut send, &[1_000, 20, 20], 33 * MIB, &written), read_late);
}

/// The client's reports of what it has read wait behind its uploads, which have used up its memory and its window.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_download_goes_on_while_its_clients_uploads_block_the_connection() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "caller").await;
    let mut download = caller.open(super::world::DOWNLOAD).await;
    let uploads = futures_util::future::join_all((0..40).map(|_| caller.upload(TRICKLE, 2 * MIB)));
    let read = async {
        sleep(5 * S).await;
        assert!(caller.request(QUICK, 4, S).await.is_err(), "the connection is blocked");
        let began = Instant::now();
        assert_eq!(download.read_to_end(&mut Vec::new()).await.unwrap(), 4 * MIB);
        assert!(began.elapsed() < S);
        world.released.cancel();
    };
    tokio::time::timeout(60 * S, async { tokio::join!(uploads, read) }).await.unwrap();
}
