//! A node of this version in the test's own process, and one of 0.9.0. Both vote, so every write and every election
//! needs both. No timeout starts an election at the first one, so its lead moves only by a handover.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use cluster_manager::{Cluster, Pki, Profile};
use cluster_raft::openraft::Config;
use cluster_raft::openraft::async_runtime::WatchReceiver;
use cluster_raft::{Encoding, RaftId};
use cluster_testkit::internal::lan::Lan;
use futures_util::future::try_join_all;
use outside_tools::stage::{TIMEOUT, checked, until};
use outside_tools::wait::{self, bounded, ensure};
use raft_kv::Failure;
use raft_kv::change::{Batch, Change, Nothing, Ticket, Write};
use raft_kv::node::Replica;
use raft_kv::protocol::{Answer, Asked, Operation};
use raft_kv::store::Store;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{LOOK, ON_OPENRAFT_0_9, ON_STABLE, ON_THE_ALPHA, released};

const ENCODINGS: [Encoding; 2] = [Encoding::Auto, Encoding::MessagePack];

fn id(name: &str) -> RaftId {
    name.parse().expect("a name")
}

fn put(key: &str, value: Vec<u8>) -> Write {
    Write { ticket: Ticket::default(), change: Change::Put(key.to_owned(), value.into()) }
}

fn large() -> Vec<u8> {
    vec![7; 3_000_000]
}

/// "a" runs this version and leads. "b" runs 0.9.0, and has got the large value of "k" in a snapshot.
struct Pair {
    a: Replica,
    b: Child,
    cluster: Cluster,
    _dir: TempDir,
}

impl Pair {
    async fn start(program: &str, encoding: Encoding) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let now = UNIX_EPOCH.elapsed()?.as_secs();
        let pki = Pki::new(dir.path().join("pki"));
        pki.init("test".parse()?, now)?;
        let credentials = pki.load_or_issue(&"a".parse()?, now)?;
        let addr: SocketAddr = "127.0.0.1:0".parse()?;
        let cluster = Cluster::builder(credentials, Profile::Lan).bind(addr).start().await?;
        let store = Store::over(redb::backends::InMemoryBackend::new())?;
        let config = Config { election_timeout_min: 60_000, election_timeout_max: 61_000, ..cluster_raft::config() };
        let a =
            Replica::start_as(&cluster, &store, |group| group.config(config).early_elections(false).encoding(encoding))
                .await?;
        a.found(&[cluster.node().clone()]).await?;
        until("it leads", || a.status().applied >= 1).await;

        let raft = a.raft();
        let last = raft.client_write(Batch(vec![put("k", large())])).await?.log_id.index;
        until("it is applied", || a.status().applied == last).await;
        raft.trigger().snapshot().await?;
        until("there is a snapshot", || raft.metrics().borrow_watched().snapshot.is_some()).await;
        raft.trigger().purge_log(last).await?;
        until("the log is gone", || a.status().purged == last).await;

        let seed = cluster.local_addr().to_string();
        let args = ["serve", "--name", "b", "--pki", "pki", "--data", "b", "--bind", "127.0.0.1:0", "--join", &seed];
        let b = Command::new(released(program)).args(args).current_dir(dir.path()).kill_on_drop(true).spawn()?;
        bounded(TIMEOUT, "b learns", raft.add_learner(id("b"), Nothing::new(), true)).await?;
        bounded(TIMEOUT, "b votes", raft.change_membership(BTreeSet::from([id("a"), id("b")]), true)).await?;
        assert_eq!(raft.traffic().snapshots_sent, 1);
        let pair = Self { a, b, cluster, _dir: dir };
        pair.until_has("b", "k", large()).await;
        Ok(pair)
    }

    async fn until_has(&self, node: &str, key: &str, value: Vec<u8>) {
        let wanted = Some(Bytes::from(value));
        let peek = Asked { operation: Operation::Peek(key.to_owned()), forwarded: true };
        wait::until(TIMEOUT, LOOK, async || {
            let answer = match node {
                "a" => self.a.answer(peek.clone()).await,
                _ => self.cluster.ask(&node.parse().expect("a name"), &peek, TIMEOUT).await.expect("it runs").outcome,
            };
            ensure(answer == Ok(Answer::Value(wanted.clone())), format!("{node} has the value of {key}"))
        })
        .await;
    }

    /// Writes through "a" at whichever node leads.
    async fn write(&self, value: u8) {
        let write = Asked { operation: Operation::Write(put("k", vec![value])), forwarded: false };
        wait::until(TIMEOUT, LOOK, async || self.a.answer(write.clone()).await).await;
        self.until_has("a", "k", vec![value]).await;
        self.until_has("b", "k", vec![value]).await;
    }

    async fn stop_b(&mut self) -> Result<(), Failure> {
        let pid = self.b.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).ok_or("b has ended")?;
        kill_process(pid, Signal::TERM)?;
        assert!(bounded(TIMEOUT, "b ends", self.b.wait()).await?.success());
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn the_lead_is_handed_to_0_9_0_and_back() -> Result<(), Failure> {
    let _loopback = Lan::new(0);
    for program in [ON_STABLE, ON_THE_ALPHA] {
        for encoding in ENCODINGS {
            let mut pair = Pair::start(program, encoding).await?;
            assert_eq!(bounded(TIMEOUT, "a hands over", pair.a.raft().hand_over()).await, Some(id("b")), "{program}");
            pair.write(1).await;
            pair.stop_b().await?;
            assert_eq!(pair.a.leader(), Some(id("a")), "{program}");
        }
    }
    checked(
        2,
        "0.9.0 on stable openraft and on the alpha takes a snapshot in either encoding, and the lead, and hands back",
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn openraft_0_9_gets_appends_one_at_a_time_and_no_handover() -> Result<(), Failure> {
    let _loopback = Lan::new(0);
    for encoding in ENCODINGS {
        let mut pair = Pair::start(ON_OPENRAFT_0_9, encoding).await?;
        let raft = pair.a.raft();
        let failures = raft.traffic().failures;
        let writer = async |writer: u8| {
            for round in 0..10 {
                raft.client_write(Batch(vec![put(&writer.to_string(), vec![round])])).await?;
            }
            Ok::<_, Failure>(())
        };
        bounded(TIMEOUT, "eight clients write", try_join_all((0..8).map(writer))).await?;
        pair.until_has("b", "7", vec![9]).await;
        assert_eq!(raft.traffic().failures, failures);
        assert_eq!(bounded(TIMEOUT, "a declines", raft.hand_over()).await, None);
        pair.write(1).await;
        assert_eq!(pair.a.leader(), Some(id("a")));
        pair.stop_b().await?;
    }
    checked(2, "0.9.0 on openraft 0.9 takes a snapshot and appends in either encoding, and is not handed the lead");
    Ok(())
}
