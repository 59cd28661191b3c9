//! A member that serves all three: `services DIRECTORY NAME [SEED]`, with a directory created by `cluster pki`. Prints
//! its address, and runs until stopped.

#![expect(clippy::print_stdout, reason = "the output is read from stdout")]

use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::{Cluster, NodeId, Pki, Profile};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(directory), Some(name)) = (args.next(), args.next()) else {
        return Err("usage: services DIRECTORY NAME [SEED]; create the directory with `cluster pki init`".into());
    };
    let name: NodeId = name.parse()?;
    let credentials = Pki::new(directory).load_or_issue(&name, UNIX_EPOCH.elapsed()?.as_secs())?;
    let cluster = Cluster::builder(credentials, Profile::Local).bind(([127, 0, 0, 1], 0).into()).start().await?;
    cluster_grpc::serve(&cluster, services::services())?;
    if let Some(seed) = args.next() {
        cluster.join([seed.parse::<std::net::SocketAddr>()?]).await?;
    }
    println!("{}", cluster.local_addr());
    tokio::signal::ctrl_c().await?;
    cluster.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
