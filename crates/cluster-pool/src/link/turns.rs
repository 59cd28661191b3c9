//! Lets a client send the long requests of one channel a few at a time.
//!
//! With more at once, all would arrive at the end together. And the server reserves memory for each that it has heard
//! of, which all processes with the client's name share. Channels have turns of their own, so one whose requests wait
//! for that memory holds up no other.
//!
//! A caller may stop polling its request, as `buffered` does, and would then keep its turn. So requests show that they
//! are polled while they have a turn, and the others wait only while some do.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::message::Channel;

/// The bytes that are being announced or sent on one channel, and the most that one request counts of them. The second
/// request waits for its admission while the first is written.
const BYTES: usize = 2 << 20;
const WEIGHT_MAX: usize = 1 << 20;

/// How often a request with a turn shows that it is polled. The others first wait twice as long for that.
const TICK: Duration = Duration::from_millis(50);

/// Their pause doubles up to this, so that a long queue costs little.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Each channel is added on first use, and none is ever removed.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<BTreeMap<Channel, OfChannel>>);

#[derive(Debug, Clone)]
struct OfChannel {
    bytes: Arc<Semaphore>,
    ticks: Arc<AtomicUsize>,
}

/// Ends when it is dropped.
pub(crate) struct Turn {
    ticks: Arc<AtomicUsize>,
    /// `None` if the request has passed others that are not polled.
    permit: Option<OwnedSemaphorePermit>,
}

impl Turns {
    pub(crate) async fn wait(&self, channel: Channel, len: usize) -> Turn {
        let unused = || OfChannel { bytes: Arc::new(Semaphore::new(BYTES)), ticks: Arc::default() };
        let OfChannel { bytes, ticks } = self.0.lock().entry(channel).or_insert_with(unused).clone();
        let none_is_polled = async {
            let mut pause = 2 * TICK;
            loop {
                let before = ticks.load(Ordering::Relaxed);
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
                if ticks.load(Ordering::Relaxed) == before {
                    return;
                }
            }
        };
        let permit = tokio::select! {
            biased;
            permit = bytes.acquire_many_owned(len.min(WEIGHT_MAX) as u32) => permit.ok(),
            () = none_is_polled => None,
        };
        Turn { ticks, permit }
    }
}

impl Turn {
    /// Does the work, and then ends the turn.
    pub(crate) async fn run<T>(self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.tick(), if self.permit.is_some() => match never {},
        }
    }

    async fn tick(&self) -> Infallible {
        loop {
            self.ticks.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(TICK).await;
        }
    }
}
