//! How many long requests a client may have in flight, and what the server holds of them.

use cluster_pool::client::MaybeUnsent;
use cluster_pool::peer::PeerError;
use cluster_testkit::net::{Bandwidth, LinkModel};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::sleep;

use super::world::{ALL_SLOW, DOWNLOAD, LONG, MIB, QUICK, Role, S, SLOW, World};

#[tokio::test(start_paused = true)]
async fn a_client_may_await_a_request_inside_a_loop_over_buffered_ones() {
    for (count, len, inner_len) in [(12, MIB, 8 << 10), (40, 100_000, 8 << 10), (10, MIB, MIB)] {
        let mut world = World::new(1, LinkModel::lan());
        let caller = world.caller(Role::Client, "app").await;
        let mut replies = stream::iter(0..count).map(|_| caller.request(QUICK, len, 30 * S)).buffered(8);
        let the_loop = async {
            while let Some(reply) = replies.next().await {
                assert_eq!(reply.unwrap(), len);
                assert_eq!(caller.request(QUICK, inner_len, S).await.unwrap(), inner_len);
            }
        };
        // The link is never idle.
        let beside = async {
            loop {
                caller.request(QUICK, 3_000, S).await.unwrap();
            }
        };
        tokio::select! { () = the_loop => {}, () = beside => {} }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_has_336_long_requests_in_handlers_and_its_short_ones_pass_them() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "app").await;
    // After a long reply, the channel's next requests prefer streams of their own.
    caller.request(DOWNLOAD, 0, 10 * S).await.unwrap();
    let beside = async {
        sleep(S).await;
        assert_eq!(world.begun(), 336);
        assert_eq!(caller.request(DOWNLOAD, 0, S).await.unwrap(), 4 * MIB);
        let error = caller.request(QUICK, 5_000, S).await.unwrap_err();
        assert!(error.is_unsent() && error.to_string().contains("as one connection of a client may have"), "{error}");
        assert_eq!(world.clients[0].hosts()[0].avoided_because, None);
        world.released.cancel();
    };
    let (replies, ()) = tokio::join!(join_all((0..400).map(|_| caller.request(SLOW, 5_000, LONG))), beside);
    assert!(replies.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_before_its_admission_is_not_sent() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "app").await;
    let beside = async {
        sleep(2 * S).await;
        let error = caller.request(SLOW, 5_000, S).await.unwrap_err();
        assert!(matches!(&error, PeerError::NotConnected { last, .. } if last.contains("no memory")), "{error}");
        assert!(error.to_string().starts_with("nothing could be sent to"), "the link is sound: {error}");
        assert_eq!((world.begun(), world.clients[0].hosts()[0].avoided_because), (1, None));
        world.released.cancel();
    };
    // The first is admitted, and the second waits with all that may be sent ahead.
    let second = sleep(S).then(|()| caller.request(SLOW, 32 * MIB, LONG));
    let (first, second, ()) = tokio::join!(caller.request(SLOW, MIB, LONG), second, beside);
    assert_eq!((first.unwrap(), second.unwrap()), (0, 0));
    assert_eq!(world.begun(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_no_longer_polled_loses_its_memory_at_its_deadline() {
    let mut world = World::new(1, LinkModel::lan());
    let caller = world.caller(Role::Client, "app").await;
    let neighbour = world.caller(Role::Client, "app").await;
    neighbour.request(QUICK, 0, S).await.unwrap();
    caller.request(QUICK, 0, S).await.unwrap();
    let mut left = Box::pin(caller.request(QUICK, 32 * MIB, S));
    assert!(futures_util::poll!(&mut left).is_pending());
    sleep(2 * S).await;
    assert_eq!(neighbour.request(QUICK, 8 << 10, S).await.unwrap(), 8 << 10);
    assert_eq!(caller.request(QUICK, 8 << 10, S).await.unwrap(), 8 << 10);
    left.await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn on_a_slow_path_a_clients_first_long_requests_arrive_early() {
    let bandwidth = Some(Bandwidth { bytes_per_s: 4 << 20, queue_bytes: 256 << 10 });
    let mut world = World::new(1, LinkModel { bandwidth, ..LinkModel::lan() });
    let caller = world.caller(Role::Client, "app").await;
    world.released.cancel();
    let replies = join_all((0..24).map(|_| caller.request(SLOW, MIB, 2 * S))).await;
    // The path carries eight in that time, of which two or three are cut off.
    assert!(replies.iter().flatten().count() >= 5, "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn a_process_that_stops_in_a_burst_holds_up_no_other_with_its_name() {
    let mut world = World::new(1, LinkModel::lan());
    let [stopping, other] = [world.caller(Role::Client, "app").await, world.caller(Role::Client, "app").await];
    let mut burst = Box::pin(join_all((0..64).map(|_| stopping.request(QUICK, MIB, LONG))));
    assert!(tokio::time::timeout(S / 50, &mut burst).await.is_err());
    assert_eq!(other.request(QUICK, 4 * MIB, S).await.unwrap(), 4 * MIB);
}

/// Eight processes with one certificate send 192 MiB.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_name_holds_64_mib_of_requests_and_the_others_wait_until_all_succeed() {
    let (mut world, mut callers) = (World::new(super::seed(), LinkModel::lan()), Vec::new());
    for _ in 0..8 {
        callers.push(world.caller(Role::Client, "app").await);
    }
    let len = 2 * MIB - 1_000;
    let requests = join_all((0..96).map(|n| callers[n % 8].request(ALL_SLOW[n % 3], len, 60 * S)));
    let beside = async {
        sleep(20 * S).await;
        assert_eq!(world.begun(), 32);
        for caller in &callers {
            caller.request(QUICK, 4, S).await.unwrap();
        }
        world.released.cancel();
    };
    let (replies, ()) = tokio::join!(requests, beside);
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn a_client_has_256_more_short_requests_and_32_mib_on_a_channel() {
    for (lens, begun) in [([vec![5_000; 336], vec![10; 257]].concat(), 336 + 256), (vec![2 * MIB - 1_000; 17], 16)] {
        let mut world = World::new(1, LinkModel::lan());
        let caller = world.caller(Role::Client, "app").await;
        let beside = async {
            sleep(5 * S).await;
            assert_eq!(world.begun(), begun);
            world.released.cancel();
        };
        // The short ones come later, so that they find no stream of their own.
        let request = |len| {
            sleep(S * u32::from(len == 10)).then({
                let caller = &caller;
                move |()| caller.request(SLOW, len, LONG)
            })
        };
        assert!(tokio::join!(join_all(lens.into_iter().map(request)), beside).0.iter().all(Result::is_ok));
    }
}
