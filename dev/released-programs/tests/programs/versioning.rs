//! Waiting until all members have a feature.

use std::time::Duration;

use cluster_manager::{Channel, Cluster, Context, Encoding, Feature, Router, TypedRequest};
use serde::{Deserialize, Serialize};

/// Nodes with this feature obey `dry_run`.
const DRY_RUN: Feature = Feature::application(0).unwrap();

#[derive(Serialize, Deserialize)]
struct Compact {
    table: String,
    /// New in version 2.
    #[serde(default)]
    dry_run: bool,
}

impl TypedRequest for Compact {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = String;
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let router = Router::builder()
        .answer(|_: Context, Compact { table, dry_run }| async move {
            Ok(if dry_run { format!("would compact {table}") } else { format!("compacted {table}") })
        })
        .build()?;
    let authority = Cluster::local_authority("demo")?;
    let old = Cluster::local("old", &authority).start().await?;
    let new = Cluster::local("new", &authority).features([DRY_RUN]).router(router).start().await?;
    new.join([old.local_addr()]).await?;
    assert!(!new.features_on().has(DRY_RUN), "the old node would compact for real");

    let mut events = new.subscribe();
    old.shutdown(Duration::from_secs(5)).await;
    while !new.features_on().has(DRY_RUN) {
        events.recv().await;
    }
    let request = Compact { table: "orders".into(), dry_run: true };
    assert_eq!(new.ask(new.node(), &request, Duration::from_secs(2)).await?, "would compact orders");
    new.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
