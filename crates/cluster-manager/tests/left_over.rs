//! Nodes that are gone leave nothing behind. The test counts the descriptors of its whole process, so it has a process
//! of its own.
#![cfg(target_os = "linux")]

use std::time::Duration;

use cluster_manager::discovery::FileDiscovery;
use cluster_manager::{Authority, Cluster, Delivery};

const TIMEOUT: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(5);

/// The number of open descriptors of this process.
fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").expect("readable").count()
}

/// The number of threads that belong to nodes.
fn threads() -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").expect("readable").flatten();
    let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.starts_with("cluster ")).count()
}

/// Two nodes join, exchange data, run a discovery, and end: by a shutdown, or because their handles are dropped.
async fn round(authority: &Authority, told: bool) {
    let a = Cluster::local("a", authority).start().await.expect("it starts");
    let search = FileDiscovery::new("/nowhere/seeds");
    let b = Cluster::local("b", authority).discover(search).start().await.expect("it starts");
    let mut events = a.subscribe();
    b.join([a.local_addr()]).await.expect("joined");
    let met = async {
        while let Some(delivery) = events.recv().await {
            if matches!(delivery, Delivery::Event { event, .. } if event.kind.as_str() == "joined") {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, met).await.expect("they meet");
    let link = a.link(b.node()).await.expect("a link");
    drop(link.open_bi().await.expect("a stream"));
    drop(link);
    if told {
        let ended = b.shutdown(TIMEOUT).await;
        assert!(ended.is_clean(), "{ended}");
        let ended = a.shutdown(TIMEOUT).await;
        assert!(ended.is_clean(), "{ended}");
    }
}

/// The number of descriptors once no thread of a node is left and the number has been stable for a while.
async fn at_rest() -> usize {
    let settled = async {
        let (mut last, mut same) = (descriptors(), 0);
        while threads() > 0 || same < 50 {
            tokio::time::sleep(LOOK).await;
            let now = descriptors();
            same = if now == last { same + 1 } else { 0 };
            last = now;
        }
        last
    };
    tokio::time::timeout(TIMEOUT, settled).await.expect("it comes to rest")
}

#[tokio::test]
async fn nothing_is_left_of_nodes_that_are_gone() {
    let authority = Cluster::local_authority("test").expect("an authority");
    // The first round creates what exists once per process.
    round(&authority, true).await;
    let before = at_rest().await;
    for told in [true, false, true, false] {
        round(&authority, told).await;
    }
    assert_eq!(at_rest().await, before, "descriptors are left, or the count counts something else");
}
