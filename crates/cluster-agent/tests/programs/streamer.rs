//! A member that echoes streams and requests. Given a server, it calls that instead, as a member and as a client, and
//! fails unless all comes back. `cargo xtask suite roll` builds it with this tree's libraries and with those of 0.9.0,
//! so it uses only the API that both have.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Parser;
use cluster_manager::pool::Role;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{
    Channel, Cluster, ConnectionConfig, ConnectionManager, Headers, Pki, Profile, request_fn, stream_fn,
};
use futures_util::future::try_join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ECHO: Channel = Channel(1);
/// Its handler keeps a stream, and never reads it.
const UNREAD: Channel = Channel(2);
const TIMEOUT: Duration = Duration::from_secs(60);

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Parser)]
struct Args {
    pki: PathBuf,
    server: SocketAddr,
    /// Call the server.
    #[arg(long)]
    call: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let (args, now) = (Args::parse(), UNIX_EPOCH.elapsed()?.as_secs());
    let (pki, server) = (Pki::new(&args.pki), "server".parse()?);
    if !args.call {
        return serve(
            Cluster::builder(pki.load_or_issue(&server, now)?, Profile::Lan).bind(args.server).start().await?,
        )
        .await;
    }
    let builder = Cluster::builder(pki.load_or_issue(&"caller".parse()?, now)?, Profile::Lan);
    let cluster = builder.bind(([127, 0, 0, 1], 0).into()).start().await?;
    cluster.join([args.server]).await?;
    echo(cluster.open_stream(&server, ECHO, TIMEOUT).await?).await?;
    echo(cluster.open_bulk(&server, ECHO, TIMEOUT).await?).await?;
    cluster.shutdown(TIMEOUT).await;

    let app = Role::Client("app".parse()?);
    pki.issue(app.clone(), now)?;
    let client = ConnectionManager::start(&pki.load(app)?, ConnectionConfig::new([args.server.to_string()])).await?;
    let connection = client.get_connection().await?;
    let mut unread = connection.open_stream(UNREAD, Headers::new(), None, TIMEOUT).await?;
    unread.write_all(&vec![0; 1_040_000]).await?;
    echo(connection.open_stream(ECHO, Headers::new(), None, TIMEOUT).await?).await?;
    let lens = [10, 5_000, 300_000, 2 << 20].repeat(6);
    let replies = try_join_all(lens.iter().map(|len| connection.request(ECHO, pattern(*len), TIMEOUT))).await?;
    assert!(replies.iter().zip(lens).all(|(reply, len)| reply.body == pattern(len)));
    Ok(())
}

/// Serves until the standard input ends.
async fn serve(cluster: Cluster) -> Outcome {
    let echo = stream_fn(|_, mut stream: LinkStream| async move {
        if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
            stream.send.finish();
        }
    });
    let keep = stream_fn(|_, stream| async move {
        let _kept = stream;
        std::future::pending().await
    });
    cluster.router().on_stream(ECHO, echo)?;
    cluster.router().on_stream(UNREAD, keep)?;
    cluster.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) }))?;
    cluster.router().open_to_clients(ECHO);
    cluster.router().open_to_clients(UNREAD);
    io::Write::write_all(&mut io::stdout(), b"ready\n")?;
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(())
}

fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|position| (position % 251) as u8).collect()
}

/// Sends several windows in each direction. The first is not read until all of it is written.
async fn echo(stream: LinkStream) -> Outcome {
    let ((mut recv, mut send), sent, mut echoed) = (stream.into_split(), pattern(5 << 20), Vec::new());
    let (first, rest) = sent.split_at(1 << 20);
    send.write_all(first).await?;
    let write = async {
        send.write_all(rest).await?;
        send.shutdown().await
    };
    tokio::time::timeout(TIMEOUT, async { tokio::try_join!(write, recv.read_to_end(&mut echoed)) }).await??;
    assert!(echoed == sent, "{} bytes came back", echoed.len());
    Ok(())
}
