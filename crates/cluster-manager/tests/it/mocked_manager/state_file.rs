//! The state file, on a mocked disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Cluster, Host, Profile, State};
use cluster_testkit::memory::MemoryNet;
use cluster_testkit::mocks::{MockResolver, MockStorage};

use super::{TIMEOUT, authority, credentials, host, start, until};

/// A damaged state file is set aside and the known members are written to a new one, a last time before the node
/// leaves.
#[tokio::test(start_paused = true)]
async fn a_damaged_state_file_is_set_aside_and_the_members_are_written_down() {
    let (net, authority) = (MemoryNet::new(), authority());
    let mut storage = MockStorage::new();
    storage.expect_remove_unfinished().withf(|path| path == Path::new("state")).times(1).returning(|_| Ok(1));
    storage.expect_read().withf(|path| path == Path::new("state")).times(1).returning(|_| Ok(b"{ half".to_vec()));
    storage.expect_set_aside().times(1).returning(|_| Ok("state.damaged".into()));
    let written = Arc::new(std::sync::Mutex::new(Vec::new()));
    let kept = Arc::clone(&written);
    storage.expect_replace().returning(move |_, bytes| {
        kept.lock().unwrap().push(String::from_utf8(bytes).unwrap());
        // Every second write fails, which is no reason to stop trying.
        if kept.lock().unwrap().len() % 2 == 0 { Err(std::io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    });
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let host = Host { storage: Arc::new(storage), ..host(transport, MockResolver::new()) };
    let node = Cluster::builder(credentials, Profile::Local).state("state").start_on(host).unwrap();
    assert!(node.membership().remembered().is_empty());
    let others = ["b", "c"].map(|name| start(&net, &authority, name, MockResolver::new()));
    for (n, other) in others.iter().enumerate() {
        other.join([node.local_addr()]).await.unwrap();
        until("it is written down", || {
            written.lock().unwrap().last().is_some_and(|text| text.contains(&other.local_addr().to_string()))
        })
        .await;
        assert!(written.lock().unwrap().len() > n);
    }
    let before = written.lock().unwrap().len();
    assert!(node.shutdown(TIMEOUT).await.is_clean());
    let written = written.lock().unwrap().clone();
    assert_eq!(written.len(), before + 1, "once more at the end");
    assert!(others.iter().all(|other| written[before].contains(&other.local_addr().to_string())), "{written:?}");
    for other in others {
        other.shutdown(TIMEOUT).await;
    }
}

/// The members that a former process wrote down are used as seeds. A file that cannot be read prevents the start.
#[tokio::test(start_paused = true)]
async fn saved_peers_are_remembered_and_an_unreadable_state_file_is_reported() {
    let (net, authority) = (MemoryNet::new(), authority());
    let mut storage = MockStorage::new();
    storage.expect_remove_unfinished().returning(|_| Err(std::io::ErrorKind::PermissionDenied.into()));
    let text = r#"{"version":1,"cluster":"test","node":"a","peers":[{"node":"b","addr":"10.0.0.2:7"}]}"#;
    storage.expect_read().returning(move |_| Ok(text.as_bytes().to_vec()));
    storage.expect_replace().returning(|_, _| Ok(()));
    let start = |storage: MockStorage| {
        let credentials = credentials(&authority, "a");
        let transport = Arc::new(net.transport(&credentials));
        let host = Host { storage: Arc::new(storage), ..host(transport, MockResolver::new()) };
        Cluster::builder(credentials, Profile::Local).state("state").start_on(host)
    };
    let node = start(storage).unwrap();
    assert_eq!(node.membership().remembered(), ["10.0.0.2:7".parse().unwrap()]);
    assert!(node.shutdown(TIMEOUT).await.is_clean());
    let mut storage = MockStorage::new();
    storage.expect_remove_unfinished().returning(|_| Ok(0));
    storage.expect_read().returning(|_| Err(std::io::ErrorKind::PermissionDenied.into()));
    let error = display_chain(&start(storage).unwrap_err());
    assert_eq!(error, "the state file state cannot be used (repair it, or give another path): permission denied");
}

/// All nodes but one have left. When that one restarts, it looks for the others but does not wait for them: it is the
/// first node of its cluster.
#[tokio::test(start_paused = true)]
async fn the_last_one_of_a_cluster_that_was_ended_is_its_first_one_again() {
    let (net, authority) = (MemoryNet::new(), authority());
    let file = Arc::new(std::sync::Mutex::new(None));
    let start_last = || {
        let (read, write) = (Arc::clone(&file), Arc::clone(&file));
        let mut storage = MockStorage::new();
        storage.expect_remove_unfinished().returning(|_| Ok(0));
        storage
            .expect_read()
            .returning(move |_| read.lock().unwrap().clone().ok_or_else(|| std::io::ErrorKind::NotFound.into()));
        storage.expect_replace().returning(move |_, bytes| {
            *write.lock().unwrap() = Some(bytes);
            Ok(())
        });
        let credentials = credentials(&authority, "last");
        let transport = Arc::new(net.transport(&credentials));
        let host = Host { storage: Arc::new(storage), ..host(transport, MockResolver::new()) };
        Cluster::builder(credentials, Profile::Local).state("state").start_on(host).unwrap()
    };
    for is_missed in [false, true] {
        let last = start_last();
        let others = ["b", "c"].map(|name| start(&net, &authority, name, MockResolver::new()));
        for other in &others {
            other.join([last.local_addr()]).await.unwrap();
        }
        until("all are there", || last.members().len() == 3).await;
        let [b, c] = others;
        assert!(b.shutdown(TIMEOUT).await.is_clean());
        if is_missed {
            // It ends without leaving the cluster.
            drop(c);
        } else {
            assert!(c.shutdown(TIMEOUT).await.is_clean());
            until("they have left", || last.member("c").is_some_and(|c| c.state == State::Left)).await;
        }
        last.shutdown(TIMEOUT).await;

        let last = start_last();
        let seeds = last.membership().remembered();
        assert_eq!(seeds.len(), 2, "they are looked for");
        let looking_on = async {
            tokio::time::sleep(Duration::from_secs(9)).await;
            assert!(!last.health().await.is_ready(), "they may be starting as well");
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert_eq!(last.health().await.is_ready(), !is_missed, "{}", last.health().await);
        };
        tokio::select! {
            joined = last.membership().join_retrying(seeds) => panic!("nobody is there: {joined:?}"),
            () = looking_on => {}
        }
        last.shutdown(TIMEOUT).await;
    }
}
