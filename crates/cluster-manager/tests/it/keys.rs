//! Member keys between real nodes, and for a client.

use std::time::Duration;

use cluster_manager::keys::{KeyBatch, KeyObserver, KeyWatch};
use cluster_manager::pool::identity::Validity;
use cluster_manager::{Authority, Cluster, KeyError, KeyEvent, StartError};
use cluster_testkit::TestNet;

use crate::handle::TIMEOUT;
use crate::observers::client;

pub(crate) async fn member(name: &str, authority: &Authority, seed: Option<&Cluster>) -> Cluster {
    let node = Cluster::local(name, authority).start().await.expect("it starts");
    if let Some(seed) = seed {
        node.join([seed.local_addr().to_string().as_str()]).await.expect("joined");
    }
    node
}

fn words(event: KeyEvent) -> String {
    let KeyEvent::Changed(change) = event else { return "caught up".into() };
    let set = change.set.iter().map(|(key, value)| format!(" {key}={}", value.escape_ascii()));
    let removed = change.removed.iter().map(|key| format!(" -{key}"));
    format!(
        "{}{}{}",
        change.node,
        String::from_iter(set.chain(removed)),
        if change.departed { " departed" } else { "" }
    )
}

async fn next(watch: &mut KeyWatch) -> String {
    tokio::time::timeout(TIMEOUT, watch.next()).await.expect("an event").map_or_else(|| "ended".into(), words)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_newcomer_catches_up_follows_changes_and_sees_keys_go_with_their_member() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = member("a", &authority, None).await;
    let large = (0..10).fold(KeyBatch::new(), |batch, i| batch.set(&format!("large/{i}"), vec![i; 65_536]));
    a.keys().apply(large.set("s/1", "x").set("s/2", "y")).expect("within the limits");
    let b = member("b", &authority, Some(&a)).await;
    let (mut watch, mut own) = (b.keys().watch("s/"), a.keys().watch("none/"));
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a s/1=x s/2=y", "caught up"]);
    assert_eq!(b.keys().get("a", "large/9"), Some(vec![9; 65_536].into()));

    a.keys().apply(KeyBatch::new().remove("s/1").set_for("s/3", "z", Duration::from_secs(2))).expect("set");
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a s/3=z -s/1", "a -s/3"]);
    b.keys().set("s/1", "own").expect("set");
    let found = Vec::from_iter(b.keys().scan("s/").into_iter().map(|entry| format!("{} {}", entry.node, entry.key)));
    assert_eq!((found, next(&mut watch).await), (vec!["a s/2".into(), "b s/1".into()], "b s/1=own".into()));

    assert_eq!(next(&mut own).await, "caught up");
    assert!(a.shutdown(TIMEOUT).await.is_clean());
    assert_eq!([next(&mut watch).await, next(&mut own).await], ["a -s/2 departed", "ended"]);
    assert_eq!(a.keys().set("late", ""), Err(KeyError::Stopped));
    assert!(b.keys().of("a").is_none() && b.health().await.keys.size == 0);
    assert!(b.shutdown(TIMEOUT).await.is_clean());
}

#[tokio::test]
async fn health_says_whose_keys_do_not_fit() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (a, b) = (member("a", &authority, None).await, member("b", &authority, None).await);
    a.keys().set("k", "v".repeat(2_000)).expect("set");
    b.keys().set_total_size_max(1_000);
    b.join([a.local_addr()]).await.expect("joined");
    let mut watch = b.keys().watch("");
    assert_eq!(next(&mut watch).await, "caught up");
    let problems = b.health().await.problems();
    assert!(problems.iter().any(|problem| problem.starts_with("this node lacks the keys of a: they do not fit")));
    assert!(b.metrics().await.page().contains("cluster_keys_lacking{node=\"b\"} 1"));
    b.keys().set_total_size_max(3_000);
    assert!(next(&mut watch).await.starts_with("a k=vvv"));
    assert_eq!(b.health().await.keys.lacking, []);
}

/// Otherwise a newcomer could not verify them once the first certificate has expired.
#[tokio::test]
async fn keys_are_signed_again_with_new_credentials() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = member("a", &authority, None).await;
    a.keys().set("k", "1").expect("set");
    let b = member("b", &authority, Some(&a)).await;
    let mut watch = b.keys().watch("");
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a k=1", "caught up"]);
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    a.this_node().reload(&authority.issue(a.node(), Validity::days(now, 60)).expect("issued")).expect("reloaded");
    // The loop answers in order, so it has handled the reload by now.
    a.health().await;
    assert_eq!(a.keys().of("a").map(|keys| keys.version()), Some(2));
    a.keys().set("k", "2").expect("set");
    assert_eq!((next(&mut watch).await, b.health().await.keys.refused), ("a k=2".into(), 0));
}

#[tokio::test]
async fn a_client_follows_keys_though_its_node_ends() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = member("a", &authority, None).await;
    let b = member("b", &authority, Some(&a)).await;
    a.keys().apply(KeyBatch::new().set("s/a", "1").set("other", "1")).expect("set");
    let mut observer = KeyObserver::new(client(&authority, &[&a, &b]).await, "s/");
    let mut next = async || words(tokio::time::timeout(TIMEOUT, observer.next()).await.expect("an event"));
    let mut first = [next().await, next().await];
    first.sort();
    assert_eq!(first, ["a s/a=1", "caught up"]);
    b.keys().set("s/b", "1").expect("set");
    assert_eq!(next().await, "b s/b=1");
    a.shutdown(TIMEOUT).await;
    assert_eq!(next().await, "a -s/a departed");
    b.keys().apply(KeyBatch::new().remove("s/b").set("s/c", "2")).expect("set");
    assert_eq!(next().await, "b s/c=2 -s/b");
    assert_eq!(Vec::from_iter(observer.entries().into_iter().map(|entry| entry.key)), ["s/c"]);
}

#[tokio::test(start_paused = true)]
async fn first_keys_are_in_the_first_version_that_a_member_sees() {
    let net = TestNet::new();
    let start = |name| net.start(name, |node| node.seeds(["a"]).keys(KeyBatch::new().set("1", name).set("2", name)));
    let a = start("a").expect("it starts");
    tokio::time::timeout(TIMEOUT, a.ready()).await.expect("a first node waits for nobody").expect("it is ready");
    let mut watch = a.keys().watch("");
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a 1=a 2=a", "caught up"]);
    let b = start("b").expect("it starts");
    assert_eq!(next(&mut watch).await, "b 1=b 2=b");
    assert_eq!(Vec::from_iter(a.keys().scan("1").iter().map(|entry| entry.life)), [a.life(), b.life()]);

    let refused = net.start("c", |node| node.keys(KeyBatch::new().set("", "")));
    assert!(matches!(refused, Err(StartError::Keys(KeyError::EmptyKey))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn first_keys_add_to_those_of_earlier_calls() {
    let net = TestNet::new();
    let earlier = KeyBatch::new().set("kept", "1").set("changed", "1").set("removed", "1");
    let later = KeyBatch::new().set("changed", "2").remove("removed");
    let a = net.start("a", |node| node.keys(earlier).keys(later)).expect("it starts");
    assert_eq!(next(&mut a.keys().watch("")).await, "a changed=2 kept=1");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_keys_only_until_they_are_confirmed() {
    let net = TestNet::new();
    let [a, b] = ["a", "b"].map(|name| net.start(name, |node| node.seeds(["a"])).expect("it starts"));
    let mut watch = b.keys().watch("");
    assert_eq!(next(&mut watch).await, "caught up");
    a.keys().set("pos", "eof").expect("set");
    let began = tokio::time::Instant::now();
    let seen = async { ([next(&mut watch).await, next(&mut watch).await], began.elapsed()) };
    let (_, (seen, took)) = tokio::join!(a.shutdown(TIMEOUT), seen);
    assert_eq!(seen, ["a pos=eof", "a -pos departed"]);
    assert!(took < Duration::from_millis(100), "{took:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_client_keeps_its_keys_while_its_node_is_isolated() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = member("a", &authority, None).await;
    a.keys().set("k", "1").expect("set");
    let b = member("b", &authority, Some(&a)).await;
    let mut observer = KeyObserver::new(client(&authority, &[&b]).await, "");
    let mut observe = async |timeout| tokio::time::timeout(timeout, observer.next()).await.map(words).ok();
    let mut watch = b.keys().watch("");
    for _key_then_caught_up in 0..2 {
        assert_eq!(observe(TIMEOUT).await, Some(next(&mut watch).await));
    }
    b.this_node().revoke("a".parse().expect("a name"));
    assert_eq!(next(&mut watch).await, "a -k departed");
    assert_eq!(observe(Duration::from_millis(300)).await, None);
    b.membership().forget(a.node()).await.expect("it has failed");
    assert_eq!(observe(TIMEOUT).await.as_deref(), Some("a -k departed"));
}
