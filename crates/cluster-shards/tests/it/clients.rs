//! Shards serve only members.

use std::error::Error;
use std::sync::OnceLock;

use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Channel, ConnectionConfig, Retry, TypedRequest};
use cluster_shards::Shards;
use cluster_testkit::Simulation;
use serde::{Deserialize, Serialize};

use crate::concurrent::Shared;
use crate::fleet::{self, COUNT, S};

/// A request by key, as `docs/dev/wire.md` describes it.
#[derive(Serialize, Deserialize)]
struct Ask([u8; 8], u32, bool, fleet::Ask);

impl TypedRequest for Ask {
    const CHANNEL: Channel = fleet::Ask::CHANNEL;
    type Reply = ();
}

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

#[test]
fn a_client_cannot_ask_a_shard() {
    Simulation::new(2)
        .seeds([1])
        .sharing(OnceLock::<String>::new)
        .system(|node| async move {
            let cluster = node.start(node.builder()).await?;
            Shards::new(&cluster, "counts", COUNT)?.serve(Shared, 1)?;
            std::future::pending::<Outcome>().await
        })
        .client(|client| async move {
            let connections = client.connect(ConnectionConfig::new(client.hosts())).await?;
            let refused = connections.ask(&Ask([0; 8], 0, false, fleet::Ask::Count), Retry::WhenUnsent, S).await;
            client.shared::<OnceLock<String>>().get_or_init(|| display_chain(&refused.unwrap_err()));
            Outcome::Ok(())
        })
        .then_quiet(10 * S)
        .finally("it is refused", |node| {
            node.shared::<OnceLock<String>>().get().is_some_and(|words| words.contains("only members"))
        })
        .run();
}
