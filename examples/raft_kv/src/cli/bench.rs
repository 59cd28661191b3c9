//! Measures writes per second, and how long each write takes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_kv::Failure;
use raft_kv::change::Change;
use raft_kv::client::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The number of keys that each client writes to.
const KEYS: u64 = 100;

pub(super) async fn run(client: Client, clients: u32, time: Duration, size: usize) -> Result<(), Failure> {
    let (client, value) = (Arc::new(client), Bytes::from(vec![b'x'; size]));
    // Establishes the connection and the first ticket before the measurement.
    client.change(Change::Put("bench".to_owned(), Bytes::new())).await?;
    let (began, mut writers) = (Instant::now(), JoinSet::new());
    for writer in 0..clients {
        let (client, value) = (Arc::clone(&client), value.clone());
        writers.spawn(async move {
            let mut took = Vec::new();
            while began.elapsed() < time {
                let (key, asked) = (format!("bench/{writer}/{}", took.len() as u64 % KEYS), Instant::now());
                client.change(Change::Put(key, value.clone())).await?;
                took.push(asked.elapsed());
            }
            Ok::<_, Failure>(took)
        });
    }
    let mut took = Vec::new();
    while let Some(writer) = writers.join_next().await {
        took.extend(writer??);
    }
    let (all, spent) = (took.len(), began.elapsed());
    took.sort_unstable();
    let quantile = |part: usize| took.get(all * part / 100).copied().unwrap_or_default();
    say!("{clients} clients, values of {size} bytes, {:.1} s", spent.as_secs_f64())?;
    say!("{:.0} writes a second", all as f64 / spent.as_secs_f64())?;
    say!("latency: median {:.2?}, p99 {:.2?}", quantile(50), quantile(99))?;
    Ok(())
}
