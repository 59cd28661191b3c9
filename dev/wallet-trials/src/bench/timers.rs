//! A chain of short timers, in which each sets the next for its own key.

use std::time::Duration;

use cluster_durable::store::{self, Arbiter};
use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use cluster_manager::Cluster;
use tokio::time::Instant;

use super::{Rig, median};
use crate::Failure;

const TIMERS: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(20);

struct Countdowns;

impl Entity for Countdowns {
    const CHANNEL: Channel = Channel(10);
    type State = bool;
    type Request = u32;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, has_ended: &mut bool, left: u32) -> Result<(), HandlerError> {
        match left {
            0 => *has_ended = true,
            _ => turn.set_timer("next", left - 1, turn.now() + INTERVAL),
        }
        Ok(())
    }
}

pub(super) async fn run() -> Result<(), Failure> {
    let database = Rig::database().await?;
    let cluster = Cluster::local("a", &Cluster::local_authority("timers")?).start().await?;
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    let countdowns = Durable::new(&cluster, "countdowns", 32)?;
    countdowns.serve(Countdowns, store::connect(&database.url()).await?, settings).await?;
    let mut times = Vec::new();
    for key in ["a", "b", "c", "d", "e"] {
        let began = Instant::now();
        countdowns.ask(key, TIMERS, TIMEOUT).await?;
        if !countdowns.read(key, Some(0), TIMEOUT).await?.state {
            return Err(format!("the timers did not end within {TIMEOUT:?}").into());
        }
        times.push(began.elapsed());
    }
    println!("{TIMERS} successive timers of {INTERVAL:?} take {:.2?}", median(times));
    Ok(())
}
