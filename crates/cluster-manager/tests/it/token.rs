//! Nodes that are started from a token, and join by themselves.

use std::time::Duration;

use cluster_manager::pool::Role;
use cluster_manager::{Cluster, ClusterBuilder, Feature, Profile, StartError, Token, TokenSource};

async fn node(name: &str, token: &Token) -> ClusterBuilder {
    let source = TokenSource::new(token.clone()).holder(Role::Node(name.parse().unwrap()));
    let node = Cluster::from_token(source, Profile::Local).await.unwrap();
    assert!(node.settings().bind.ip().is_unspecified() && node.settings().bind.port() == 7946);
    node.bind("127.0.0.1:0".parse().unwrap())
}

#[tokio::test]
async fn a_token_and_a_seed_are_enough() {
    let token = Token::generate().unwrap();
    let (a, mut events) = node("a", &token).await.start_subscribed().await.unwrap();
    let b = node("b", &token).await.seeds([a.local_addr()]).start().await.unwrap();
    let joined = async {
        while a.member("b").is_none() {
            events.recv().await.expect("it runs");
        }
    };
    tokio::time::timeout(Duration::from_secs(30), joined).await.expect("b joins by itself");
    assert_eq!(
        (b.this_node().cluster_name().as_str(), b.health().await.tokens),
        ("default", vec![token.fingerprint()])
    );
}

#[tokio::test]
async fn a_node_with_seeds_is_never_ready_before_it_has_joined_and_a_bad_seed_stops_the_start() {
    let token = Token::generate().unwrap();
    let waiting = node("a", &token).await.seeds(["127.0.0.1:0"]).start().await.unwrap();
    assert!(!waiting.health().await.is_ready());
    let wrong = node("a", &token).await.seeds(["http://db"]).start().await;
    assert!(matches!(wrong, Err(StartError::Seed(_))), "{wrong:?}");
}

#[tokio::test]
async fn a_settings_file_keeps_the_bind_address_the_metadata_and_the_features() {
    let source = TokenSource::new(Token::generate().unwrap()).holder(Role::Node("a".parse().unwrap()));
    let node = Cluster::from_token(source, Profile::Local).await.unwrap();
    let node = node.metadata([("role", "store"), ("zone", "old")]).features(Feature::application(1));
    let before = node.settings().clone();
    assert!(before.bind.ip().is_unspecified() && !before.facts.features().is_empty());

    let node = node.apply_toml("expect = 3\nmeta = { zone = 'new' }").unwrap();

    let after = node.settings();
    assert_eq!(after.expect, Some(3));
    assert_eq!(after.bind, before.bind);
    assert_eq!(Vec::from_iter(after.metadata.iter()), [("role", "store"), ("zone", "new")]);
    assert_eq!(after.facts.features(), before.facts.features());
    assert_eq!(after.swim.budget.total(), Duration::from_secs(2), "the profile is still `local`");
}

#[tokio::test]
async fn metadata_adds_to_that_of_a_file_and_of_earlier_calls() {
    let node = node("a", &Token::generate().unwrap()).await.apply_toml("meta = { zone = 'eu', role = 'web' }").unwrap();

    let node = node.metadata([("rack", "7")]).metadata([("role", "store")]);

    let metadata: Vec<_> = node.settings().metadata.iter().collect();
    assert_eq!(metadata, [("rack", "7"), ("role", "store"), ("zone", "eu")]);
}

#[tokio::test]
async fn no_error_of_a_settings_file_repeats_a_token() {
    let token = Token::generate().unwrap();
    let secret = token.reveal();
    for line in
        ["token = \"X\"", "token = X", "X", "bind = 'X'", "roster = ['X:']", "[links]\ntcp = 'X'", "expect = 1 X"]
    {
        let error = node("a", &token).await.apply_toml(&line.replace('X', &secret)).unwrap_err();
        let shown = format!("{error} {error:?}");
        assert!(!shown.contains(&secret[5..25]), "{line}: {shown}");
    }
}
