//! A thousand requests of a mebibyte at once, between two processes: their rate beside that of a stream that is echoed
//! over the same link, and the most memory that each side has held.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Channel, Cluster, NodeId, Pki, Profile, Router, TypedRequest, request_fn, stream_fn};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::links::Flavour;

const ECHO: Channel = Channel(1);
const COUNT: usize = 1_000;
const MIB: usize = 1 << 20;
const ROUNDS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize)]
struct Blob(Bytes);

impl TypedRequest for Blob {
    const CHANNEL: Channel = Channel(2);
    type Reply = Bytes;
}

fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
}

async fn start(pki: &Path, name: &str) -> Cluster {
    let echo = stream_fn(|_, LinkStream { mut send, recv }| async move {
        tokio::io::copy_buf(&mut buffered(recv), &mut send).await.expect("it is open");
        send.finish();
    });
    let router = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .answer(|_, Blob(body)| async move { Ok(body) })
        .on_stream(ECHO, echo);
    let name: NodeId = name.parse().expect("a name");
    let builder = Cluster::builder(Pki::new(pki).load_or_issue(&name, now()).expect("issued"), Profile::Lan);
    let builder = builder.bind(([127, 0, 0, 1], 0).into()).router(router.build().expect("one handler each"));
    builder.start().await.expect("it starts")
}

fn buffered(from: impl tokio::io::AsyncRead + Unpin) -> impl AsyncBufRead + Unpin {
    tokio::io::BufReader::with_capacity(256 * 1024, from)
}

/// The answering process. It runs until its standard input ends.
pub(crate) fn serve(pki: &Path) {
    Flavour::CurrentThread.runtime().block_on(async {
        let node = start(pki, "b").await;
        println!("{}", node.local_addr());
        drop(tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await);
    });
}

/// The most resident memory that a process has had, in MiB.
fn peak(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("Linux tells");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
    kib.map_or(0, |kib: u64| kib / 1_024)
}

async fn echo_stream(a: &Cluster, b: &NodeId, body: &Bytes) {
    let LinkStream { mut send, recv } = a.open_stream(b, ECHO, TIMEOUT).await.expect("a stream");
    let write = async {
        for _ in 0..COUNT {
            send.write_all(body).await.expect("it is open");
        }
        send.finish();
    };
    let (mut recv, mut nowhere) = (buffered(recv), tokio::io::sink());
    let ((), read) = tokio::join!(write, tokio::io::copy_buf(&mut recv, &mut nowhere));
    assert_eq!(read.expect("it is open"), (COUNT * MIB) as u64);
}

async fn echo_requests(a: &Cluster, b: &NodeId, blob: &Arc<Blob>, is_typed: bool) {
    let mut callers = JoinSet::new();
    for _ in 0..COUNT {
        let (a, b, blob) = (a.clone(), b.clone(), Arc::clone(blob));
        callers.spawn(async move {
            let reply = match is_typed {
                true => a.ask(&b, &*blob, TIMEOUT).await,
                false => a.request(&b, ECHO, blob.0.clone(), TIMEOUT).await.map(|reply| reply.body),
            };
            assert_eq!(reply.expect("answered").len(), MIB);
        });
    }
    callers.join_all().await;
}

/// The rate in MB/s, in each direction.
async fn rate(work: impl Future<Output = ()>) -> f64 {
    let began = Instant::now();
    work.await;
    (COUNT * MIB) as f64 / began.elapsed().as_secs_f64() / 1e6
}

/// Each row has processes of its own, because a peak never falls.
pub(super) fn compare() {
    println!("| 1,000 echoes of 1 MiB | MB/s | one stream | ratio | peak MiB, asking | answering |");
    println!("|---|---:|---:|---:|---:|---:|");
    for flags in [&[][..], &["--typed"]] {
        let asked =
            Command::new(std::env::current_exe().expect("this program")).arg("asking-node").args(flags).status();
        assert!(asked.expect("it runs").success());
    }
}

/// The asking process, which prints one row.
pub(crate) fn ask(is_typed: bool) {
    let dir = tempfile::tempdir().expect("a directory");
    Pki::new(dir.path()).init("bench".parse().expect("a name"), now()).expect("an authority");
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    let command = command.arg("echo-node").arg(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut other = command.spawn().expect("it runs");
    let mut addr = String::new();
    BufReader::new(other.stdout.take().expect("piped")).read_line(&mut addr).expect("it starts");
    Flavour::CurrentThread.runtime().block_on(async {
        let (a, b) = (start(dir.path(), "a").await, "b".parse().expect("a name"));
        a.join([addr.trim().parse::<std::net::SocketAddr>().expect("an address")]).await.expect("joined");
        let blob = Arc::new(Blob(vec![7; MIB].into()));
        let what = if is_typed { "`ask`" } else { "`request`" };
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let bulk = rate(echo_stream(&a, &b, &blob.0)).await;
            rounds.push((rate(echo_requests(&a, &b, &blob, is_typed)).await, bulk));
        }
        rounds.sort_by(|x, y| (x.0 / x.1).total_cmp(&(y.0 / y.1)));
        let ((ours, bulk), here, there) = (rounds[ROUNDS / 2], peak(std::process::id()), peak(other.id()));
        println!("| {what} | {ours:.0} | {bulk:.0} | {:.2} | {here} | {there} |", ours / bulk);
    });
    // This closes its standard input first.
    other.wait().expect("it ends");
}
