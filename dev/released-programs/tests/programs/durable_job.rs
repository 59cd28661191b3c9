//! A job that runs once an hour in one place. It needs a running node, so it is only compiled.

use cluster_admin::Node;
use cluster_durable::store::Store;
use cluster_durable::{Channel, Durable, DurableError, Entity, HandlerError, Settings, Turn};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

#[derive(Serialize, Deserialize)]
enum Job {
    Begin,
    Run,
}

struct Hourly;

impl Entity for Hourly {
    const CHANNEL: Channel = Channel(13);
    /// Whether it has begun.
    type State = bool;
    type Request = Job;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, has_begun: &mut bool, job: Job) -> Result<(), HandlerError> {
        match job {
            Job::Begin if *has_begun => return Ok(()),
            Job::Begin => *has_begun = true,
            Job::Run => println!("cleaning up"), // your work, with `turn.id()` as its idempotency key
        }
        turn.send_at(turn.key().to_owned(), Job::Run, turn.now() + Duration::from_secs(3600));
        Ok(())
    }
}

/// Call it before `run`, with a clone of the store that the other groups have.
async fn add_jobs(node: &Node, store: Arc<dyn Store>) -> Result<(), DurableError> {
    let jobs = Durable::new(node.cluster(), "jobs", 1)?;
    jobs.serve(Hourly, store, Settings::default()).await?;
    // In the background, because the database may be down.
    tokio::spawn(async move {
        while jobs.ask("cleanup", Job::Begin, Duration::from_secs(30)).await.is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    Ok(())
}
