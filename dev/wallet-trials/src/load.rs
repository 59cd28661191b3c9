//! Callers that each send their next request as soon as the last is answered.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use futures_util::future::try_join_all;
use outside_tools::usage;
use tokio::time::{Instant, sleep};

use crate::Failure;

const CALLERS: usize = 256;

pub(crate) struct Figures {
    pub(crate) per_second: f64,
    /// Of all processes, for each request.
    pub(crate) cpu: Duration,
    pub(crate) slowest: Duration,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} a second, {:.0?} of CPU each, slowest {:.0?}", self.per_second, self.cpu, self.slowest)
    }
}

/// Calls with each number that `next` gives. Any error ends it.
pub(crate) async fn drive(
    next: impl Fn() -> Option<u64>,
    call: impl AsyncFn(u64) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let caller = async |_| {
        while let Some(number) = next() {
            call(number).await?;
        }
        Ok(())
    };
    try_join_all((0..CALLERS).map(caller)).await.map(drop)
}

/// Measures while `event` runs, which begins after the warm-up.
pub(crate) async fn measure(
    warm_up: Duration,
    event: impl Future<Output = Result<(), Failure>>,
    call: impl AsyncFn(u64) -> Result<(), Failure>,
) -> Result<Figures, Failure> {
    let sent = Cell::new(0);
    let slowest = Cell::new(Duration::ZERO);
    let has_ended = Cell::new(false);
    let timed = async |number| {
        let began = Instant::now();
        call(number).await?;
        slowest.set(slowest.get().max(began.elapsed()));
        Ok(())
    };
    let watch = async {
        sleep(warm_up).await;
        let cpu_before = usage::cpu(std::process::id());
        let sent_before = sent.get();
        let began = Instant::now();
        slowest.take();
        event.await?;
        has_ended.set(true);
        let count = (sent.get() - sent_before).max(1) as f64;
        let per_second = count / began.elapsed().as_secs_f64();
        Ok((per_second, usage::cpu(std::process::id()).saturating_sub(cpu_before).div_f64(count)))
    };
    let next = || (!has_ended.get()).then(|| sent.replace(sent.get() + 1));
    let ((per_second, cpu), ()) = tokio::try_join!(watch, drive(next, timed))?;
    Ok(Figures { per_second, cpu, slowest: slowest.get() })
}

pub(crate) async fn seconds(count: u64) -> Result<(), Failure> {
    sleep(Duration::from_secs(count)).await;
    Ok(())
}
