//! A shard's own tasks, requests by its number, and the choice of fast failover.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::leaders::StopReason;
use cluster_manager::{Channel, HandlerError, TypedRequest};
use cluster_shards::{Service, Shard, ShardError, Shards};
use serde::{Deserialize, Serialize};

use crate::fleet::{Ask, Fleet, MS, P, S};

/// Adds to the ticks, and returns them.
#[derive(Serialize, Deserialize)]
struct Tick(u8);

impl TypedRequest for Tick {
    const CHANNEL: Channel = Channel(101);
    type Reply = u8;
}

type Log = Arc<Mutex<Vec<&'static str>>>;

struct Timer {
    shards: Shards<Tick>,
    log: Log,
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.log.lock().unwrap().push("the timer ends");
    }
}

struct Clock {
    shards: Shards<Tick>,
    log: Log,
}

impl Service for Clock {
    type Request = Tick;
    type State = u8;
    const FAST_FAILOVER: bool = true;

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<u8, HandlerError> {
        let timer = Timer { shards: self.shards.clone(), log: Arc::clone(&self.log) };
        let index = shard.index();
        shard.spawn(async move {
            loop {
                tokio::time::sleep(S).await;
                let _ = timer.shards.ask_shard(index, Tick(1), S).await;
            }
        });
        Ok(passed.map_or(0, |bytes| bytes[0]))
    }

    async fn handle(&self, _: &Shard, ticks: &mut u8, Tick(more): Tick) -> Result<u8, HandlerError> {
        *ticks += more;
        Ok(*ticks)
    }

    async fn save(&self, shard: &Shard, ticks: u8) -> Result<Option<Vec<u8>>, HandlerError> {
        assert_eq!((shard.term().stop_reason(), shard.count()), (Some(StopReason::Moving), 1));
        self.log.lock().unwrap().push("save");
        Ok(Some(vec![ticks]))
    }
}

fn serve(fleet: &mut Fleet, i: usize, weight: u32, log: &Log) -> Shards<Tick> {
    let cluster = fleet.world.cluster(i).clone();
    fleet.world.block_on(async {
        let shards = Shards::new(&cluster, "clock", 1).unwrap();
        shards.serve(Clock { shards: shards.clone(), log: Arc::clone(log) }, weight).unwrap();
        shards
    })
}

#[test]
fn a_task_asks_its_own_shard_and_ends_before_save_or_with_the_lease() {
    let mut fleet = Fleet::new(2, false);
    let log = Log::default();
    let first = serve(&mut fleet, 3, 1, &log);
    fleet.world.run_for(3_500 * MS);
    let second = serve(&mut fleet, 4, 1, &log);
    fleet.world.run_for(200 * MS);
    first.set_weight(0);
    fleet.world.run_for(2_500 * MS);
    assert_eq!(fleet.world.block_on(second.ask_shard(0, Tick(0), S)).unwrap(), 3 + 2);
    let beyond = fleet.world.block_on(second.ask_shard(1, Tick(0), S));
    assert!(matches!(beyond, Err(ShardError::NoSuchShard { shard: 1, count: 1 })));

    fleet.world.partition(&[4], &[0, 1, 2]);
    fleet.world.run_for(P);
    assert_eq!(*log.lock().unwrap(), ["the timer ends", "save", "the timer ends"]);
}

#[test]
fn a_group_chooses_fast_failover_for_itself_alone() {
    let mut fleet = Fleet::new(2, false);
    serve(&mut fleet, 3, u32::MAX, &Log::default());
    let survivor = serve(&mut fleet, 4, 1, &Log::default());
    fleet.world.run_for(2 * S);
    assert_eq!(survivor.owner("").as_ref(), Some(fleet.world.name(3)));
    let key = fleet.key_at(3);
    fleet.world.crash(3);
    fleet.world.run_for(100 * MS);
    assert_eq!(fleet.world.block_on(survivor.ask_shard(0, Tick(0), 200 * MS)).unwrap(), 0);
    assert!(fleet.ask(&key, Ask::Count, P / 2).is_err(), "the other group waits out its lease");
}

/// Takes this long to wind down.
struct Busy(Duration);

impl Service for Busy {
    type Request = Tick;
    type State = ();

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn handle(&self, _: &Shard, (): &mut (), Tick(tick): Tick) -> Result<u8, HandlerError> {
        Ok(tick)
    }

    async fn wind_down(&self, _: &Shard) {
        tokio::time::sleep(self.0).await;
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_shard_takes_requests_while_it_winds_down_for_half_of_its_timeout_at_most() {
    for (takes, seconds) in [(3 * S, 3), (3_600 * S, 15)] {
        let mut fleet = Fleet::new(2, false);
        let [first, second] = [3, 4].map(|i| {
            let cluster = fleet.world.cluster(i).clone();
            fleet.world.block_on(async {
                let shards = Shards::new(&cluster, "busy", 1).unwrap();
                shards.serve(Busy(takes), u32::from(i == 3)).unwrap();
                shards
            })
        });
        fleet.world.run_for(3 * S);
        second.set_weight(1);
        first.set_weight(0);
        let began = fleet.world.now();
        while second.owner("").as_ref() != Some(fleet.world.name(4)) {
            assert_eq!(fleet.world.block_on(second.ask_shard(0, Tick(7), 200 * MS)).unwrap(), 7);
            fleet.world.run_for(100 * MS);
            assert!(fleet.world.now().since(began) < 60 * S);
            let owner = fleet.world.cluster(3).clone();
            let health = fleet.world.block_on(owner.health()).to_string();
            assert!(!health.contains("does not take it over"), "{health}");
        }
        assert_eq!(fleet.world.now().since(began).as_secs(), seconds);
    }
}
