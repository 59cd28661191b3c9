//! A client follows the membership, from node to node.

use cluster_manager::pool::identity::{Identity, Validity};
use cluster_manager::pool::{ConnectionConfig, ConnectionManager, Role};
use cluster_manager::{Authority, Change, Cluster, Metadata, Observer};

use crate::handle::TIMEOUT;

async fn observer(authority: &Authority, hosts: &[&Cluster]) -> Observer {
    Observer::new(client(authority, hosts).await)
}

pub(crate) async fn client(authority: &Authority, hosts: &[&Cluster]) -> ConnectionManager {
    let role = Role::Client("balancer".parse().expect("a name"));
    let identity = Identity { cluster: authority.cluster().clone(), role };
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let credentials = authority.issue_identity(identity, Validity::days(now, 1)).expect("issued");
    let hosts = ConnectionConfig::new(hosts.iter().map(|node| node.local_addr().to_string()));
    ConnectionManager::start(&credentials, hosts).await.expect("it starts")
}

async fn next(observer: &mut Observer) -> (&'static str, String) {
    let change = tokio::time::timeout(TIMEOUT, observer.next()).await.expect("a change");
    let word = match change {
        Change::Up(_) => "up",
        Change::Updated(_) => "updated",
        Change::Down(_) => "down",
    };
    (word, change.member().node.to_string())
}

#[tokio::test]
async fn a_client_follows_the_membership_though_its_node_ends() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let start = |name: &'static str| Cluster::local(name, &authority).start();
    let (a, b, c) =
        (start("a").await.expect("started"), start("b").await.expect("started"), start("c").await.expect("started"));
    for node in [&b, &c] {
        node.join([a.local_addr()]).await.expect("joined");
    }
    for node in [&a, &b] {
        assert!(node.wait_for(3).await);
    }
    // It uses only the first of its hosts until that one ends.
    let mut observer = observer(&authority, &[&a, &b]).await;
    for name in ["a", "b", "c"] {
        assert_eq!(next(&mut observer).await, ("up", name.to_owned()));
    }
    assert!(a.members().len() == 3, "it is no member itself");
    let mut other = self::observer(&authority, &[&b]).await;
    let names = tokio::time::timeout(TIMEOUT, other.snapshot()).await.expect("all of it");
    assert_eq!(names.iter().map(|member| member.node.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
    assert_eq!((other.revision(), observer.revision()), (3, 3));
    c.set_metadata(Metadata::new([("role".to_owned(), "store".to_owned())]).expect("short")).await;
    assert_eq!(next(&mut observer).await, ("updated", "c".to_owned()));
    assert_eq!((next(&mut other).await, other.revision()), (("updated", "c".to_owned()), 4), "and nobody once more");
    let role = observer.members().find_map(|member| member.metadata.value("role"));
    assert_eq!(role, Some("store"));

    // One of its two hosts ends: whichever it used, it continues with the other one, and reports only this change.
    let ended = a.shutdown(TIMEOUT).await;
    assert!(ended.is_clean(), "{ended}");
    assert_eq!(next(&mut observer).await, ("down", "a".to_owned()));
    let d = start("d").await.expect("started");
    d.join([b.local_addr()]).await.expect("joined");
    assert_eq!(next(&mut observer).await, ("up", "d".to_owned()));
    assert_eq!(observer.members().count(), 3);
    for node in [b, c, d] {
        let ended = node.shutdown(TIMEOUT).await;
        assert!(ended.is_clean(), "{ended}");
    }
}
