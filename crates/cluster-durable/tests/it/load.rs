//! Callers that keep their rate whatever happens, and what they get.

use std::ops::Range;
use std::time::Duration;

use cluster_durable::{Durable, DurableError};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use crate::fleet::{S, Texts, append, tell};

pub(crate) struct Outcome {
    /// Since the start of the load.
    pub(crate) ended: Duration,
    pub(crate) took: Duration,
    pub(crate) error: Option<DurableError>,
}

pub(crate) struct Outcomes(pub(crate) Vec<Outcome>);

pub(crate) async fn offer<T>(
    per_second: u32,
    seconds: u32,
    call: impl AsyncFn(u32) -> Result<T, DurableError>,
) -> Outcomes {
    let start = Instant::now();
    let one = async |number| {
        let began = start + number * S / per_second;
        sleep_until(began).await;
        let error = call(number).await.err();
        Outcome { ended: start.elapsed(), took: began.elapsed(), error }
    };
    Outcomes(FuturesUnordered::from_iter((0..per_second * seconds).map(one)).collect().await)
}

/// Each request has an id and a key of its own, so it needs a look-up and a commit.
pub(crate) async fn offer_writes(texts: Durable<Texts>, per_second: u32, seconds: u32, timeout: Duration) -> Outcomes {
    let write =
        async |number: u32| texts.ask_with_id(&format!("w{number}"), Some("id"), vec![append("x")], timeout).await;
    offer(per_second, seconds, write).await
}

/// Twice a second, a request for a new key leaves a message for another. Returns the outcomes of both.
pub(crate) async fn probe(texts: Durable<Texts>, seconds: u32) -> [Outcomes; 2] {
    let request = async |number| {
        texts
            .ask(&format!("from {number}"), vec![append("x"), tell(format!("to {number}"), &[append("x")])], 20 * S)
            .await
    };
    let message = async |number| {
        let state = texts.read(&format!("to {number}"), Some(0), 60 * S).await?.state;
        assert_eq!(state, "x", "message {number} has not arrived");
        Ok(())
    };
    // So that no time goes into learning the shards' clocks.
    join_all((0..16).map(async |key| drop(texts.read(&key.to_string(), None, 20 * S).await))).await;
    tokio::join!(biased; offer(2, seconds, request), offer(2, seconds, message)).into()
}

impl Outcomes {
    /// It fails if any call has.
    pub(crate) fn slowest(&self) -> Duration {
        let errors = Vec::from_iter(self.0.iter().filter_map(|outcome| outcome.error.as_ref()));
        assert!(errors.is_empty(), "{} of {} have failed, the first with: {}", errors.len(), self.0.len(), errors[0]);
        self.0.iter().map(|outcome| outcome.took).max().unwrap()
    }

    pub(crate) fn median(&self) -> Duration {
        let mut times = Vec::from_iter(self.0.iter().map(|outcome| outcome.took));
        times.sort();
        times[times.len() / 2]
    }

    /// The replies a second that have come in these seconds.
    pub(crate) fn goodput(&self, seconds: Range<u32>) -> u32 {
        let span = seconds.start * S..seconds.end * S;
        let replies = self.0.iter().filter(|outcome| outcome.error.is_none() && span.contains(&outcome.ended));
        replies.count() as u32 / (seconds.end - seconds.start)
    }

    pub(crate) fn count(&self, is_it: impl Fn(&DurableError) -> bool) -> usize {
        self.0.iter().filter_map(|outcome| outcome.error.as_ref()).filter(|error| is_it(error)).count()
    }
}
