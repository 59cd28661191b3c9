//! Runs five processes on this machine, kills the leader, and checks what is left.

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_manager::Pki;
use futures_util::{StreamExt, stream};
use raft_kv::Failure;
use raft_kv::change::Change;
use raft_kv::client::Client;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Connect;

const NAMES: [&str; 5] = ["ada", "bert", "cleo", "dora", "emil"];

/// Concurrent writers.
const WRITERS: u64 = 16;

/// Concurrent readers at the end.
const READERS: usize = 64;

/// How long the nodes may take to find each other and to elect a leader.
const START: Duration = Duration::from_secs(30);

/// A node and its address.
struct Node {
    process: Child,
    addr: String,
}

async fn start(dir: &Path, name: &str, join: Option<&str>) -> Result<Node, Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--name", name, "--voters", &NAMES.join(",")]);
    command.arg("--pki").arg(dir.join("pki")).arg("--data").arg(dir.join(name));
    command.args(join.map(|addr| ["--join", addr]).into_iter().flatten());
    let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let output = process.stdout.take().ok_or("the node has no standard output")?;
    let line = BufReader::new(output).lines().next_line().await?.ok_or_else(|| format!("{name} did not start"))?;
    let addr = line.rsplit(' ').next().unwrap_or_default().to_owned();
    Ok(Node { process, addr })
}

/// What has been written so far.
struct Written {
    /// Acknowledged values by key.
    kept: Vec<(String, u64)>,
    last: Instant,
    longest: Duration,
}

pub(super) async fn run() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    Pki::new(dir.path().join("pki")).init("demo".parse()?, std::time::UNIX_EPOCH.elapsed()?.as_secs())?;
    let mut nodes = Vec::new();
    for name in NAMES {
        let first = nodes.first().map(|node: &Node| node.addr.clone());
        nodes.push(start(dir.path(), name, first.as_deref()).await?);
    }
    let hosts = nodes.iter().map(|node| node.addr.clone()).collect();
    let connect = Connect { hosts, pki: dir.path().join("pki"), timeout: START };
    let client = Arc::new(connect.open().await?);
    let leader = leader(&client).await?;
    say!("five processes are running; the leader is {leader}")?;

    let written = Arc::new(Mutex::new(Written { kept: Vec::new(), last: Instant::now(), longest: Duration::ZERO }));
    let (stop, mut writers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for writer in 0..WRITERS {
        writers.spawn(write(Arc::clone(&client), writer, Arc::clone(&written), Arc::clone(&stop)));
    }
    sleep(Duration::from_secs(3)).await;
    let before = count(&written);
    say!("{before} writes in three seconds")?;

    let place = NAMES.iter().position(|name| *name == leader).ok_or("the leader is not one of the nodes")?;
    nodes[place].process.kill().await?;
    say!("{leader} is killed, as by kill -9")?;
    sleep(Duration::from_secs(6)).await;
    let next = self::leader(&client).await?;
    stop.store(1, Ordering::Relaxed);
    while let Some(writer) = writers.join_next().await {
        writer??;
    }
    let (longest, kept) = {
        let mut written = written.lock().unwrap_or_else(PoisonError::into_inner);
        (written.longest, std::mem::take(&mut written.kept))
    };
    say!("the new leader is {next}; no client could write for {:.2} s", longest.as_secs_f64())?;

    let first = nodes[(place + 1) % NAMES.len()].addr.clone();
    nodes[place] = start(dir.path(), &leader, Some(&first)).await?;
    say!("{leader} is back, with its log")?;
    let mut found = stream::iter(&kept).map(async |(key, value)| (key, value, client.get(key).await)).buffered(READERS);
    while let Some((key, value, found)) = found.next().await {
        let found = found?;
        if found.as_deref() != Some(value.to_string().as_bytes()) {
            return Err(format!("{key} was acknowledged with {value}, and is {found:?}").into());
        }
    }
    say!("{} writes were acknowledged, and all of them are there", kept.len())?;
    Ok(())
}

fn count(written: &Mutex<Written>) -> usize {
    written.lock().unwrap_or_else(PoisonError::into_inner).kept.len()
}

async fn leader(client: &Client) -> Result<String, Failure> {
    let ends = Instant::now() + START;
    while Instant::now() < ends {
        // A write succeeds only if there is a leader now. The status alone may name a former one.
        client.change(Change::Put("who leads".to_owned(), "?".into())).await?;
        if let Some(leader) = client.status().await?.leader {
            return Ok(leader.to_string());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err("there is no leader".into())
}

async fn write(
    client: Arc<Client>,
    writer: u64,
    written: Arc<Mutex<Written>>,
    stop: Arc<AtomicU64>,
) -> Result<(), Failure> {
    for number in 0.. {
        if stop.load(Ordering::Relaxed) > 0 {
            break;
        }
        let key = format!("{writer}/{number}");
        client.change(Change::Put(key.clone(), number.to_string().into())).await?;
        let mut written = written.lock().unwrap_or_else(PoisonError::into_inner);
        written.longest = written.longest.max(written.last.elapsed());
        written.last = Instant::now();
        written.kept.push((key, number));
    }
    Ok(())
}
