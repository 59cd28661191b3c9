//! `GET /metrics`: the metrics of the node, of the process, and of the application.
//!
//! The application's code runs on other threads, and for a limited time, because this thread also answers the probes
//! and the node's metrics are most wanted when the application hangs.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{FromRef, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use cluster_manager::Cluster;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::future::join_all;

use super::{Shared, process};

/// Well below the ten seconds after which Prometheus gives up on the whole page.
const RENDER_TIMEOUT: Duration = Duration::from_secs(2);

type Render = Box<dyn FnMut() -> String + Send>;

/// The functions that render the application's metrics. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exporters(Arc<Mutex<Vec<Arc<Exporter>>>>);

impl Exporters {
    pub(crate) fn add(&self, render: impl FnMut() -> String + Send + 'static) {
        let render = Arc::new(tokio::sync::Mutex::new(Box::new(render) as Render));
        self.0.lock().push(Arc::new(Exporter { render, is_failing: AtomicBool::new(false) }));
    }

    async fn pages(&self) -> Vec<String> {
        let exporters = self.0.lock().clone();
        join_all(exporters.iter().map(|exporter| exporter.page())).await
    }
}

struct Exporter {
    /// The thread that runs it holds the lock, so a function that hangs costs one thread, however often it is scraped.
    render: Arc<tokio::sync::Mutex<Render>>,
    is_failing: AtomicBool,
}

impl Exporter {
    /// Its text, or a comment that says why there is none.
    async fn page(&self) -> String {
        let rendering = async {
            let mut render = Arc::clone(&self.render).lock_owned().await;
            tokio::task::spawn_blocking(move || render.as_mut()()).await
        };
        let why = match tokio::time::timeout(RENDER_TIMEOUT, rendering).await {
            Ok(Ok(page)) => {
                self.is_failing.store(false, Ordering::Relaxed);
                return page;
            }
            Ok(Err(_panic)) => "has panicked: see the log".to_owned(),
            Err(_elapsed) => format!("did not return within {RENDER_TIMEOUT:?}: look for a lock or a blocking call"),
        };
        let words = format!("metrics of the application are missing, because a function given to `add_metrics` {why}");
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            tracing::warn!("{words}");
        }
        format!("# {words}")
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporter").field("is_failing", &self.is_failing).finish_non_exhaustive()
    }
}

/// All that a scrape reads.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) cluster: Cluster,
    pub(super) exporters: Exporters,
}

impl FromRef<Shared> for Sources {
    fn from_ref(shared: &Shared) -> Self {
        Self { cluster: shared.cluster.clone(), exporters: shared.parts.exporters.clone() }
    }
}

pub(super) async fn scrape(State(Sources { cluster, exporters }): State<Sources>) -> Response {
    let (of_node, of_application) = tokio::join!(cluster.metrics(), exporters.pages());
    let mut page = of_node.page() + &process::page(cluster.node());
    of_application.iter().for_each(|more| append(&mut page, more));
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page).into_response()
}

/// Leaves out the metrics that the page has already, because the format allows each name once. Many exporters bring
/// their own `process_*`.
fn append(page: &mut String, more: &str) {
    let taken = BTreeSet::from_iter(page.lines().filter_map(metric_name));
    let new = more.lines().filter(|line| metric_name(line).is_none_or(|name| !taken.contains(name)));
    let new = String::from_iter(new.flat_map(|line| [line, "\n"]));
    page.push_str(&new);
}

/// The name that a sample, a `HELP` or a `TYPE` has. Other lines have none.
fn metric_name(line: &str) -> Option<&str> {
    let mut words = line.split([' ', '\t', '{']).filter(|word| !word.is_empty());
    match words.next()? {
        "#" => words.next().filter(|word| matches!(*word, "HELP" | "TYPE")).and(words.next()),
        name => Some(name),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc::sync_channel;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_name_that_the_page_has_is_not_repeated() {
        let own = "# HELP up a\n# TYPE up gauge\nup{node=\"a\"} 1\n# TYPE wait histogram\nwait_sum 1\n";
        let mut page = own.to_owned();
        append(&mut page, "# HELP up b\n# TYPE up gauge\nup 2\n# TYPE wait histogram\nwait_sum{x=\"y\"} 2\n");
        assert_eq!(page, own);
        let others = "# up is a word\n# TYPE uploads counter\nuploads{to=\"up\"} 3\n\nuploads{to=\"b\"} 4";
        append(&mut page, others);
        assert_eq!(page, format!("{own}{others}\n"));
    }

    #[tokio::test]
    async fn a_function_that_panics_costs_only_its_own_metrics_and_runs_again() {
        let (exporters, mut is_first) = (Exporters::default(), true);
        exporters.add(move || match std::mem::take(&mut is_first) {
            true => std::panic::resume_unwind(Box::new(())),
            false => "a 1".to_owned(),
        });
        exporters.add(|| "b 2".to_owned());
        let pages = exporters.pages().await;
        assert!(pages[0].starts_with("# ") && pages[0].contains("panicked") && pages[1] == "b 2", "{pages:?}");
        assert_eq!(exporters.pages().await, ["a 1", "b 2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_function_that_hangs_is_left_out_and_not_begun_again_meanwhile() {
        let (exporters, (release, released), mut runs) = (Exporters::default(), sync_channel::<()>(1), 0);
        exporters.add(move || {
            runs += 1;
            let _ = released.recv_timeout(Duration::from_secs(30));
            format!("runs {runs}")
        });
        for _ in 0..3 {
            let mut pages = pin!(exporters.pages());
            assert_eq!(pages.as_mut().now_or_never(), None);
            tokio::time::advance(2 * RENDER_TIMEOUT).await;
            let pages = pages.await;
            assert!(pages[0].starts_with("# ") && pages[0].contains("within 2s"), "{pages:?}");
        }
        drop(release);
        tokio::time::resume();
        assert_eq!(exporters.pages().await, ["runs 2"]);
    }
}
