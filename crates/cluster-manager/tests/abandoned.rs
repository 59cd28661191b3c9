//! Starts that are cancelled leave no thread, and hold up no later start. The test counts the threads of its whole
//! process, so it has a process of its own.
#![cfg(target_os = "linux")]

use std::net::SocketAddr;
use std::time::Duration;

use cluster_manager::{Authority, Cluster};
use futures_util::FutureExt as _;

const STARTS: usize = 40;

/// The work takes milliseconds. Threads that wait for each other take a second for each one that they wait for.
const TIMEOUT: Duration = Duration::from_secs(5);

fn abandoned_threads() -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").expect("readable").flatten();
    let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.trim_end() == "cluster gone").count()
}

/// Cancels many starts on an address, and returns the node that starts there next.
async fn start_after_cancelled_starts(authority: &Authority, addr: SocketAddr) -> Cluster {
    let builders = Vec::from_iter((0..STARTS).map(|_| Cluster::local("gone", authority).bind(addr)));
    for builder in builders {
        // The first poll spawns the thread.
        drop(builder.start().now_or_never());
    }
    let next = async {
        let node = Cluster::local("next", authority).bind(addr).start().await.expect("it starts");
        while abandoned_threads() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        node
    };
    let next = tokio::time::timeout(TIMEOUT, next).await;
    next.unwrap_or_else(|_| panic!("{} threads on {addr} are left after {TIMEOUT:?}", abandoned_threads()))
}

#[tokio::test]
async fn cancelled_starts_leave_no_thread_and_hold_up_no_later_start() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let on_any_port = start_after_cancelled_starts(&authority, "127.0.0.1:0".parse().unwrap()).await;
    let addr = on_any_port.local_addr();
    drop(on_any_port);
    assert_eq!(start_after_cancelled_starts(&authority, addr).await.local_addr(), addr);
}
