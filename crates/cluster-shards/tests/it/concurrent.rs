//! Requests that share a shard's state, and shards that ask to be loaded anew.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use cluster_manager::HandlerError;
use cluster_shards::{Service, Shard, Shards};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::fleet::{Ask, COUNT, Fleet, S};

pub(crate) struct Shared;

impl Service for Shared {
    type Request = Ask;
    type State = Arc<AtomicU8>;

    async fn load(&self, _: &Shard, passed: Option<Vec<u8>>) -> Result<Self::State, HandlerError> {
        Ok(Arc::new(passed.map_or(0, |bytes| bytes[0]).into()))
    }

    fn share(&self, count: &Self::State, _: &Ask) -> Option<Self::State> {
        Some(Arc::clone(count))
    }

    async fn handle(&self, shard: &Shard, count: &mut Self::State, ask: Ask) -> Result<u64, HandlerError> {
        sleep(2 * S).await;
        match ask {
            Ask::Fail => return Err(HandlerError::failed("as ordered")),
            Ask::Reject => shard.reload("as ordered"),
            Ask::Hang => shard.spawn(async { std::panic::resume_unwind(Box::new("as ordered")) }),
            Ask::Count | Ask::Slow => {}
        }
        Ok(u64::from(count.fetch_add(1, Ordering::Relaxed)) + 1)
    }

    async fn save(&self, _: &Shard, count: Self::State) -> Result<Option<Vec<u8>>, HandlerError> {
        Ok(Some(vec![count.load(Ordering::Relaxed)]))
    }
}

/// Sends the requests at once, and returns the count that the next one finds. The shard may move while they run.
fn count_after(asks: &[Ask], moves: bool) -> u64 {
    let mut fleet = Fleet::new(0, false);
    let [first, _second] = [3, 4].map(|i| {
        fleet.world.start(i, &[0]);
        let cluster = fleet.world.cluster(i).clone();
        fleet.world.block_on(async {
            let shards = Shards::new(&cluster, "counts", COUNT).unwrap();
            shards.serve(Shared, 1).unwrap();
            shards
        })
    });
    fleet.world.run_for(5 * S);
    let key = fleet.key_at(3);
    let asked = join_all(asks.iter().map(|ask| fleet.caller.ask(&key, *ask, 3 * S)));
    let moved = async {
        sleep(S / 10).await;
        first.set_weight(u32::from(!moves));
    };
    fleet.world.block_on(async { tokio::join!(asked, moved) });
    fleet.ask(&key, Ask::Count, 20 * S).unwrap() - 1
}

#[test]
fn shared_requests_run_together_and_a_move_waits_for_them() {
    assert_eq!([false, true].map(|moves| count_after(&[Ask::Count; 20], moves)), [20, 20]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_failure_a_reload_or_a_panic_in_a_task_drops_the_state() {
    for (ask, moves) in
        [(Ask::Fail, false), (Ask::Fail, true), (Ask::Reject, false), (Ask::Reject, true), (Ask::Hang, false)]
    {
        assert_eq!(count_after(&[Ask::Count, ask], moves), 0, "{ask:?}, {moves}");
    }
}
