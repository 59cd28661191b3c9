//! A member that serves shards and calls every shard, until its standard input ends. `cargo xtask suite roll` builds it
//! with this tree's libraries and with those of 0.9.0, so it uses only the API that both have.
//!
//! A shard counts its requests. Its store is a journal that all processes append to, and that checks no fencing token:
//! whatever a second owner does stays there for the test to find.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use clap::Parser;
use cluster_manager::{Channel, Cluster, Fate, HandlerError, NodeId, Pki, Profile, TypedRequest};
use cluster_shards::{Service, Shard, Shards};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{MissedTickBehavior, interval};

/// The time between two requests of this process to one shard.
const SPACING: Duration = Duration::from_millis(100);

/// Several failure timeouts, so that a caller waits out a crash.
const TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Parser)]
struct Member {
    name: NodeId,
    /// What the journal calls the libraries of this process.
    version: String,
    weight: u32,
    shards: u32,
    /// Holds `pki` and the journals.
    dir: PathBuf,
    seed: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let member = Arc::new(Member::parse());
    let credentials = Pki::new(member.dir.join("pki")).load_or_issue(&member.name, UNIX_EPOCH.elapsed()?.as_secs())?;
    let builder = Cluster::builder(credentials, Profile::Lan).bind(([127, 0, 0, 1], 0).into());
    let cluster = builder.seeds([&member.seed]).start().await?;
    let shards = Shards::new(&cluster, "counts", member.shards)?;
    shards.serve(Counts(Arc::clone(&member)), member.weight)?;

    let input = std::thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    try_join_all((0..member.shards).map(|shard| member.call(&shards, shard, || input.is_finished()))).await?;
    cluster.shutdown(TIMEOUT).await;
    Ok(())
}

impl Member {
    /// Sends one request at a time.
    async fn call(&self, shards: &Shards<Count>, shard: u32, is_over: impl Fn() -> bool) -> io::Result<()> {
        let key = (0..u32::MAX).map(|n| format!("key-{n}")).find(|key| shards.shard_of(key) == shard);
        let key = key.expect("every shard has keys");
        let mut turns = interval(SPACING);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for turn in (0..u64::MAX).take_while(|_| !is_over()) {
            turns.tick().await;
            let id = format!("{}/{turn}", std::process::id());
            match shards.ask(&key, Count { id: id.clone() }, TIMEOUT).await {
                Ok(count) => self.note(shard, "answered", &format!(r#""id": "{id}", "count": {count}"#))?,
                Err(error) => {
                    let is_unsent = error.fate() == Fate::NotSent;
                    let error = error.to_string();
                    self.note(
                        shard,
                        "failed",
                        &format!(r#""id": "{id}", "is_unsent": {is_unsent}, "error": {error:?}"#),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn journal(&self, shard: u32) -> PathBuf {
        self.dir.join(format!("shard-{shard}.jsonl"))
    }

    /// Appends a line of JSON in one write, so that the lines of different processes do not mix.
    fn note(&self, shard: u32, event: &str, fields: &str) -> io::Result<()> {
        let Self { name, version, .. } = self;
        let line = format!(r#"{{"event": "{event}", "node": "{name}", "version": "{version}", {fields}}}"#) + "\n";
        File::options().append(true).open(self.journal(shard))?.write_all(line.as_bytes())
    }
}

#[derive(Serialize, Deserialize)]
struct Count {
    id: String,
}

impl TypedRequest for Count {
    const CHANNEL: Channel = Channel(100);
    type Reply = u64;
}

struct Counts(Arc<Member>);

impl Service for Counts {
    type Request = Count;
    type State = u64;

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<u64, HandlerError> {
        let fields = format!(r#""token": {}, "is_passed": {}"#, shard.token(), passed.is_some());
        self.0.note(shard.index(), "loaded", &fields)?;
        Ok(match passed {
            // Damaged bytes yield a count that the test rejects. After an error, a second load would hide them.
            Some(bytes) => bytes.try_into().map_or(0, u64::from_le_bytes),
            None => fs::read_to_string(self.0.journal(shard.index()))?.matches(r#""event": "handled""#).count() as u64,
        })
    }

    async fn handle(&self, shard: &Shard, count: &mut u64, Count { id }: Count) -> Result<u64, HandlerError> {
        *count += 1;
        let fields = format!(r#""token": {}, "id": "{id}", "count": {count}"#, shard.token());
        self.0.note(shard.index(), "handled", &fields)?;
        Ok(*count)
    }

    async fn save(&self, _: &Shard, count: u64) -> Result<Option<Vec<u8>>, HandlerError> {
        Ok(Some(count.to_le_bytes().into()))
    }
}
