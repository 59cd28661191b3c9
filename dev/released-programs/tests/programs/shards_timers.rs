//! Timers and transfers between shards. It has no `main`, so it is only compiled.

use std::time::Duration;

use cluster_manager::{Channel, Encoding, TypedRequest};
use cluster_shards::{Shard, ShardError, Shards};
use serde::{Deserialize, Serialize};

const S: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
struct Credit {
    id: String,
    account: String,
    amount: u64,
}

#[derive(Serialize, Deserialize)]
enum Wallet {
    /// Returns the outbox.
    Pending,
    /// Applies a credit, unless its id is stored already.
    Apply(Credit),
    /// Removes credits from the outbox.
    Delivered(Vec<String>),
}

impl TypedRequest for Wallet {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = Vec<Credit>;
}

/// Call this in `load`. Your service holds a clone of the group's handle for it.
fn start_timer(shard: &Shard, wallets: Shards<Wallet>) {
    let own = shard.index();
    shard.spawn(async move {
        loop {
            tokio::time::sleep(S).await;
            if let Err(error) = deliver(&wallets, own).await {
                eprintln!("the outbox of shard {own} waits for the next round: {error}");
            }
        }
    });
}

async fn deliver(wallets: &Shards<Wallet>, own: u32) -> Result<(), ShardError> {
    let mut delivered = Vec::new();
    for credit in wallets.ask_shard(own, Wallet::Pending, 60 * S).await? {
        if wallets.ask(&credit.account, Wallet::Apply(credit.clone()), 60 * S).await.is_ok() {
            delivered.push(credit.id);
        }
    }
    if !delivered.is_empty() {
        wallets.ask_shard(own, Wallet::Delivered(delivered), 60 * S).await?;
    }
    Ok(())
}
