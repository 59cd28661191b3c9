//! A stream of typed values.

use std::time::Duration;

use cluster_manager::{
    Channel, Cluster, Encoding, HandlerError, ItemReceiver, ItemSender, NodeId, Router, StreamingCall,
};

/// The caller says where to begin and receives one line after another.
struct ReadLog;

impl StreamingCall for ReadLog {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Request = u64;
    type Reply = String;
}

async fn serve(mut asked: ItemReceiver<u64>, mut lines: ItemSender<String>) -> Result<(), HandlerError> {
    let first = asked.next().await?.ok_or(HandlerError::rejected("say where to begin"))?;
    for number in first..first + 3 {
        lines.send(&format!("line {number}")).await?;
    }
    Ok(())
}

async fn read_log(cluster: &Cluster, node: &NodeId) -> Result<Vec<String>, Box<dyn std::error::Error + Send + Sync>> {
    let (mut ask, mut lines) = cluster.open_call::<ReadLog>(node, None, Duration::from_secs(5)).await?;
    ask.send(&7).await?;
    ask.finish();
    let mut read = Vec::new();
    while let Some(line) = lines.next().await? {
        read.push(line);
    }
    Ok(read)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let authority = Cluster::local_authority("demo")?;
    let a = Cluster::local("a", &authority).start().await?;
    let router = Router::builder().on_call::<ReadLog>(|_from, asked, lines| serve(asked, lines)).build()?;
    let b = Cluster::local("b", &authority).router(router).start().await?;
    a.join([b.local_addr()]).await?;
    a.wait_for(2).await;

    assert_eq!(read_log(&a, b.node()).await?, ["line 7", "line 8", "line 9"]);

    a.shutdown(Duration::from_secs(5)).await;
    b.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
