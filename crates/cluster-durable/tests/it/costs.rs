//! What the store and the network are asked for.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{Group, Now, Polled, Position, Store, async_trait};
use cluster_durable::{Durable, Entity, Settings, Turn};
use cluster_manager::{Channel, HandlerError};
use cluster_testkit::StoreFault;
use outside_tools::{first_of, sized};

use crate::fleet::{Fleet, MS, S, Step, append, tell};
use crate::load::{offer, probe};
use crate::order::pair;
use crate::wrapper::{Abilities, Intercept, Wrapper};

#[test]
fn a_request_with_its_own_id_for_a_cold_key_takes_two_calls() {
    let mut fleet = Fleet::on(100 * MS, Abilities::All);
    let caller = fleet.caller.clone();
    let ask = async |n: u32| caller.ask_with_id(&n.to_string(), Some("id"), vec![append("x")], 5 * S).await;
    assert_eq!(fleet.world.block_on(offer(1, 9, ask)).median().as_millis() / 100, 2);
}

#[test]
fn a_message_on_an_idle_cluster_waits_for_no_poll() {
    let (mut fleet, _) = pair(2 * MS, Abilities::All);
    let [requests, messages] = fleet.world.block_on(probe(fleet.caller.clone(), 20));
    // The time of a message includes its request.
    assert!(messages.slowest() < 4 * requests.median(), "{:?} and {:?}", messages.slowest(), requests.median());
}

struct Idle<const NUMBER: u16>;

impl<const NUMBER: u16> Entity for Idle<NUMBER> {
    const CHANNEL: Channel = Channel(200 + NUMBER);
    type State = ();
    type Request = ();
    type Reply = ();

    async fn handle(&self, _: &mut Turn<Self>, (): &mut (), (): ()) -> Result<(), HandlerError> {
        Ok(())
    }
}

fn idle_group<const NUMBER: u16>(fleet: &mut Fleet, store: &Arc<dyn Store>) -> Durable<Idle<NUMBER>> {
    let cluster = fleet.world.cluster(0).clone();
    fleet.world.block_on(async {
        let group = Durable::new(&cluster, &NUMBER.to_string(), 4).unwrap();
        group.serve(Idle::<NUMBER>, Arc::clone(store), Settings::default()).await.unwrap();
        group
    })
}

fn serve_idle<const NUMBER: u16>(fleet: &mut Fleet, store: &Arc<dyn Store>) {
    idle_group::<NUMBER>(fleet, store);
}

/// A store that reports this as its number of calls at once.
struct Telling<S>(S, Option<usize>);

#[async_trait]
impl<S: Store> Intercept for Telling<S> {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let mut polled = self.0.poll(after, now).await?;
        polled.calls_at_once = self.1;
        Ok(polled)
    }
}

/// The median time of requests for two groups, whose look-ups and commits keep their one connection busy.
fn median_on_one_connection(calls_at_once: Option<usize>) -> Duration {
    let mut fleet = Fleet::without_servers(4, 10 * MS, Abilities::All);
    let store: Arc<dyn Store> = Arc::new(Wrapper(Telling(fleet.store.pool(1), calls_at_once)));
    let even = idle_group::<0>(&mut fleet, &store);
    let odd = idle_group::<1>(&mut fleet, &store);
    fleet.world.run_for(20 * S);
    let ask = async |number: u32| match number % 2 {
        0 => even.ask_with_id(&number.to_string(), Some("id"), (), 5 * S).await,
        _ => odd.ask_with_id(&number.to_string(), Some("id"), (), 5 * S).await,
    };
    let outcomes = fleet.world.block_on(offer(300, 2, ask));
    assert!(outcomes.slowest() < S);
    outcomes.median()
}

#[test]
fn a_request_joins_the_batch_that_waits_for_a_connection() {
    // Otherwise its look-up and its commit each wait for the call of that batch, and then for their own turn.
    let [queued, gathered_late] = [None, Some(1)].map(median_on_one_connection);
    assert!(gathered_late < queued * 3 / 4, "{gathered_late:?} and {queued:?}");
}

#[test]
fn idle_groups_cost_their_store_no_more_than_one() {
    let mut fleet = Fleet::without_servers(4, 40 * MS, Abilities::All);
    let store = Abilities::All.of(fleet.store.pool(4));
    let calls_in_a_minute = |fleet: &mut Fleet| {
        fleet.world.run_for(20 * S);
        let before = fleet.store.usage().queries;
        fleet.world.run_for(60 * S);
        fleet.store.usage().queries - before
    };
    serve_idle::<0>(&mut fleet, &store);
    let of_one = calls_in_a_minute(&mut fleet);
    for serve in [serve_idle::<1>, serve_idle::<2>, serve_idle::<3>] {
        serve(&mut fleet, &store);
    }
    // Four polls a second, and a commit and an expiry every five seconds.
    assert_eq!([of_one, calls_in_a_minute(&mut fleet)], [4 * 60 + 2 * 12; 2]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn each_row_of_a_slow_keys_backlog_is_read_three_times_at_most() {
    for abilities in first_of(1, Abilities::BOTH) {
        for keys in [1, 20] {
            let mut fleet = Fleet::on(2 * MS, abilities);
            let count = sized(4_000, 10_000);
            fleet.send_all((0..count).map(|n| tell(n % keys, &[Step::Wait(20 * MS)])), 500);
            fleet.drain_to(0, 250 * S);
            let reads = fleet.store.usage().rows_read;
            assert!(reads <= 3 * count as u64, "{abilities:?}: {reads} reads of {count} rows for {keys} keys");
        }
    }
}

#[test]
fn a_reader_that_waits_is_sent_an_unchanged_state_only_once() {
    let mut fleet = Fleet::with(|settings| settings.cache_bytes = 300_000);
    fleet.ask("k", &[Step::Grow(200_000)]).unwrap();
    let first = fleet.world.block_on(fleet.caller.read("k", None, 5 * S)).unwrap();
    let idle = fleet.world.packets().sent_bytes;
    fleet.world.run_for(60 * S);
    let before = fleet.world.packets().sent_bytes;
    assert_eq!(fleet.world.block_on(fleet.caller.read("k", Some(first.revision), 60 * S)).unwrap(), first);
    let bytes = fleet.world.packets().sent_bytes - before - (before - idle);
    assert!((150_000..300_000).contains(&bytes), "{bytes}");
}

#[test]
fn a_reader_that_waits_shares_the_commit_of_the_change_and_sees_nothing_before_it() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[]).unwrap();
    let mut reader = fleet.spawn(|caller| async move { caller.read("k", Some(0), 30 * S).await });
    fleet.world.run_for(S / 2);
    let before = fleet.stats(1).commits;
    fleet.store.set_fault(Some(StoreFault::Slow(S / 2)));
    fleet.begin("k", &[append("x")]);
    fleet.world.run_for(S / 4);
    assert!(reader.try_recv().is_err());
    assert_eq!(fleet.world.block_on(reader).unwrap().unwrap().state, "x");
    assert_eq!(fleet.stats(1).commits, before + 1);
}
