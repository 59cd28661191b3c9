//! A large transfer on a stream of bytes.

use std::time::Duration;

use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Channel, Cluster, Context, NodeId, Router, stream_fn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const BACKUP: Channel = Channel(1);

/// Sends a backup, and returns what the other side says about it.
async fn send(cluster: &Cluster, to: &NodeId, backup: &[u8]) -> Result<String, Failure> {
    let mut stream = cluster.open_bulk(to, BACKUP, Duration::from_secs(5)).await?;
    stream.write_all(backup).await?;
    stream.shutdown().await?; // marks the end of the data
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Receives a backup. A real program would copy it to a file.
async fn take(mut stream: LinkStream) -> std::io::Result<()> {
    let len = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    stream.write_all(format!("{len} bytes are safe").as_bytes()).await?;
    stream.shutdown().await
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let serve = stream_fn(|from: Context, stream| async move {
        if let Err(error) = take(stream).await {
            eprintln!("the backup of {} is not complete: {error}", from.node());
        }
    });
    let router = Router::builder().on_stream(BACKUP, serve).build()?;

    let authority = Cluster::local_authority("demo")?;
    let vault = Cluster::local("vault", &authority).router(router).start().await?;
    let db = Cluster::local("db", &authority).start().await?;
    db.join([vault.local_addr()]).await?;
    db.wait_for(2).await;

    let answer = send(&db, vault.node(), &vec![7; 5_000_000]).await?;
    assert_eq!(answer, "5000000 bytes are safe");

    db.shutdown(Duration::from_secs(5)).await;
    vault.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
