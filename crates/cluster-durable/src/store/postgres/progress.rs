//! Times the steps of one attempt to connect, so that errors and health can name the slowest.

use cluster_manager::types::internal::sync::Mutex;
use tokio::time::Instant;

#[derive(Clone, Copy)]
pub(super) enum Step {
    Password,
    TlsFiles,
    LookUp,
    Login,
    FirstStatement,
}

/// The steps so far. Those of different hosts overlap.
#[derive(Default)]
pub(super) struct Progress(Mutex<Vec<TimedStep>>);

struct TimedStep {
    step: Step,
    began: Instant,
    ended: Option<Instant>,
}

impl Progress {
    pub(super) async fn time<T>(&self, step: Step, work: impl Future<Output = T>) -> T {
        let index = {
            let mut steps = self.0.lock();
            steps.push(TimedStep { step, began: Instant::now(), ended: None });
            steps.len() - 1
        };
        let outcome = work.await;
        self.0.lock()[index].ended = Some(Instant::now());
        outcome
    }

    /// Names the step, and where to look. The text has no duration, because the log repeats a problem whose text changes.
    pub(super) fn slowest_step(&self) -> &'static str {
        let now = Instant::now();
        let slowest = self.0.lock().iter().max_by_key(|it| it.ended.unwrap_or(now) - it.began).map(|it| it.step);
        match slowest {
            None => "waiting for a thread: see this process's load",
            Some(Step::Password) => "getting the password: see its callback or its file",
            Some(Step::TlsFiles) => "reading the files for TLS: see their disk",
            Some(Step::LookUp) => "looking up the host's name: see this machine's name servers",
            Some(Step::Login) => "connecting and logging in: see the network, the server's load and its authentication",
            Some(Step::FirstStatement) => "its first statement: see the network, the server's load and any pooler",
        }
    }
}
