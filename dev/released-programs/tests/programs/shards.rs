//! A service with one owner for each shard.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Encoding, HandlerError, Roster, TypedRequest};
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

type Counts = BTreeMap<String, u64>;

/// Stands in for your database. For each shard it has the highest token so far, and the counts.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<BTreeMap<u32, (u64, Counts)>>>);

impl Store {
    /// One transaction, which shuts out all former owners before it does anything else.
    fn fenced<T>(&self, shard: &Shard, access: impl FnOnce(&mut Counts) -> T) -> Result<T, HandlerError> {
        let mut shards = self.0.lock().unwrap();
        let (highest, counts) = shards.entry(shard.index()).or_default();
        if shard.token() < *highest {
            return Err(HandlerError::failed("the shard has a later owner"));
        }
        *highest = shard.token();
        Ok(access(counts))
    }
}

/// The key only chooses the shard, so the request carries it too. For several kinds of request, use an enum.
#[derive(Serialize, Deserialize)]
struct Increment(String);

impl TypedRequest for Increment {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack; // lets the type change between releases
    type Reply = u64;
}

struct Counters(Store);

impl Service for Counters {
    type Request = Increment;
    type State = Counts;

    async fn load(&self, shard: &Shard, _passed: Option<Vec<u8>>) -> Result<Counts, HandlerError> {
        self.0.fenced(shard, |stored| stored.clone())
    }

    async fn handle(&self, shard: &Shard, counts: &mut Counts, Increment(key): Increment) -> Result<u64, HandlerError> {
        let count = counts.entry(key.clone()).or_default();
        *count += 1;
        self.0.fenced(shard, |stored| stored.insert(key, *count))?;
        Ok(*count)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let authority = Cluster::local_authority("demo")?;
    let roster = Roster::new(["voter"])?;
    let voter = Cluster::local("voter", &authority).configure(|config| config.roster = Some(roster)).start().await?;
    let store = Store::default();
    let mut servers = Vec::new();
    for name in ["a", "b"] {
        let server = Cluster::local(name, &authority).seeds([voter.local_addr()]).start().await?;
        Shards::new(&server, "counters", 64)?.serve(Counters(store.clone()), 1)?; // 1 is its weight
        servers.push(server);
    }

    // A member that only asks does not call `serve`. The first request waits until the voters have started.
    let counters = Shards::new(&voter, "counters", 64)?;
    let timeout = Duration::from_secs(20);
    for (server, expected) in servers.iter().zip(1..) {
        for key in ["ann", "bob", "cleo"] {
            assert_eq!(counters.ask(key, Increment(key.into()), timeout).await?, expected);
        }
        server.shutdown(timeout).await; // moves its shards first
    }
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
