//! A member that echoes typed requests and streamed items, and takes typed messages. Given a server, it calls that
//! instead, and fails unless each value arrives as it was sent. `cargo xtask suite roll` also builds this file with the
//! libraries of 0.9.0, so it uses only the API that both have.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Parser;
use cluster_manager::{
    Channel, Cluster, HandlerError, NodeId, OrderKey, Outcome, Pki, Profile, StreamingCall, TypedMessage, TypedRequest,
};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Args {
    pki: PathBuf,
    server: SocketAddr,
    /// Call the server.
    #[arg(long)]
    call: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Op {
    Get(u32),
    Put { value: String, has_key: bool },
}

impl Op {
    fn key(&self) -> Option<OrderKey> {
        matches!(self, Self::Put { has_key: true, .. }).then(|| OrderKey::of("k"))
    }
}

impl TypedRequest for Op {
    const CHANNEL: Channel = Channel(1);
    type Reply = Self;

    fn order_key(&self) -> Option<OrderKey> {
        self.key()
    }
}

impl TypedMessage for Op {
    const CHANNEL: Channel = Channel(2);

    fn order_key(&self) -> Option<OrderKey> {
        self.key()
    }
}

impl StreamingCall for Op {
    const CHANNEL: Channel = Channel(3);
    type Request = Self;
    type Reply = Self;
}

/// The first two requests of a link have streams of their own. Later ones take a lane, unless they are long.
fn ops() -> Vec<Op> {
    let put = |len, has_key| Op::Put { value: "x".repeat(len), has_key };
    (0..4).map(Op::Get).chain([put(10, false), put(10, true), put(100_000, false), put(100_000, true)]).collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (args, now) = (Args::parse(), UNIX_EPOCH.elapsed()?.as_secs());
    let (pki, server): (_, NodeId) = (Pki::new(&args.pki), "server".parse()?);
    if !args.call {
        let builder = Cluster::builder(pki.load_or_issue(&server, now)?, Profile::Lan);
        return serve(builder.bind(args.server).start().await?).await;
    }
    let builder = Cluster::builder(pki.load_or_issue(&"caller".parse()?, now)?, Profile::Lan);
    let cluster = builder.bind(([127, 0, 0, 1], 0).into()).start().await?;
    cluster.join([args.server]).await?;
    let (mut items, mut echoes) = cluster.open_call::<Op>(&server, Some(TIMEOUT), TIMEOUT).await?;
    for op in ops() {
        assert_eq!(cluster.ask(&server, &op, TIMEOUT).await?, op);
        let outcome = cluster.tell(&server, &op).await?.await;
        assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
        items.send(&op).await?;
        assert_eq!(echoes.next().await?, Some(op));
    }
    items.finish();
    assert_eq!(echoes.next().await?, None);
    cluster.shutdown(TIMEOUT).await;
    Ok(())
}

/// Serves until the standard input ends.
async fn serve(cluster: Cluster) -> Result<(), Box<dyn Error>> {
    let router = cluster.router();
    router.answer(|_, op: Op| async { Ok(op) })?;
    router.on(|_, op: Op| async move {
        if ops().contains(&op) { Ok(()) } else { Err(HandlerError::rejected("nobody has sent that")) }
    })?;
    router.on_call::<Op, _, _>(|_, mut items, mut echoes| async move {
        while let Some(op) = items.next().await? {
            echoes.send(&op).await?;
        }
        Ok(())
    })?;
    io::Write::write_all(&mut io::stdout(), b"ready\n")?;
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(())
}
