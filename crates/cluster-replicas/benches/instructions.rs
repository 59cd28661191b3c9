//! Counts the instructions of a read and a write in a stable layout, against those of a `QuorumCaller` with a ready
//! placement. It runs itself under valgrind, and fails if a layout costs over 5 % more.
//!
//! The count covers the caller and all five stores, with QUIC and TLS on a simulated network. Two runs of different
//! lengths are subtracted, so that the start does not count.
#![expect(clippy::print_stdout, reason = "it reports its figures")]

use std::process::{Command, ExitCode};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, NodeId, Placement, TypedRequest};
use cluster_replicas::{FirstLayout, Replicas};
use cluster_testkit::TestNet;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

const STORES: [&str; 5] = ["a", "b", "c", "d", "e"];
const TIMEOUT: Duration = Duration::from_secs(10);
const VALUE: &str = "a value of sixty-four bytes, which is about as small as they get";
const CALLS: u64 = 3_200;

/// A write carries the value, and the reply to a read does.
#[derive(Serialize, Deserialize)]
struct Access(u64, Option<String>);

impl TypedRequest for Access {
    const CHANNEL: Channel = Channel(1);
    type Reply = Option<String>;
}

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if let [way, access, at_once, calls] = &arguments[..] {
        call(way == "layout", access == "write", at_once.parse().unwrap(), calls.parse().unwrap());
        return ExitCode::SUCCESS;
    }
    let mut is_within_bound = true;
    for (access, at_once) in [("read", 1), ("write", 1), ("read", 64), ("write", 64)] {
        let per_call = |way| (count(way, access, at_once, 2 * CALLS) - count(way, access, at_once, CALLS)) / CALLS;
        let (plain, layout) = (per_call("plain"), per_call("layout"));
        let more = 100.0 * (layout as f64 / plain as f64 - 1.0);
        println!(
            "{access}, {at_once} at once: {plain} instructions with QuorumCaller, {layout} with a layout, {more:+.1} %"
        );
        is_within_bound &= more <= 5.0;
    }
    if is_within_bound { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn count(way: &str, access: &str, at_once: u64, calls: u64) -> u64 {
    let report = tempfile::NamedTempFile::new().unwrap();
    let output = Command::new("valgrind")
        .args(["--tool=cachegrind", "--cache-sim=no", &format!("--cachegrind-out-file={}", report.path().display())])
        .arg(std::env::current_exe().unwrap())
        .args([way, access, &at_once.to_string(), &calls.to_string()])
        .output()
        .expect("valgrind is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = std::fs::read_to_string(report.path()).unwrap();
    report.lines().find_map(|line| line.strip_prefix("summary: ")?.parse().ok()).expect("cachegrind gives a summary")
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn call(has_layout: bool, is_write: bool, at_once: u64, calls: u64) {
    let net = TestNet::new();
    let nodes = STORES.map(|name| net.start(name, |node| node.seeds(["a"])).unwrap());
    let names = Vec::from_iter(nodes.iter().map(Cluster::node).cloned());
    let handler = async |_, Access(_, value)| Ok(value.is_none().then(|| VALUE.to_owned()));
    for node in &nodes {
        if has_layout {
            Replicas::new(node).store("data", async |_| Ok(())).await.unwrap().answer(handler).unwrap();
        } else {
            node.router().answer(handler).unwrap();
        }
    }
    let replicas = has_layout.then(|| Replicas::new(&nodes[0]));
    if let Some(replicas) = &replicas {
        replicas.create(&FirstLayout::new(names.clone(), 3), TIMEOUT).await.unwrap();
    }
    tokio::time::sleep(TIMEOUT).await;
    let placement: Placement = names.into_iter().map(|name: NodeId| (name, String::new(), 1)).collect();
    let caller = nodes[0].quorum_caller();
    let one = async |number: u64| {
        let (key, request) = (number.to_le_bytes(), Access(number, is_write.then(|| VALUE.to_owned())));
        match &replicas {
            Some(replicas) if is_write => replicas.write(key, &request, TIMEOUT).await.unwrap(),
            Some(replicas) => replicas.read(key, &request, TIMEOUT).await.unwrap(),
            None => caller.ask(placement.owners(key, 3), 2, &request, TIMEOUT).await.unwrap(),
        }
    };
    for batch in 0..calls / at_once {
        let quorums = join_all((batch * at_once..(batch + 1) * at_once).map(&one)).await;
        assert!(quorums.iter().all(|quorum| quorum.replies.len() == 2));
    }
}
