//! Nodes whose certificates are renewed while they run: here by an authority in the same directory, in production by
//! the program that replaces the files. `cargo run --package cluster-manager --example renewing`
//!
//! ```text
//! b has renewed its certificate: true
//! a still sees 2 members
//! ```
#![expect(clippy::print_stdout, reason = "an example shows something")]

use std::time::{Duration, SystemTime};

use cluster_manager::{Cluster, Pki, Profile};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let keys = tempfile::tempdir()?;
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let pki = Pki::new(keys.path());
    pki.init("demo".parse()?, now)?;

    let mut nodes = Vec::new();
    for name in ["a", "b"] {
        // Issued if missing, read again every 30 s, and renewed when a third of its life is left.
        let source = pki.clone().source(&name.parse()?);
        nodes.push(Cluster::from_source(source, Profile::Local).await?.bind("127.0.0.1:0".parse()?).start().await?);
    }
    nodes[1].join([nodes[0].local_addr()]).await?;

    pki.issue(&"b".parse()?, now)?;
    println!("b has renewed its certificate: {}", nodes[1].renew_now().await?);
    println!("a still sees {} members", nodes[0].members().len());

    for node in &nodes {
        node.shutdown(Duration::from_secs(8)).await;
    }
    Ok(())
}
