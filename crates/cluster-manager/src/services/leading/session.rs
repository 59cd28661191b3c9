//! Terms that an arbiter other than the voters grants.

use std::sync::Arc;

use cluster_lease::Name;
use cluster_types::Instant;
use tokio_util::sync::CancellationToken;

use super::term::Renewal;
use super::{Leading, StopReason, Term};

/// Terms that are renewed together. They last for the failure timeout from the beginning of the last renewal.
#[derive(Debug)]
pub struct Session {
    leading: Arc<Leading>,
    renewal: Arc<Renewal>,
    ended: CancellationToken,
}

/// When an arbiter was asked to renew a session.
#[derive(Debug, Clone, Copy)]
pub struct RenewalStart(Instant);

/// Ends a term when its job ends or is dropped.
struct Ending(Term);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl Session {
    pub(crate) fn of(leading: Arc<Leading>) -> Self {
        Self { leading, renewal: Arc::default(), ended: CancellationToken::new() }
    }

    /// Call it before the arbiter is asked.
    #[must_use]
    pub fn begin_renewal(&self) -> RenewalStart {
        RenewalStart(self.leading.clock.now())
    }

    /// The arbiter has agreed. Terms that have run out meanwhile stay over.
    pub fn renew(&self, start: RenewalStart) {
        self.renewal.set(start.0 + self.leading.pause_budget);
    }

    /// Whether a term could begin now.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.ended.is_cancelled() && self.leading.clock.now() < self.renewal.until()
    }

    /// Ends all its terms.
    pub fn end(&self) {
        self.ended.cancel();
    }

    /// Runs a job in a new term; `None` if the term ended first.
    pub async fn run<F: Future>(&self, name: Name, token: u64, job: impl FnOnce(Term) -> F) -> Option<F::Output> {
        let Leading { clock, pause_budget, session_terms, stopped, .. } = &*self.leading;
        let _awaited = session_terms.token();
        // No arbiter says which term came before.
        let term = Ending(Term::with_tokens(name, token..token, clock.clone(), *pause_budget));
        term.0.extend(Instant::ORIGIN, Arc::clone(&self.renewal));
        let stop_at_shutdown = async {
            stopped.cancelled().await;
            term.0.ask_to_stop(StopReason::Shutdown);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.ended.cancelled() => None,
            never = stop_at_shutdown => never,
            output = term.0.run(job) => output,
        }
    }
}
