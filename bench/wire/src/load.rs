//! What a caller does in one block, and what it reports.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Parser;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::ends::{Role, word};
use crate::sides::{CHUNK_LEN, Caller};

/// How long a block of echoes lasts.
const ECHOES_FOR: Duration = Duration::from_millis(250);

/// Beside a transfer, so many small requests start each millisecond.
const REQUESTS_PER_TICK: usize = 2;

/// The large echoes that are in flight beside them.
const LARGE_IN_FLIGHT: usize = 8;

/// One in so many of the small ones, the first ones, fall into the transfer's start and do not count.
const WARM_UP_ONE_IN: usize = 5;

#[derive(Debug, Clone, Copy, Parser)]
pub(crate) enum Load {
    Echoes {
        len: usize,
        in_flight: usize,
    },
    Messages {
        len: usize,
        count: usize,
    },
    /// The items of one streaming call.
    Items {
        len: usize,
        count: usize,
    },
    Transfer {
        sender: Role,
        chunks: usize,
    },
    /// Small requests while a transfer runs.
    Beside {
        sender: Role,
        chunks: usize,
    },
    /// Small requests while so many large ones run, a few at a time.
    BesideEchoes {
        count: usize,
    },
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Echoes { len, in_flight } => write!(f, "echoes {len} {in_flight}"),
            Self::Messages { len, count } => write!(f, "messages {len} {count}"),
            Self::Items { len, count } => write!(f, "items {len} {count}"),
            Self::Transfer { sender, chunks } => write!(f, "transfer {} {chunks}", word(sender)),
            Self::Beside { sender, chunks } => write!(f, "beside {} {chunks}", word(sender)),
            Self::BesideEchoes { count } => write!(f, "beside-echoes {count}"),
        }
    }
}

impl Load {
    pub(crate) async fn apply(self, caller: Arc<dyn Caller>) -> Result<Outcome> {
        let (bytes, latencies_us) = match self {
            Self::Echoes { len, in_flight } => (len * echoes(&caller, len, in_flight).await?, Vec::new()),
            Self::Messages { len, count } => {
                caller.send(Bytes::from(vec![7; len]), count).await?;
                (len * count, Vec::new())
            }
            Self::Items { len, count } => {
                caller.stream(Bytes::from(vec![7; len]), count).await?;
                (len * count, Vec::new())
            }
            Self::Transfer { sender, chunks } => {
                caller.transfer(sender, chunks).await?;
                (chunks * CHUNK_LEN, Vec::new())
            }
            Self::Beside { sender, chunks } => {
                let sending = Arc::clone(&caller);
                (chunks * CHUNK_LEN, beside(&caller, async move { sending.transfer(sender, chunks).await }).await?)
            }
            Self::BesideEchoes { count } => {
                (count * CHUNK_LEN, beside(&caller, large_echoes(Arc::clone(&caller), count)).await?)
            }
        };
        Ok(Outcome { bytes: bytes as u64, latencies_us })
    }
}

async fn echo(caller: &dyn Caller, body: &Bytes) -> Result<()> {
    ensure!(caller.echo(body.clone()).await?.len() == body.len(), "the reply has another length");
    Ok(())
}

/// Returns how many were answered.
async fn echoes(caller: &Arc<dyn Caller>, len: usize, in_flight: usize) -> Result<usize> {
    let (body, until) = (Bytes::from(vec![7; len]), Instant::now() + ECHOES_FOR);
    let workers = (0..in_flight).map(|_| {
        let (caller, body) = (Arc::clone(caller), body.clone());
        async move {
            let mut count = 0;
            while Instant::now() < until {
                echo(&*caller, &body).await?;
                count += 1;
            }
            Ok(count)
        }
    });
    JoinSet::from_iter(workers).join_all().await.into_iter().sum()
}

async fn large_echoes(caller: Arc<dyn Caller>, count: usize) -> Result<()> {
    let body = Bytes::from(vec![7; CHUNK_LEN]);
    let echoes = stream::iter(0..count).map(Ok);
    echoes.try_for_each_concurrent(LARGE_IN_FLIGHT, |_| echo(&*caller, &body)).await
}

/// Requests start on schedule, however long earlier ones take, and are timed from when they were due.
async fn beside(
    caller: &Arc<dyn Caller>,
    large: impl Future<Output = Result<()>> + Send + 'static,
) -> Result<Vec<u64>> {
    let mut transfer = tokio::spawn(large);
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut requests = JoinSet::new();
    loop {
        let due = tokio::select! {
            transferred = &mut transfer => break transferred??,
            due = ticks.tick() => due,
        };
        for _ in 0..REQUESTS_PER_TICK {
            let caller = Arc::clone(caller);
            requests.spawn(async move {
                echo(&*caller, &Bytes::from_static(&[7; 64])).await?;
                Ok(due.elapsed().as_micros() as u64)
            });
        }
    }
    let all = requests.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(all[all.len() / WARM_UP_ONE_IN..].to_vec())
}

pub(crate) struct Outcome {
    /// The bytes of the bodies that were sent, without their echoes.
    pub(crate) bytes: u64,
    pub(crate) latencies_us: Vec<u64>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.bytes)?;
        self.latencies_us.iter().try_for_each(|latency| write!(f, " {latency}"))
    }
}

impl FromStr for Outcome {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> Result<Self> {
        let mut numbers = line.split_whitespace().map(str::parse);
        Ok(Self { bytes: numbers.next().context("an empty line")??, latencies_us: numbers.collect::<Result<_, _>>()? })
    }
}
