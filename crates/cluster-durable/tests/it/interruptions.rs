//! Trouble of the store and planned moves change neither the order of messages, nor their attempts, nor their calls.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_durable::{Entity, Turn};
use cluster_manager::{Channel, HandlerError};
use cluster_testkit::StoreFault;

use crate::fleet::{Copies, Fleet, LATENCY, MS, S, Step, append, tell};
use crate::groups::copy;
use crate::wrapper::Abilities;

const LETTERS: &str = "abcdefghijklmnopqrst";

/// Each `Wait` stands for a call to another system, and its attempt is recorded.
#[derive(Clone, Default)]
struct Billed(Arc<Mutex<Vec<u32>>>);

impl Entity for Billed {
    const CHANNEL: Channel = Channel(100);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(300);
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        for step in steps {
            match step {
                Step::Tell(key, steps) => turn.send(key, steps),
                Step::Send(key, steps, delay) => turn.send_at(key, steps, turn.now() + delay),
                Step::Copy(key, steps, _) => turn.send_to::<Copies>(key, steps),
                Step::Append(more) => text.push_str(&more),
                Step::Wait(span) => {
                    self.0.lock().unwrap().push(turn.attempt());
                    tokio::time::sleep(span).await;
                }
                Step::Reject if turn.attempt() == 1 => return Err(HandlerError::rejected("not at first")),
                Step::Reject => {}
                other => unreachable!("{other:?}"),
            }
        }
        Ok(text.len())
    }
}

struct Trial {
    fleet: Fleet,
    entity: Billed,
    shards: u32,
}

impl Trial {
    fn new(shards: u32, change: impl FnOnce(&mut cluster_durable::Settings)) -> Self {
        let mut fleet = Fleet::without_servers(shards, LATENCY, Abilities::All);
        change(&mut fleet.settings);
        let mut trial = Self { fleet, entity: Billed::default(), shards };
        trial.start(1);
        trial.fleet.world.run_for(12 * S);
        trial
    }

    fn start(&mut self, node: usize) {
        self.fleet.start_with(node, self.entity.clone(), self.shards).unwrap();
    }

    /// Sends each letter to the key `k`, in a message that makes a call first.
    fn send_letters(&mut self, call: Duration, then: impl Fn(&str) -> Option<Step>) {
        let steps = |letter: &str| Vec::from_iter([Step::Wait(call), append(letter)].into_iter().chain(then(letter)));
        self.fleet.send_all(LETTERS.chars().map(|letter| tell("k", &steps(&letter.to_string()))), 100);
    }

    /// Waits until `count` calls have begun.
    fn until_calls(&mut self, count: usize) {
        let calls = &self.entity.0;
        self.fleet.world.run_until(60 * S, |_| calls.lock().unwrap().len() >= count).unwrap();
    }

    /// Stops these servers in order, and starts the next only when they have ended.
    fn replace(&mut self, nodes: &[usize], next: usize) {
        nodes.iter().for_each(|node| self.fleet.world.leave(*node));
        self.fleet.world.run_for(10 * S);
        self.start(next);
    }

    fn set_unreadable(&mut self, is_unreadable: bool) {
        let Fleet { world, store, .. } = &mut self.fleet;
        world.block_on(store.query(move |tables| tables.set_unreadable("k", is_unreadable))).unwrap();
    }

    /// Returns the number of calls, all of which must have been first attempts that raised no alarm.
    fn calls(&mut self, node: usize) -> usize {
        let attempts = self.entity.0.lock().unwrap().clone();
        assert!(attempts.iter().all(|attempt| *attempt == 1), "{attempts:?}");
        for kind in ["durable_message_fails", "durable_message_crashes"] {
            assert_eq!(self.fleet.problem(node, kind), None);
        }
        attempts.len()
    }
}

#[test]
fn a_restart_of_the_store_neither_reorders_nor_repeats_messages_that_send_to_another_group() {
    for (fault, span) in
        [(StoreFault::Down, 200 * MS), (StoreFault::Down, 3 * S), (StoreFault::LostReplies { one_in: 2 }, S)]
    {
        let mut trial = Trial::new(4, |_| {});
        trial.fleet.serve_copies(1, Arc::new(trial.fleet.store.pool(4)));
        trial.send_letters(50 * MS, |letter| Some(copy("c", &[append(letter)])));
        let fleet = &mut trial.fleet;
        fleet.world.run_for(250 * MS);
        fleet.store.set_fault(Some(fault));
        fleet.world.run_for(span);
        fleet.store.set_fault(None);
        fleet.drain_to(0, 30 * S);
        assert_eq!([fleet.text("k"), fleet.copied("c")], [LETTERS; 2], "{fault:?} for {span:?}");
        assert_eq!(trial.calls(1), LETTERS.len());
    }
}

#[test]
fn a_message_waits_for_an_unreadable_state_without_an_attempt_and_holds_up_no_other_key_and_no_move() {
    for has_move in [false, true] {
        let mut trial = Trial::new(1, |settings| {
            settings.cache_bytes = 0;
            settings.messages_at_once = 1;
        });
        // The first message changes nothing, so the second has to read the state.
        let messages = [&[Step::Wait(S)][..], &[Step::Wait(MS), append("a")], &[Step::Wait(MS), append("b")]];
        trial.fleet.send_all(messages.map(|steps| tell("k", steps)), 3);
        trial.fleet.world.run_for(S / 2);
        trial.set_unreadable(true);
        trial.fleet.world.run_for(10 * S);
        assert!(trial.fleet.problem(1, "durable_key_fails").unwrap().contains("\"k\" is unreadable"));
        trial.fleet.ask("sender", &[tell("other", &[append("x")])]).unwrap();
        trial.fleet.drain_to(2, 3 * S);
        if has_move {
            trial.start(2);
            trial.fleet.world.leave(1);
            trial.fleet.world.run_for(2 * S);
            assert_eq!(trial.fleet.caller.owner("k").as_ref(), Some(trial.fleet.world.name(2)));
        }
        trial.set_unreadable(false);
        trial.fleet.drain_to(0, 10 * S);
        assert_eq!(*trial.entity.0.lock().unwrap(), [1, 1, 1]);
        assert_eq!(trial.fleet.text("k"), "ab");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn hundreds_of_unreadable_keys_with_long_messages_hold_up_no_other_key() {
    let mut trial = Trial::new(1, |settings| {
        settings.cache_bytes = 0;
        settings.messages_at_once = 500;
    });
    let fleet = &mut trial.fleet;
    let set_unreadable = |fleet: &mut Fleet, is_unreadable| {
        let set = fleet
            .store
            .query(move |tables| (0..KEYS).for_each(|key| tables.set_unreadable(&key.to_string(), is_unreadable)));
        fleet.world.block_on(set).unwrap();
    };
    // The long messages of so many keys are just above the memory for a backlog.
    const KEYS: usize = 384;
    let long = [Step::Wait(MS), append(&"x".repeat(65_000))];
    // The first messages keep the keys busy until the owner has read the long ones.
    fleet.send_all((0..KEYS).map(|key| tell(key, &[Step::Wait(20 * S)])), KEYS);
    fleet.world.run_for(5 * S);
    fleet.send_all((0..KEYS).map(|key| tell(key, &long)), 12);
    fleet.world.run_for(5 * S);
    set_unreadable(fleet, true);
    fleet.drain_to(KEYS, 30 * S);
    fleet.ask("sender", &[tell("other", &long)]).unwrap();
    fleet.drain_to(KEYS, 30 * S);
    set_unreadable(fleet, false);
    fleet.drain_to(0, 30 * S);
    assert_eq!(*trial.entity.0.lock().unwrap(), [1; 2 * KEYS + 1]);
}

#[test]
fn a_kill_soon_after_a_planned_move_or_another_kill_keeps_the_order() {
    for (is_planned, limit) in [(true, 12 * S), (false, 30 * S)] {
        let mut trial = Trial::new(1, |_| {});
        trial.send_letters(500 * MS, |_| None);
        trial.start(2);
        trial.fleet.world.run_for(S / 2);
        if is_planned {
            trial.fleet.world.leave(1);
        } else {
            trial.fleet.world.crash(1);
        }
        while trial.fleet.caller.owner("k").as_ref() != Some(trial.fleet.world.name(2)) {
            trial.fleet.text("k");
        }
        trial.fleet.world.run_for(1_300 * MS);
        trial.fleet.world.crash(2);
        trial.start(3);
        trial.fleet.text("k");
        trial.fleet.drain_to(0, limit);
        assert_eq!(trial.fleet.text("k"), LETTERS, "planned: {is_planned}");
        assert!(trial.entity.0.lock().unwrap().iter().all(|attempt| *attempt == 1));
        assert!(!is_planned || trial.calls(3) == LETTERS.len() + 1);
    }
}

#[test]
fn a_call_that_one_orderly_stop_after_another_cuts_short_is_not_taken_for_a_crash() {
    let mut trial = Trial::new(1, |_| {});
    trial.fleet.ask("sender", &[tell("k", &[Step::Wait(40 * S)])]).unwrap();
    for node in 1..=4 {
        trial.start(node + 1);
        trial.fleet.world.run_for(S);
        trial.fleet.world.leave(node);
        trial.fleet.world.run_for(8 * S);
    }
    trial.fleet.drain_to(0, 40 * S);
    assert_eq!(trial.calls(5), 5);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn orderly_stops_of_the_only_server_are_not_taken_for_crashes_and_keep_the_order() {
    let steps = [vec![Step::Wait(60 * S), append("a")], vec![append("b")]];
    let messages = steps.clone().map(|steps| tell("k", &steps));
    let timers = steps.map(|steps| Step::Send("k".into(), steps, S));
    // The shutdown's timeout cuts the call short, or else the time to drain does.
    for (sent, drain_time) in [(&messages, 15 * S), (&messages, S), (&timers, 15 * S)] {
        let mut trial = Trial::new(1, |settings| settings.message_drain_time = drain_time);
        trial.fleet.ask("sender", sent).unwrap();
        trial.until_calls(1);
        for node in 1..=4 {
            trial.replace(&[node], node + 1);
            trial.until_calls(node + 1);
            assert_eq!(trial.calls(node + 1), node + 1);
        }
        trial.fleet.drain_to(0, 65 * S);
        assert_eq!((&*trial.fleet.text("k"), trial.calls(5)), ("ab", 5), "{sent:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn orderly_stops_of_all_servers_at_once_are_not_taken_for_crashes() {
    let mut trial = Trial::new(4, |_| {});
    trial.start(2);
    trial.fleet.send_all((0..8).map(|key| tell(key, &[Step::Wait(60 * S)])), 8);
    for round in 1..=3 {
        trial.until_calls(8 * round);
        trial.replace(&[2 * round - 1, 2 * round], 2 * round + 1);
        trial.start(2 * round + 2);
    }
    trial.until_calls(8 * 4);
    assert_eq!([trial.calls(7), trial.calls(8)], [8 * 4; 2]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_orderly_stop_between_crashes_neither_counts_nor_clears_them() {
    let mut trial = Trial::new(1, |_| {});
    trial.fleet.ask("sender", &[tell("k", &[Step::Wait(200 * S)])]).unwrap();
    trial.until_calls(1);
    for node in 1..=4 {
        if node == 3 {
            trial.replace(&[node], node + 1);
        } else {
            trial.fleet.world.crash(node);
            trial.start(node + 1);
        }
        trial.until_calls(node + 1);
    }
    // Only the third crash counts as a failure.
    assert_eq!(*trial.entity.0.lock().unwrap(), [1, 1, 1, 1, 2]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_call_whose_owners_lose_the_store_one_after_another_is_not_taken_for_a_crash() {
    let faults = [StoreFault::Down, StoreFault::LostReplies { one_in: 1 }, StoreFault::Slow(20 * S)];
    for fault in faults {
        let mut fleet = Fleet::without_servers(1, LATENCY, Abilities::All);
        fleet.settings.message_drain_time = 105 * S;
        let entity = Billed::default();
        let pools = Vec::from_iter((1..=4).map(|node| {
            let pool = fleet.store.pool(4);
            fleet.start_on(node, entity.clone(), 1, Arc::new(pool.clone())).unwrap();
            (node, pool)
        }));
        fleet.world.run_for(12 * S);
        fleet.send_all([tell("k", &[Step::Wait(100 * S), append("a")]), tell("k", &[append("b")])], 2);
        fleet.world.run_for(2 * S);
        for calls in 2..=4 {
            let owner = fleet.caller.owner("k").unwrap();
            let (node, pool) = pools.iter().find(|(node, _)| *fleet.world.name(*node) == owner).unwrap();
            pool.set_pool_fault(Some(fault));
            // Only the next owner can answer this.
            fleet.world.block_on(fleet.caller.ask("sender", vec![append("x")], 60 * S)).unwrap();
            fleet.world.run_for(2 * S);
            assert_eq!(*entity.0.lock().unwrap(), vec![1; calls], "{fault:?}");
            // Otherwise the node would be offered the shard again.
            fleet.world.leave(*node);
        }
        fleet.drain_to(0, 105 * S);
        assert_eq!((fleet.text("k"), entity.0.lock().unwrap().clone()), ("ab".into(), vec![1; 4]), "{fault:?}");
    }
}

#[test]
fn long_calls_are_made_once_through_a_rollout_and_back_and_are_not_late() {
    let mut trial = Trial::new(32, |settings| settings.message_drain_time = 60 * S);
    for node in 1..=2 {
        trial.fleet.send_all((0..38).map(|key| tell(key, &[Step::Wait(40 * S)])), 38);
        trial.start(node + 1);
        // The first node hands half of its shards to a newcomer, and the second hands over all as it stops.
        let mut stop = Some(trial.fleet.world.cluster(node).clone());
        for second in 0..50 {
            if let Some(cluster) = stop.take_if(|_| second == [45, 1][node - 1]) {
                trial.fleet.world.spawn_on(node, async move { drop(cluster.shutdown(120 * S).await) });
            }
            let Fleet { world, caller, .. } = &mut trial.fleet;
            world.block_on(caller.ask(&format!("other {second}"), vec![append("x")], S)).unwrap();
            world.run_for(S);
            if second == 36 && node == 1 {
                assert_eq!([1, 2].map(|node| trial.fleet.health(node).problems()), [[""; 0]; 2]);
            }
        }
        assert_eq!((trial.calls(node + 1), trial.fleet.pending()), (38 * node, 0));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_long_call_adds_nothing_to_the_lag_that_the_alert_watches_even_in_a_second_attempt() {
    for steps in [&[Step::Wait(100 * S)][..], &[Step::Reject, Step::Wait(100 * S)]] {
        let mut fleet = Trial::new(1, |_| {}).fleet;
        fleet.ask("sender", &[tell("k", steps)]).unwrap();
        for second in 1..=110 {
            fleet.world.run_for(S);
            let [total, queued] = ["message_lag_seconds", "queue_lag_seconds"].map(|name| fleet.metric(1, name));
            assert!(queued < 3.0 && (second != 99 || total > 95.0), "{queued} of {total} after {second} s");
        }
        assert_eq!(fleet.pending(), 0);
    }
}

#[test]
fn a_shard_whose_successor_dies_during_a_long_call_runs_messages_again() {
    let mut trial = Trial::new(4, |settings| settings.message_drain_time = Duration::MAX);
    trial.fleet.send_all((0..40).map(|n| tell(n % 20, &[Step::Wait(20 * S)])), 40);
    trial.start(2);
    trial.fleet.world.run_for(5 * S);
    trial.fleet.world.crash(2);
    trial.fleet.drain_to(0, 45 * S);
    assert_eq!(trial.calls(1), 40);
}

#[test]
fn twenty_successive_timers_of_50_ms_wait_for_no_poll() {
    let mut fleet = Fleet::on(2 * MS, Abilities::All);
    fleet.world.run_for(3 * S);
    let chain = (0..20).fold(vec![append("x")], |rest, _| vec![Step::Timer("t".into(), rest, 50 * MS)]);
    fleet.ask("k", &chain).unwrap();
    assert!(fleet.drain_to(0, 1_200 * MS) >= 990 * MS);
    assert_eq!(fleet.text("k"), "x");
}
