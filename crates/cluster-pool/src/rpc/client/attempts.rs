//! Attempts one after the other, and in parallel if one is slow, as with the addresses of a name (RFC 8305).

use std::future::Future;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

/// The next attempt starts in parallel if none has ended for this long.
const HEDGE_AFTER: Duration = Duration::from_secs(1);

type Attempt<'a, T, O> = Pin<Box<dyn Future<Output = (T, O)> + Send + 'a>>;

/// Tries each candidate once and yields the outcomes in the order in which the attempts end. Dropping it cancels those
/// in flight.
pub(super) struct Attempts<'a, T, O> {
    /// Candidates not tried yet.
    rest: std::vec::IntoIter<T>,
    attempt: Box<dyn Fn(T) -> Attempt<'a, T, O> + Send + 'a>,
    in_flight: Vec<Attempt<'a, T, O>>,
    next_at: Instant,
}

impl<'a, T: Send + 'a, O> Attempts<'a, T, O> {
    pub(super) fn new<F>(all: Vec<T>, attempt: impl Fn(&T) -> F + Send + 'a) -> Self
    where
        F: Future<Output = O> + Send + 'a,
    {
        let attempt = move |one: T| -> Attempt<'a, T, O> {
            let outcome = attempt(&one);
            Box::pin(async move { (one, outcome.await) })
        };
        Self { rest: all.into_iter(), attempt: Box::new(attempt), in_flight: Vec::new(), next_at: Instant::now() }
    }

    fn begin_next(&mut self) {
        self.next_at = Instant::now() + HEDGE_AFTER;
        if let Some(next) = self.rest.next() {
            self.in_flight.push((self.attempt)(next));
        }
    }

    /// The next attempt to end, or `None` when all have ended.
    pub(super) async fn next(&mut self) -> Option<(T, O)> {
        loop {
            if self.in_flight.is_empty() {
                self.begin_next();
            }
            if self.in_flight.is_empty() {
                return None;
            }
            let (in_flight, next_at) = (&mut self.in_flight, self.next_at);
            let any = std::future::poll_fn(|cx| {
                let ended =
                    in_flight.iter_mut().enumerate().find_map(|(at, attempt)| match attempt.as_mut().poll(cx) {
                        Poll::Ready(outcome) => Some((at, outcome)),
                        Poll::Pending => None,
                    });
                ended.map_or(Poll::Pending, Poll::Ready)
            });
            let ended = tokio::select! {
                biased;
                ended = any => Some(ended),
                () = tokio::time::sleep_until(next_at), if self.rest.len() > 0 => None,
            };
            match ended {
                Some((at, outcome)) => {
                    drop(self.in_flight.remove(at));
                    return Some(outcome);
                }
                None => self.begin_next(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first answers after four seconds, the second never, the third fails at once, the fourth answers within one
    /// second.
    #[tokio::test(start_paused = true)]
    async fn a_slow_one_is_not_waited_for_alone() {
        let began = Instant::now();
        let mut attempts = Attempts::new(vec![4_000u64, 1_000_000, 0, 500], |ms| {
            let ms = *ms;
            async move { tokio::time::sleep(Duration::from_millis(ms)).await }
        });
        let mut ended = Vec::new();
        for _ in 0..3 {
            let (which, ()) = attempts.next().await.unwrap();
            ended.push((which, began.elapsed().as_millis() as u64));
        }
        // Started after 0, 1, 2 and 3 s.
        assert_eq!(ended, [(0, 2_000), (500, 3_500), (4_000, 4_000)]);
        drop(attempts);
        let mut none = Attempts::new(Vec::<u64>::new(), |_| async {});
        assert!(none.next().await.is_none());
    }
}
