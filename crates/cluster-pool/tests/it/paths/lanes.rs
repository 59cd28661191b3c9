//! Small requests that share a stream: over lossy paths, and next to a sender that does not read its answers.

use std::time::Duration;

use cluster_testkit::net::LinkModel;
use cluster_transport::Congestion;
use cluster_types::internal::envelope::header;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{ECHO, ms, pair, path};

/// Requests that share a stream wait for what was lost before them. With 1 % loss and a thousand requests a second,
/// most do not notice, and the slowest of a hundred waits for three round trips.
#[tokio::test(start_paused = true)]
async fn losses_hold_up_what_shares_a_stream_for_a_few_round_trips() {
    let pair = pair(1, LinkModel { loss: 0.01, ..path(1_000, ms(10), ms(20)) }, Congestion::Cubic);
    pair.peer.request(ECHO, "there?", ms(5_000)).await.unwrap();
    let mut asking = JoinSet::new();
    for _ in 0..5_000 {
        let peer = pair.peer.clone();
        asking.spawn(async move {
            let began = Instant::now();
            peer.request(ECHO, vec![0; 64], ms(20_000)).await.unwrap();
            began.elapsed()
        });
        tokio::time::sleep(ms(1)).await;
    }
    let mut all = asking.join_all().await;
    all.sort();
    let [half, most] = [2, 100].map(|part| all[all.len() - 1 - all.len() / part]);
    assert!(half <= ms(30) && most <= ms(100), "{half:?}, {most:?}");
}

/// A sender that does not read its answers delays only itself. What is held for it is limited by the credit of a stream
/// in each direction, and it gets its answers when it reads again.
#[tokio::test(start_paused = true)]
async fn a_lane_that_nobody_reads_holds_little_and_delays_nothing_else() {
    let pair = pair(1, path(1_000, ms(1), ms(5)), Congestion::Cubic);
    pair.peer.request(ECHO, "there?", ms(5_000)).await.unwrap();
    let link = pair.a.pool.lease(pair.peer.node()).unwrap();
    let mut lane = link.open_bi().await.unwrap();
    let frame = |kind: u16, body: &[u8]| [&header(kind, body.len())[..], body].concat();
    lane.send.write_all(&frame(75, &[0])).await.unwrap();
    let request = |number: u64| {
        let head = [&ECHO.0.to_le_bytes()[..], &60_000_u32.to_le_bytes(), &number.to_le_bytes()].concat();
        frame(70, &[&[14][..], &head, &[7; 4_000]].concat())
    };
    let mut asked = 0;
    while let Ok(written) = tokio::time::timeout(ms(30_000), lane.send.write_all(&request(asked))).await {
        written.unwrap();
        asked += 1;
    }
    // A mebibyte of answers, one of requests, and what is buffered in between.
    assert!((500..600).contains(&asked), "{asked} requests of 4,000 bytes");
    let began = Instant::now();
    pair.peer.request(ECHO, "well?", Duration::from_secs(5)).await.unwrap();
    assert!(began.elapsed() < ms(10) && !link.is_dead());
    // Each has an envelope, a head of eight bytes with its length, and the echo.
    lane.recv.read_exact(&mut vec![0; asked as usize * (7 + 9 + 4_000)]).await.unwrap();
}
