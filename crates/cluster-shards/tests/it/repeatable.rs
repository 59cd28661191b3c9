//! One seed gives one run, also where many tasks wait for the same thing.

use std::sync::{Arc, Mutex};

use cluster_manager::{Channel, HandlerError, TypedRequest};
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

use crate::fleet::{Ask, COUNT, Fleet, P, S};

type Order = Arc<Mutex<Vec<u16>>>;

#[test]
fn requests_that_wait_for_an_owner_are_applied_in_the_same_order_in_each_run() {
    let run = || {
        let mut fleet = Fleet::new(0, false);
        let order = Order::default();
        for number in 0..16 {
            let (caller, order) = (fleet.caller.clone(), Arc::clone(&order));
            fleet.world.spawn_on(0, async move {
                caller.ask("k", Ask::Count, 60 * S).await.unwrap();
                order.lock().unwrap().push(number);
            });
        }
        fleet.world.run_for(S);
        fleet.start(3, COUNT);
        fleet.world.run_for(P);
        order.lock().unwrap().clone()
    };
    let first = run();
    assert_eq!(first.len(), 16);
    assert_eq!(run(), first);
}

#[derive(Serialize, Deserialize)]
struct Ping<const CHANNEL: u16>;

impl<const CHANNEL: u16> TypedRequest for Ping<CHANNEL> {
    const CHANNEL: Channel = Channel(CHANNEL);
    type Reply = ();
}

/// Notes its channel whenever it gives up a shard.
struct Noting<const CHANNEL: u16>(Order);

impl<const CHANNEL: u16> Service for Noting<CHANNEL> {
    type Request = Ping<CHANNEL>;
    type State = ();

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn handle(&self, _: &Shard, (): &mut (), _: Ping<CHANNEL>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn save(&self, _: &Shard, (): ()) -> Result<Option<Vec<u8>>, HandlerError> {
        self.0.lock().unwrap().push(CHANNEL);
        Ok(None)
    }
}

fn serve<const CHANNEL: u16>(fleet: &mut Fleet, i: usize, order: &Order) -> Shards<Ping<CHANNEL>> {
    let cluster = fleet.world.cluster(i).clone();
    fleet.world.block_on(async {
        let shards = Shards::new(&cluster, &CHANNEL.to_string(), 2).unwrap();
        shards.serve(Noting::<CHANNEL>(Arc::clone(order)), 1).unwrap();
        shards
    })
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_groups_of_a_drained_member_move_in_the_same_order_in_each_run() {
    const DRAINS: usize = 12;
    let run = || {
        let mut fleet = Fleet::new(0, false);
        let order = Order::default();
        let _groups = [3, 4].map(|i| {
            fleet.world.start(i, &[0]);
            (serve::<101>(&mut fleet, i, &order), serve::<102>(&mut fleet, i, &order))
        });
        fleet.world.run_for(P);
        for round in 0..DRAINS {
            fleet.world.cluster(3).this_node().set_drained(round % 2 == 0);
            fleet.world.cluster(4).this_node().set_drained(round % 2 == 1);
            fleet.world.run_for(P);
        }
        order.lock().unwrap().clone()
    };
    let first = run();
    assert!(first.len() >= 2 * DRAINS, "{first:?}");
    assert_eq!(run(), first);
}
