//! Replies that their callers will never fetch.

use std::time::Duration;

use cluster_manager::{Channel, OrderKey, Request, State, request_fn};
use cluster_testkit::{StackConfig, StackWorld};

use crate::{TURN, heap};

const S: Duration = Duration::from_secs(1);
const FETCH: Channel = Channel(100);

#[test]
fn the_replies_to_killed_members_are_freed() {
    let _turn = TURN.lock();
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(8);
    world.run_for(10 * S);
    let fetch = request_fn(|_, seconds| async move {
        tokio::time::sleep(u32::from(seconds[0]) * S).await;
        Ok(vec![0; 256 << 10].into())
    });
    world.cluster(0).router().on_request(FETCH, fetch).unwrap();
    let before = heap();
    for caller in 3..8 {
        for key in 0..100 {
            let from = world.cluster(caller).clone();
            let to = world.name(0).clone();
            // Some handlers end before the verdict, and some after it.
            let request = Request::new(FETCH, vec![[2, 20][key % 2]], 60 * S).with_order_key(OrderKey::of(key));
            world.spawn_on(caller, async move { drop(from.call(&to, request).await) });
        }
        world.run_for(S);
        world.crash(caller);
        world.run_until(15 * S, |world| world.state(0, caller) == Some(State::Failed)).expect("a verdict");
    }
    world.run_for(20 * S);
    assert_eq!(world.cluster(0).router().stats().requests, 500);
    assert!(heap() - before < 4 << 20, "{} MiB stay", (heap() - before) >> 20);
}
