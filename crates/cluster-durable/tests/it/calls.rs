//! Messages that call another system: how many run at once, for how long, and how often.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_durable::store;
use cluster_durable::{Durable, DurableError, Entity, Settings, Turn};
use cluster_manager::{Channel, Cluster, HandlerError, Roster};
use outside_tools::sized;
use tokio::time::{Instant, sleep};

use crate::fleet::{Fleet, MS, S, SHARDS, Step, Texts, append, tell};
use crate::node::Log;
use crate::wrapper::Abilities;

#[derive(Default)]
struct Calls {
    running: usize,
    running_max: usize,
    /// With the attempt of each.
    begun: Vec<(Instant, u32)>,
}

/// Its calls may take 12 s, and it gives up after five attempts.
#[derive(Clone, Default)]
struct Mailer(Arc<Mutex<Calls>>);

impl Entity for Mailer {
    const CHANNEL: Channel = Channel(100);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(12);
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        for step in steps {
            match step {
                Step::Tell(key, steps) => turn.send(key, steps),
                Step::Append(more) => text.push_str(&more),
                Step::Reject if turn.attempt() == 5 => text.push_str("gave up"),
                Step::Reject | Step::Panic => {
                    self.0.lock().unwrap().begun.push((Instant::now(), turn.attempt()));
                    return Err(HandlerError::failed("the server is down"));
                }
                Step::Wait(span) => {
                    self.count(|calls| calls.begun.push((Instant::now(), turn.attempt())));
                    self.count(|calls| calls.running += 1);
                    sleep(span).await;
                    self.count(|calls| calls.running -= 1);
                }
                other => unreachable!("{other:?}"),
            }
        }
        Ok(text.len())
    }
}

impl Mailer {
    fn serve(change: impl FnOnce(&mut Settings)) -> (Fleet, Self) {
        let mut fleet = Fleet::without_servers(SHARDS, 2 * MS, Abilities::All);
        change(&mut fleet.settings);
        let mailer = Self::default();
        fleet.start_with(1, mailer.clone(), SHARDS).unwrap();
        fleet.world.run_for(9 * S);
        (fleet, mailer)
    }

    fn count(&self, change: impl FnOnce(&mut Calls)) {
        let calls = &mut *self.0.lock().unwrap();
        change(calls);
        calls.running_max = calls.running_max.max(calls.running);
    }
}

#[test]
fn a_limit_is_used_in_full_and_waiting_for_it_costs_no_attempt() {
    for (limit, count) in [(50, sized(2_000, 10_000)), (1, 40)] {
        let (mut fleet, mailer) = Mailer::serve(|settings| settings.messages_at_once = limit as u32);
        fleet.send_all((0..count).map(|n| tell(n, &[Step::Wait(S / 2)])), 2_000);
        fleet.drain_to(0, (count / limit) as u32 * S / 2 * 103 / 100);
        let calls = mailer.0.lock().unwrap();
        assert_eq!((calls.running_max, calls.begun.len()), (limit, count));
    }
}

#[test]
fn a_limit_of_none_is_refused() {
    let mut fleet = Fleet::new();
    fleet.settings.messages_at_once = 0;
    assert!(
        matches!(fleet.start_with(2, Texts::<1>, SHARDS), Err(DurableError::Invalid(it)) if it.contains("at_once"))
    );
}

#[test]
fn a_message_gets_more_time_than_a_request_and_a_request_outwaits_it() {
    let (mut fleet, _) = Mailer::serve(|_| {});
    assert!(fleet.ask("k", &[Step::Wait(6 * S)]).unwrap_err().to_string().contains("within 5s"));
    fleet.ask("k", &[tell("k", &[Step::Wait(11 * S), append("m")]), tell("other", &[Step::Wait(13 * S)])]).unwrap();
    fleet.world.run_for(S / 10);
    let hasty = fleet.spawn(|caller| async move { caller.ask("k", vec![append("!")], 4 * S).await });
    assert_eq!(fleet.world.block_on(fleet.caller.ask("k", vec![append("r")], 15 * S)).unwrap(), 2);
    assert!(matches!(fleet.world.block_on(hasty).unwrap(), Err(DurableError::Overloaded(_))));
    assert!(fleet.problem(1, "durable_key_overloaded").unwrap().contains("wait for a slow message"));
    fleet.world.run_for(2 * S);
    assert!(fleet.problem(1, "durable_message_fails").unwrap().contains("within 12s"));
}

#[test]
fn a_handler_is_told_its_attempt_across_owners_and_can_give_up() {
    let (mut fleet, mailer) = Mailer::serve(|_| {});
    fleet.ask("sender", &[tell("k", &[Step::Reject])]).unwrap();
    fleet.world.run_for(S / 2);
    fleet.start_with(2, mailer.clone(), SHARDS).unwrap();
    fleet.world.leave(1);
    fleet.drain_to(0, 10 * S);
    let attempts = Vec::from_iter(mailer.0.lock().unwrap().begun.iter().map(|(_, attempt)| *attempt));
    assert_eq!((&*fleet.text("k"), attempts), ("gave up", vec![1, 2, 3, 4]));
}

#[test]
fn a_stop_that_cuts_calls_short_says_so_and_the_next_owner_makes_them_again() {
    let (log, _guard) = Log::capture();
    let (mut fleet, mailer) = Mailer::serve(|_| {});
    fleet.ask("sender", &[tell("k", &[Step::Wait(11 * S)])]).unwrap();
    fleet.start_with(2, mailer.clone(), SHARDS).unwrap();
    fleet.world.run_for(S / 2);
    fleet.world.leave(1);
    fleet.drain_to(0, 30 * S);
    assert_eq!((mailer.0.lock().unwrap().begun.len(), log.text().matches("messages are cut short").count()), (2, 1));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_repeats_of_messages_that_have_failed_together_spread_out() {
    let (mut fleet, mailer) = Mailer::serve(|_| {});
    fleet.send_all((0..300).map(|n| tell(n, &[Step::Panic])), 300);
    fleet.world.run_for(300 * S);
    let calls = mailer.0.lock().unwrap();
    let mut by_second = BTreeMap::<u64, usize>::new();
    for (at, _) in calls.begun.iter().filter(|(_, attempt)| *attempt == 12) {
        *by_second.entry((*at - calls.begun[0].0).as_secs()).or_default() += 1;
    }
    assert!(by_second.values().sum::<usize>() == 300 && by_second.values().all(|count| *count < 45), "{by_second:?}");
}

struct Patient;

impl Entity for Patient {
    const CHANNEL: Channel = Channel(100);
    const TIMEOUT: Duration = Duration::MAX;
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        steps.into_iter().for_each(|_| turn.send("k", Vec::new()));
        sleep(10 * MS).await;
        text.push('x');
        Ok(text.len())
    }
}

#[test]
fn a_group_may_have_no_timeout() {
    let mut fleet = Fleet::without_servers(SHARDS, 2 * MS, Abilities::All);
    fleet.start_with(1, Patient, SHARDS).unwrap();
    let replies = [(); 3].map(|()| fleet.begin("k", &[Step::Delete]));
    assert!(replies.into_iter().all(|reply| fleet.world.block_on(reply).unwrap().is_ok()));
    fleet.drain_to(0, S);
    assert_eq!(fleet.text("k").len(), 6);
}

/// Each message blocks its thread until the other runs too.
struct Meeting(Mutex<usize>, std::sync::Condvar);

impl Entity for Meeting {
    const CHANNEL: Channel = Channel(100);
    type State = bool;
    type Request = bool;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, has_met: &mut bool, is_message: bool) -> Result<(), HandlerError> {
        if !is_message {
            ["a", "b"].into_iter().for_each(|key| turn.send(key, true));
            return Ok(());
        }
        let mut present = self.0.lock().unwrap();
        *present += 1;
        self.1.notify_all();
        *has_met = !self.1.wait_timeout_while(present, 20 * S, |present| *present < 2).unwrap().1.timed_out();
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn the_messages_of_different_keys_run_on_different_threads() {
    let dir = tempfile::tempdir().unwrap();
    let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
    let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
    cluster.set_roster(Roster::new(["a"]).unwrap()).unwrap();
    let keys = Durable::new(&cluster, "meetings", SHARDS).unwrap();
    keys.serve(Meeting(Mutex::new(0), Default::default()), store, Settings::default()).await.unwrap();
    keys.ask("sender", false, 60 * S).await.unwrap();
    for key in ["a", "b"] {
        assert!(keys.read(key, Some(0), 30 * S).await.unwrap().state, "{key}");
    }
}
