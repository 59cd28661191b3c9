//! Checks of the application. They run by themselves and leave their results in the node's health, so that a probe
//! neither waits for the application nor lets a stranger make it work.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::health::{ProblemSlot, Severity};
use futures_util::FutureExt as _;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The seconds for which a runtime runs no task until its node is not ready, and until it is not live.
const UNREADY_AFTER: u64 = 2;
const FATAL_AFTER: u64 = 30;

/// Never returns. The node is unready from this call on, until the check has passed.
pub(super) fn repeat<F, E>(slot: ProblemSlot, name: String, mut check: impl FnMut() -> F) -> impl Future<Output = ()>
where
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    slot.set(Severity::Unready, format!("the application's check {name:?} has not passed yet"));
    async move {
        loop {
            let run = AssertUnwindSafe(async { check().await.map_err(|error| format!("fails: {error}")) });
            let outcome = match timeout(CHECK_TIMEOUT, run.catch_unwind()).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_panic)) => Err("has panicked: see the log".to_owned()),
                Err(_elapsed) => Err(format!("did not end within {CHECK_TIMEOUT:?}")),
            };
            match outcome {
                Ok(()) => slot.clear(),
                Err(why) => slot.set(Severity::Unready, format!("the application's check {name:?} {why}")),
            }
            sleep(SECOND).await;
        }
    }
}

/// Gives the application's runtime an empty task every second. Never returns.
pub(super) async fn watch_runtime(slot: ProblemSlot, application: Handle, is_hung: Arc<AtomicBool>) {
    loop {
        let mut task = application.spawn(async {});
        // Counted, not read from a clock: a pause of the whole process is one second, however long it was.
        let mut seconds = 0;
        while timeout(SECOND, &mut task).await.is_err() {
            seconds += 1;
            if seconds >= UNREADY_AFTER {
                is_hung.store(true, Ordering::Relaxed);
                let severity = if seconds >= FATAL_AFTER { Severity::Fatal } else { Severity::Unready };
                let advice = "look for a deadlock or a blocking call, and restart the process if this persists";
                slot.set(severity, format!("the application's runtime has run no new task for {seconds} s: {advice}"));
            }
        }
        is_hung.store(false, Ordering::Relaxed);
        slot.clear();
        sleep(SECOND).await;
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager::health::ProblemKind;
    use cluster_testkit::{StackConfig, StackWorld};

    use super::*;

    #[test]
    fn a_runtime_that_runs_nothing_makes_its_node_unready_and_later_not_live() {
        let never_driven = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let application = never_driven.handle().clone();
        let mut world = StackWorld::new(StackConfig::default(), 1);
        world.start_cluster(1);
        let cluster = world.cluster(0).clone();
        world.block_on(async move {
            let mut watching = Box::pin(watch_runtime(
                cluster.problem_slot(ProblemKind::APPLICATION_HANGS),
                application,
                Arc::default(),
            ));
            for (seconds, is_ready, is_live) in
                [(1.5, true, true), (1.0, false, true), (27.0, false, true), (1.0, false, false)]
            {
                timeout(SECOND.mul_f64(seconds), &mut watching).await.unwrap_err();
                let health = cluster.health().await;
                assert_eq!((health.is_ready(), health.is_live()), (is_ready, is_live), "{health}");
            }
        });
    }

    #[test]
    fn a_check_that_hangs_or_panics_has_failed_and_is_run_again() {
        let mut world = StackWorld::new(StackConfig::default(), 1);
        world.start_cluster(1);
        let cluster = world.cluster(0).clone();
        world.block_on(async move {
            let mut runs = 0;
            let check = move || {
                runs += 1;
                async move {
                    match runs {
                        1 => std::future::pending().await,
                        2 => std::panic::resume_unwind(Box::new(())),
                        3 => Err("no route"),
                        _ => Ok(()),
                    }
                }
            };
            let mut checking = Box::pin(repeat(cluster.problem_slot(ProblemKind::CHECK_FAILED), "db".into(), check));
            for (seconds, words) in [(4.5, "not passed yet"), (1.0, "within 5s"), (1.0, "panicked"), (1.0, "no route")]
            {
                timeout(SECOND.mul_f64(seconds), &mut checking).await.unwrap_err();
                let health = cluster.health().await;
                assert!(!health.is_ready() && health.to_string().contains(words), "{words}: {health}");
            }
            timeout(SECOND, &mut checking).await.unwrap_err();
            assert!(cluster.health().await.is_ready());
        });
    }
}
