//! A member on the alpha in a group with one on stable openraft. No program can have both, so the alpha is a process of
//! `raft_kv`, whose path is in `RAFT_KV_ALPHA`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::UNIX_EPOCH;

use cluster_manager::{Cluster, Pki, Profile};
use raft_kv::Failure;
use raft_kv::change::{Change, Nothing, Ticket, Write};
use raft_kv::node::Replica;
use raft_kv::protocol::{Answer, Asked, Operation};
use raft_kv::store::Store;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::time::timeout;

use super::mixed::purged;
use super::{found, has, id, patient, replica, write};
use crate::{TIMEOUT, until};

fn now() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
}

async fn member(pki: &Pki, name: &str) -> Result<Cluster, Failure> {
    let credentials = pki.load_or_issue(&name.parse()?, now())?;
    let addr: std::net::SocketAddr = "127.0.0.1:0".parse()?;
    Ok(Cluster::builder(credentials, Profile::Lan).bind(addr).start().await?)
}

/// Runs "b" on the alpha. It follows, takes the lead, answers with its value of "k", writes `next`, and hands back.
async fn visit_of_the_alpha(dir: &Path, a: &Replica, held: &[u8], next: u8) -> Result<(), Failure> {
    let program = std::env::var_os("RAFT_KV_ALPHA").ok_or("RAFT_KV_ALPHA is not set: use `cargo xtask stable`")?;
    let seed = a.raft().cluster().ok_or("no cluster")?.local_addr().to_string();
    let args = ["serve", "--name", "b", "--pki", "pki", "--data", "b", "--bind", "127.0.0.1:0", "--join", &seed];
    let mut b = Command::new(program).args(args).current_dir(dir).kill_on_drop(true).spawn()?;
    a.raft().add_learner(id("b"), Nothing::new(), true).await?;
    a.raft().change_membership(BTreeSet::from([id("a"), id("b")]), true).await?;

    assert_eq!(a.raft().hand_over().await, Some(id("b")));
    let ask = |operation| a.answer(Asked { operation, forwarded: false });
    let held = Answer::Value(Some(held.to_vec().into()));
    until("b has the value", async || ask(Operation::Get("k".into())).await.is_ok_and(|value| value == held)).await;
    let put = Write { ticket: Ticket::default(), change: Change::Put("k".into(), vec![next].into()) };
    until("b writes", async || ask(Operation::Write(put.clone())).await.is_ok()).await;
    has(a, "k", &[next]).await;

    let pid = b.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).ok_or("b has ended")?;
    kill_process(pid, Signal::TERM)?;
    assert!(b.wait().await?.success());
    assert_eq!(a.status().leader, Some(id("a")));
    Ok(())
}

/// Once "b" votes, every write and every election needs both members.
#[tokio::test]
async fn a_member_goes_from_the_alpha_to_stable_openraft_and_back() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let pki = Pki::new(dir.path().join("pki"));
    pki.init("test".parse()?, now())?;
    let first = member(&pki, "a").await?;
    let a = replica(&first, |builder| builder.config(patient()).early_elections(false)).await;
    found(&a, std::slice::from_ref(&first)).await;
    purged(&a).await;
    timeout(2 * TIMEOUT, visit_of_the_alpha(dir.path(), &a, &vec![7; 3_000_000], 1)).await??;
    assert!(a.raft().traffic().snapshots_sent > 0);

    let data = dir.path().join("b");
    let second = member(&pki, "b").await?;
    second.join([first.local_addr()]).await?;
    let b = Replica::start_as(&second, &Store::open(&data)?, |builder| builder.config(patient())).await?;
    has(&b, "k", &[1]).await;
    until("a writes", async || write(&a, "k", vec![2]).await.is_ok()).await;
    has(&b, "k", &[2]).await;
    b.stop().await;
    second.shutdown(TIMEOUT).await;
    drop((b, second));
    until("the store is closed", async || Store::open(&data).is_ok()).await;

    timeout(2 * TIMEOUT, visit_of_the_alpha(dir.path(), &a, &[2], 3)).await?
}
