//! Wrong settings and failing services give a clear error, and other shards go on.

use cluster_manager::internal::shards::hash;
use cluster_manager::{
    Cluster, ClusterConfig, Fate, HandlerError, Headers, Profile, StreamOptions, TypedRequest as _, stream_fn,
};
use cluster_shards::{Service, Shard, ShardError, Shards};
use cluster_testkit::internal::name_of;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fleet::{Ask, COUNT, Fleet, P, S};

#[test]
fn members_that_disagree_on_the_number_of_shards_never_both_serve() {
    let mut fleet = Fleet::new(1, false);
    let other = fleet.start(4, 8);
    fleet.world.run_for(2 * P);
    assert!(fleet.health().to_string().contains("give all members the same number"));
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 1);
    let error = fleet.world.block_on(other.ask("k", Ask::Count, S)).unwrap_err();
    assert!(error.to_string().contains("into 32 shards, and this node into 8"), "{error}");
    fleet.world.leave(3);
    assert_eq!(fleet.world.block_on(other.ask("k", Ask::Count, P)).unwrap(), 1);
}

/// The bytes are those of 0.9.0, and follow from `docs/dev/wire.md`.
#[test]
fn a_shard_is_taken_only_from_a_stream_that_says_that_it_is_an_offer() {
    let mut fleet = Fleet::new(2, false);
    let shard = fleet.caller.shard_of(fleet.key_at(3));
    let fingerprint = hash(format!("1 {COUNT} counts").as_bytes());
    let offer = [&fingerprint.to_le_bytes()[..], &shard.to_le_bytes(), &7_u64.to_le_bytes()].concat();
    let cluster = fleet.world.cluster(0).clone();
    // No header, an unknown purpose, and an urgent offer.
    for (purpose, confirmation) in [(None, None), (Some([9, 1, 0]), None), (Some([0, 1, 0]), Some(1))] {
        let mut headers = Headers::new();
        if let Some(purpose) = purpose {
            headers.insert("cluster-shards", purpose).unwrap();
        }
        let answer = fleet.world.block_on(async {
            let options = StreamOptions::new(S).with_headers(headers);
            let mut stream = cluster.open_stream(&name_of(4), Ask::CHANNEL, options).await.unwrap();
            stream.write_all(&offer).await.ok()?;
            stream.flush().await.ok()?;
            stream.read_u8().await.ok()
        });
        assert_eq!(answer, confirmation, "{purpose:?}");
    }
}

#[test]
fn without_a_serving_member_a_request_is_not_sent() {
    let error = Fleet::new(0, false).ask("k", Ask::Count, S).unwrap_err();
    assert!(error.fate() == Fate::NotSent && error.to_string().ends_with("no member serves the group"), "{error}");
}

#[test]
fn a_load_that_fails_or_hangs_is_reported_and_repeated() {
    for (end, words) in [(Ask::Fail, "loading failed: the store is down"), (Ask::Hang, "loading did not end within 5s")]
    {
        let mut fleet = Fleet::new(0, false);
        let keys = fleet.keys();
        fleet.script.lock().unwrap().loads.insert(7, end);
        fleet.start(3, COUNT);
        fleet.world.run_for(P);
        let error = fleet.ask(&keys[7], Ask::Count, S).unwrap_err();
        assert!(error.fate() == Fate::NotSent && error.to_string().contains(words), "{error}");
        assert!(fleet.health().to_string().contains(words));
        assert_eq!(fleet.ask(&keys[8], Ask::Count, S).unwrap(), 1);
        fleet.script.lock().unwrap().loads.clear();
        assert!(fleet.outage(&keys[7]) <= P + S);
    }
}

#[test]
fn the_state_survives_a_rejection_and_a_caller_that_gives_up_but_no_failure() {
    let mut fleet = Fleet::new(1, false);
    assert_eq!(fleet.ask("k", Ask::Slow, S / 2).unwrap_err().fate(), Fate::MaybeDelivered);
    assert_eq!(fleet.ask("k", Ask::Reject, S).unwrap_err().fate(), Fate::NotSent);
    assert_eq!(fleet.ask("k", Ask::Count, S).unwrap(), 3);
    for ask in [Ask::Fail, Ask::Hang] {
        assert_eq!(fleet.ask("k", ask, S).unwrap_err().fate(), Fate::MaybeDelivered);
        assert_eq!(fleet.ask("k", Ask::Count, 2 * P).unwrap(), 1);
    }
}

/// Answers with its token.
struct Panicking;

impl Service for Panicking {
    type Request = Ask;
    type State = ();

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn handle(&self, shard: &Shard, (): &mut (), ask: Ask) -> Result<u64, HandlerError> {
        assert!(matches!(ask, Ask::Count), "on purpose");
        Ok(shard.token())
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn bad_groups_are_refused_and_a_panic_reloads_only_its_shard() {
    // With the 1.5 s of `local`, a stall of a busy machine would end every term.
    let builder = Cluster::local("a", &Cluster::local_authority("test").unwrap());
    let cluster =
        builder.configure(|config| config.swim = ClusterConfig::new(Profile::Lan).swim).start().await.unwrap();
    cluster.set_roster("a".parse().unwrap()).unwrap();
    for name in ["", "a\u{1f}b", &"x".repeat(65)] {
        assert!(matches!(Shards::<Ask>::new(&cluster, name, 1), Err(ShardError::Name(_))));
    }
    for count in [0, 65_537] {
        assert!(matches!(Shards::<Ask>::new(&cluster, "g", count), Err(ShardError::Count(_))));
    }
    let shards = Shards::new(&cluster, "g", COUNT).unwrap();
    shards.serve(Panicking, 1).unwrap();
    assert!(matches!(shards.serve(Panicking, 1), Err(ShardError::ChannelTaken(_))));
    let token = async |key| shards.ask(key, Ask::Count, 60 * S).await.unwrap();
    let before = [token("a").await, token("b").await];
    assert!(shards.ask("a", Ask::Fail, 60 * S).await.unwrap_err().to_string().contains("it panicked"));
    assert!(token("a").await > before[0] && token("b").await == before[1]);
    assert!(cluster.shutdown(20 * S).await.is_clean());
}

#[tokio::test]
async fn a_group_that_finds_its_streams_taken_leaves_no_handler_behind() {
    let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
    cluster.router().on_stream(Ask::CHANNEL, stream_fn(|_, _| async {})).unwrap();
    let shards = Shards::new(&cluster, "g", COUNT).unwrap();
    assert!(matches!(shards.serve(Panicking, 1), Err(ShardError::ChannelTaken(_))));
    assert_eq!(cluster.router().answer(|_, _: Ask| async { Ok(0) }), Ok(()));
}
