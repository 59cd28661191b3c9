//! What goes wrong with one key stays with that key, and what does not fit the store is refused with its cause.

use std::time::Duration;

use cluster_durable::store::{Store as _, Tables};
use cluster_durable::{Durable, DurableError, Entity, Turn};
use cluster_manager::internal::ClusterInternals;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Channel, Fate, HandlerError};
use cluster_testkit::{SimStore, StoreFault};
use serde::{Deserialize, Serialize};

use crate::fleet::{Fleet, LATENCY, S, SHARDS, Step, Texts, append};

#[test]
fn a_failed_run_changes_nothing_and_keeps_the_uncommitted_request_before_it() {
    let message = |key: &str, len| Step::Send(key.into(), vec![append(&"x".repeat(len))], Duration::ZERO);
    let mut fleet = Fleet::new();
    let loads = fleet.health(1).shard_stats[0].loads;
    for (steps, words) in [
        (vec![Step::Reject], "rejected: not today"),
        (vec![Step::Require("luck".into())], "the handler failed: no luck"),
        (vec![Step::Panic], "the handler panicked: as ordered"),
        (vec![Step::Wait(3_600 * S)], "did not end within 5s"),
        (vec![Step::Grow(1 << 20)], "at most 1048576"),
        (vec![message("", 1)], "a message's key has 0 bytes"),
        (vec![message("other", 1 << 16)], "at most 65536"),
        (vec![message("other", 1); 4_096], "more than 4 MiB"),
    ] {
        fleet.text(words);
        let good = fleet.begin(words, &[append("good")]);
        let bad = fleet.begin(words, &[vec![append("bad"), message("other", 1)], steps].concat());
        let error = fleet.world.block_on(bad).unwrap().unwrap_err();
        assert!(error.to_string().contains(words) && error.fate() == Fate::NotSent, "{error}");
        let is_shown = fleet.problem(1, "durable_key_fails").is_some_and(|text| text.ends_with(&error.to_string()));
        assert_eq!(is_shown, !matches!(error, DurableError::Rejected(_)), "{error}");
        assert_eq!((fleet.world.block_on(good).unwrap().unwrap(), &*fleet.text(words)), (4, "good"));
    }
    fleet.world.run_for(S);
    assert_eq!((&*fleet.text("other"), fleet.health(1).shard_stats[0].loads), ("", loads));
}

#[test]
fn keys_ids_and_requests_past_their_limits_are_refused() {
    let mut fleet = Fleet::new();
    let long = "é".repeat(513);
    for (key, id, len) in
        [("", None, 0), (&long, None, 0), ("k", Some(""), 0), ("k", Some(&long), 0), ("k", None, 1 << 20)]
    {
        assert!(matches!(fleet.ask_with_id(key, id, &[append(&"x".repeat(len))]), Err(DurableError::Invalid(_))));
    }
    assert_eq!(fleet.ask_with_id(&long[2..], Some(&long[2..]), &[append(&"x".repeat(1_000_000))]).unwrap(), 1_000_000);
    assert_eq!(fleet.world.block_on(fleet.caller.ask("k", vec![append("x")], Duration::MAX)).unwrap(), 1);
}

/// A release whose state has another type.
struct Numbers;

impl Entity for Numbers {
    const CHANNEL: Channel = Channel(100);
    type State = usize;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, _: &mut Turn<Self>, count: &mut usize, _: Vec<Step>) -> Result<usize, HandlerError> {
        *count += 1;
        Ok(*count)
    }
}

#[test]
fn a_state_that_cannot_be_decoded_is_an_error_and_is_kept() {
    let mut fleet = Fleet::new();
    fleet.ask("old", &[append("text")]).unwrap();
    fleet.world.leave(1);
    fleet.start_with(2, Numbers, SHARDS).unwrap();
    fleet.world.run_for(10 * S);
    assert!(matches!(fleet.ask("old", &[]), Err(DurableError::Failed(words)) if words.contains("cannot be decoded")));
    assert!(fleet.problem(2, "durable_key_fails").unwrap().contains("\"old\""));
    assert!((0..20).all(|n| fleet.ask(&n.to_string(), &[]).unwrap() == 1));
    fleet.world.crash(2);
    fleet.start(3);
    assert_eq!(fleet.text("old"), "text");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn what_a_later_version_has_written_waits_for_that_version() {
    let mut fleet = Fleet::new();
    fleet.ask("read", &[append("1")]).unwrap();
    fleet.world.crash(1);
    fleet.start_with(2, Texts::<2>, SHARDS).unwrap();
    fleet.ask("read", &[]).unwrap();
    fleet.ask("written", &[append("2"), Step::Send("read".into(), vec![append("m")], 5 * S)]).unwrap();
    fleet.world.crash(2);
    fleet.start(3);
    assert_eq!(fleet.ask("read", &[append("1")]).unwrap(), 2);
    let refused = fleet.ask("written", &[append("1")]);
    assert!(matches!(&refused, Err(DurableError::Unavailable(words)) if words.contains("version 2")), "{refused:?}");
    assert!(fleet.problem(3, "durable_message_fails").unwrap().contains("version 2"));
    fleet.world.crash(3);
    fleet.start_with(4, Texts::<2>, SHARDS).unwrap();
    fleet.world.run_for(70 * S);
    assert_eq!([fleet.text("read"), fleet.text("written")], ["11m", "2"]);
}

#[test]
fn another_number_of_shards_is_refused() {
    let error = display_chain(&Fleet::new().start_with(2, Texts::<1>, 5).unwrap_err());
    assert!(error.contains("\"texts\" with 4 shards, not 5"), "{error}");
}

#[test]
fn after_a_restore_the_owner_drops_its_memory_and_reports_it() {
    for outage in [Duration::ZERO, 20 * S] {
        let mut fleet = Fleet::new();
        fleet.ask("k", &[append("kept")]).unwrap();
        let backup = fleet.store.inspect(Tables::clone);
        fleet.ask("k", &[append("lost")]).unwrap();
        fleet.world.block_on(fleet.store.query(|tables| *tables = backup)).unwrap();
        fleet.store.set_fault(Some(StoreFault::Down));
        fleet.world.run_for(outage);
        fleet.store.set_fault(None);
        assert_eq!(fleet.text("k"), "kept");
        assert!(fleet.problem(1, "durable_store_went_back").is_some() && fleet.stats(1).store_regressions > 0);
    }
}

/// A later release, whose requests have another variant.
struct Newer;

impl Entity for Newer {
    const CHANNEL: Channel = Channel(100);
    const VERSION: u32 = 2;
    type State = String;
    type Request = Vec<String>;
    type Reply = usize;

    async fn handle(&self, _: &mut Turn<Self>, _: &mut String, _: Vec<String>) -> Result<usize, HandlerError> {
        Ok(99)
    }
}

#[test]
fn the_request_of_a_later_version_waits_only_if_its_owner_cannot_read_it() {
    let mut fleet = Fleet::new();
    let cluster = fleet.world.cluster(0).clone();
    let newer = fleet.world.block_on(async { Durable::<Newer>::new(&cluster, "texts", SHARDS) }).unwrap();
    assert_eq!(fleet.world.block_on(newer.ask("k", vec!["Delete".into()], 5 * S)).unwrap(), 0);
    let reply = fleet.spawn(|_| async move { newer.ask("k", vec!["Novel".into()], 30 * S).await });
    fleet.world.run_for(3 * S);
    fleet.start_with(2, Newer, SHARDS).unwrap();
    fleet.world.leave(1);
    assert_eq!(fleet.world.block_on(reply).unwrap().unwrap(), 99);
}

#[test]
fn a_store_that_is_ahead_of_the_voters_names_the_floor_that_mends_it() {
    const FLOOR: u64 = 1 << 52;
    let mut fleet = Fleet::new();
    fleet.ask("k", &[append("kept")]).unwrap();
    let group = fleet.world.block_on(fleet.store.open("texts", SHARDS, 0)).unwrap();
    for shard in 0..SHARDS {
        let token = FLOOR - u64::from(shard.abs_diff(SHARDS / 2));
        fleet.world.block_on(fleet.store.fence(group, shard, token)).unwrap();
    }
    fleet.world.run_for(10 * S);
    let health = fleet.health(0).to_string();
    let floors = Vec::from_iter(health.split("--token-floor ").skip(1));
    assert!(!floors.is_empty() && floors.iter().all(|floor| floor.starts_with(&FLOOR.to_string())), "{health}");
    let voter = fleet.world.cluster(0).clone();
    fleet.world.block_on(voter.recover_roster(voter.roster().unwrap(), &[], Some(FLOOR))).unwrap();
    assert_eq!(fleet.text("k"), "kept");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_with_another_database_serves_nothing_even_if_that_is_older() {
    for is_older in [false, true] {
        let mut fleet = Fleet::new();
        let keys = Vec::from_iter((0..20).map(|n| n.to_string()));
        assert!(keys.iter().all(|key| fleet.ask(key, &[append("kept")]).is_ok()));
        fleet.start(2);
        fleet.world.run_for(10 * S);
        fleet.store = SimStore::new(Tables::default(), LATENCY, 4);
        if is_older {
            fleet.world.block_on(fleet.store.open("texts", SHARDS, 0)).unwrap();
        }
        fleet.start(3);
        fleet.world.crash(1);
        for _ in 0..30 {
            fleet.world.run_for(S);
            assert!(keys.iter().all(|key| fleet.text(key) == "kept"));
        }
        let health = fleet.health(3);
        assert!(!health.is_ready() && health.to_string().contains("another database"), "{health}");
        let group = fleet.world.block_on(fleet.store.open("texts", SHARDS, 0)).unwrap();
        for shard in 0..SHARDS {
            let head = fleet.world.block_on(fleet.store.fence(group, shard, 0)).unwrap();
            assert_eq!(head.token, 0, "the owners of that database, in another cluster, are not fenced out");
        }
        let announced = fleet.world.cluster(0).shard_host("texts").unwrap().stores();
        assert!(announced.iter().any(|entry| entry.value == [&[0][..], &group.origin.to_be_bytes()].concat()));
    }
}

/// A reply that leaves out a field which it needs to be read.
#[derive(Debug, Serialize, Deserialize)]
struct Lossy {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<u8>,
}

impl Entity for Lossy {
    const CHANNEL: Channel = Channel(100);
    type State = String;
    type Request = Vec<Step>;
    type Reply = Self;

    async fn handle(&self, _: &mut Turn<Self>, text: &mut String, _: Vec<Step>) -> Result<Self, HandlerError> {
        text.push('x');
        Ok(Self { items: Vec::new() })
    }
}

#[test]
fn a_reply_that_could_never_be_read_fails_a_request_but_not_a_message() {
    let mut fleet = Fleet::new();
    fleet.ask("a", &[Step::Send("m".into(), Vec::new(), 5 * S)]).unwrap();
    fleet.world.crash(1);
    fleet.start_with(2, Lossy { items: Vec::new() }, SHARDS).unwrap();
    let error = fleet.ask("k", &[]).unwrap_err();
    assert!(matches!(&error, DurableError::Failed(words) if words.contains("missing field `items`")), "{error}");
    fleet.world.run_for(10 * S);
    assert_eq!([fleet.text("k"), fleet.text("m")], ["", "x"]);
}

/// Builds a state with as many levels as its request says.
struct Chains;

#[derive(Default, Serialize, Deserialize)]
struct Chain(Option<Box<Self>>, ());

impl Drop for Chain {
    fn drop(&mut self) {
        while let Some(mut next) = self.0.take() {
            self.0 = next.0.take();
        }
    }
}

impl Entity for Chains {
    const CHANNEL: Channel = Channel(100);
    type State = Chain;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, _: &mut Turn<Self>, chain: &mut Chain, steps: Vec<Step>) -> Result<usize, HandlerError> {
        let [Step::Grow(levels)] = steps[..] else { return Ok(0) };
        *chain = (1..levels).fold(Chain(None, ()), |next, _| Chain(Some(Box::new(next)), ()));
        Ok(levels)
    }
}

#[test]
fn a_state_that_is_nested_too_deeply_fails_its_request_and_ends_no_process() {
    outside_tools::in_child_process(|| {
        let mut fleet = Fleet::new();
        fleet.world.leave(1);
        fleet.start_with(2, Chains, SHARDS).unwrap();
        fleet.world.run_for(10 * S);
        for (levels, limit) in [(200_000, "KiB of stack"), (128, "128 levels")] {
            let error = fleet.ask("chain", &[Step::Grow(levels)]).unwrap_err();
            assert!(matches!(&error, DurableError::Failed(words) if words.contains(limit)), "{error}");
        }
        assert_eq!(fleet.ask("chain", &[Step::Grow(127)]).unwrap(), 127);
    });
}
