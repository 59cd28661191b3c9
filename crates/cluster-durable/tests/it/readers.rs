//! Many readers of one key, and states that grow.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_manager::types::Seed;
use cluster_testkit::StoreFault;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::fleet::{Fleet, MS, S, Step, append};

fn revision(fleet: &mut Fleet) -> Option<u64> {
    Some(fleet.world.block_on(fleet.caller.read("k", None, 9 * S)).unwrap().revision)
}

#[test]
fn a_change_reaches_all_readers_of_a_node_in_one_copy_and_they_shut_out_no_other_key() {
    let mut fleet = Fleet::with_shards(1, |_| {});
    fleet.ask("k", &[Step::Grow(100_000)]).unwrap();
    let unless = revision(&mut fleet);
    let before = fleet.world.packets().sent_bytes;
    let readers = Vec::from_iter(
        (0..1_024)
            .map(|_| fleet.spawn(|caller| async move { caller.read("k", unless, 60 * S).await.unwrap().state.len() })),
    );
    fleet.world.run_for(S);
    assert_eq!(fleet.world.block_on(fleet.caller.read("other", Some(0), S)).unwrap().revision, 0);
    fleet.ask("k", &[append("x")]).unwrap();
    assert!(fleet.world.block_on(join_all(readers)).into_iter().all(|len| len == Ok(100_001)));
    let bytes = fleet.world.packets().sent_bytes - before;
    assert!((100_000..150_000).contains(&bytes), "{bytes}");
}

/// A long state takes several round trips, so later writes are acknowledged while it is on its way.
#[test]
fn a_reader_that_joins_a_call_sees_every_write_that_was_acknowledged_before() {
    let mut fleet = Fleet::new();
    let acknowledged = Arc::new(AtomicUsize::new(fleet.ask("k", &[Step::Grow(300_000)]).unwrap()));
    let unless = revision(&mut fleet);
    let mut draws = Seed::new(1).stream();
    let readers = Vec::from_iter((0..200).map(|_| {
        let delay = draws.below(300) as u32 * MS;
        let acknowledged = Arc::clone(&acknowledged);
        fleet.spawn(|caller| async move {
            sleep(delay).await;
            let at_least = acknowledged.load(Ordering::Relaxed).max(300_001);
            caller.read("k", unless, 30 * S).await.unwrap().state.len() >= at_least
        })
    }));
    for _ in 0..20 {
        acknowledged.store(fleet.ask("k", &[append("x")]).unwrap(), Ordering::Relaxed);
    }
    assert!(fleet.world.block_on(join_all(readers)).into_iter().all(|is_current| is_current == Ok(true)));
}

#[test]
fn no_reader_depends_on_one_that_is_not_polled_or_has_another_timeout() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[append("a")]).unwrap();
    let unless = revision(&mut fleet);
    fleet.spawn(|caller| async move {
        let mut stalled = Box::pin(caller.read("k", unless, 6 * S));
        assert!((&mut stalled).now_or_never().is_none());
        sleep(600 * S).await;
    });
    fleet.world.run_for(MS);
    let [mut hasty, mut patient] =
        [S, 60 * S].map(|timeout| fleet.spawn(|caller| async move { caller.read("k", unless, timeout).await }));
    fleet.world.run_for(S);
    assert_eq!(hasty.try_recv().unwrap().unwrap().state, "a");
    // The call that the first reader has begun ends with an error.
    fleet.store.set_fault(Some(StoreFault::Down));
    fleet.world.run_for(8 * S);
    fleet.store.set_fault(None);
    fleet.ask("k", &[append("b")]).unwrap();
    fleet.world.run_for(S);
    assert_eq!(patient.try_recv().unwrap().unwrap().state, "ab");
}

#[test]
fn health_names_a_state_that_has_passed_half_of_its_limit() {
    let mut fleet = Fleet::new();
    // MessagePack begins a long text with five bytes.
    fleet.ask("k", &[Step::Grow(512 * 1024 - 5)]).unwrap();
    assert_eq!(fleet.problem(1, "durable_state_large"), None);
    fleet.ask("k", &[append("x")]).unwrap();
    assert!(fleet.problem(1, "durable_state_large").unwrap().contains("\"k\" takes 524289 bytes"));
}
