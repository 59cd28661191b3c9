//! The admin interface of one node: its listeners, its answers to other nodes, and what it adds to the node's health.

mod builder;
mod checks;
mod probes;
mod thread;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::health::ProblemKind;
use cluster_manager::pool::internal::RouterInternals;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Cluster, Router};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::admin::{Exporters, Leave, Server};
use crate::texts::Heard;
pub use builder::AdminBuilder;
pub use probes::Probes;
use thread::ServerThread;

/// The admin interface of a node: probes, metrics, the status page and the commands of `cluster`. It keeps the node
/// alive, and ends when it is dropped. A node has one at a time.
///
/// Its listeners run on a thread of their own. If the runtime in which it was started runs no task for 2 s, they say so
/// and the node is not ready; after 30 s it is not live either.
///
/// The interface does not notice one stuck task, or one blocked worker thread among several. Unlike
/// [`Node`](crate::Node), it reads no settings and handles no signals.
///
/// ```
/// use cluster_admin::{Admin, Role};
/// use cluster_manager::Cluster;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let admin = Admin::builder().loopback("127.0.0.1:0".parse()?, Role::Read).start(&cluster).await?;
/// println!("the status page is at http://{}/", admin.addresses()[0]);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the interface ends when this is dropped"]
pub struct Admin {
    servers: Vec<Server>,
    metrics: Option<Server>,
    /// Locked only to add a task.
    checks: Mutex<JoinSet<()>>,
    exporters: Exporters,
    application: Handle,
    ended: CancellationToken,
    pub(crate) leave: watch::Sender<Option<Leave>>,
    pub(crate) texts: broadcast::Sender<Arc<Heard>>,
    _thread: Option<ServerThread>,
    /// Dropped after the thread has ended, so that the node never ends there.
    pub(crate) cluster: Cluster,
}

impl Admin {
    /// An interface that listens nowhere yet. It answers other members' `cluster doctor` and `cluster request`.
    pub fn builder() -> AdminBuilder {
        AdminBuilder::default()
    }

    /// Its loopback addresses and sockets, in the form that `--admin` takes.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.place().to_owned()).collect()
    }

    /// The address of its probes and metrics, if it has one.
    #[must_use]
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics.as_ref()?.place().parse().ok()
    }

    /// The probes and metrics as a tower service, for your own HTTP server. They do not answer there while your runtime
    /// hangs, unlike at the interface's own listeners.
    #[must_use]
    pub fn probes(&self) -> Probes {
        Probes::new(self.cluster.clone(), self.exporters.clone())
    }

    /// Adds the application's metrics to `/metrics`, wherever this interface serves it. `render` returns them in
    /// Prometheus' text format. A metric whose name the page has already is left out.
    ///
    /// `render` runs for each scrape, on a thread for blocking work, and never twice at once. If it panics or takes
    /// more than 2 s, the page has a comment in place of its metrics, and the log has a warning.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::sync::atomic::{AtomicU64, Ordering};
    ///
    /// fn export(admin: &cluster_admin::Admin, queries: Arc<AtomicU64>) {
    ///     admin.add_metrics(move || {
    ///         format!("# TYPE queries_total counter\nqueries_total {}\n", queries.load(Ordering::Relaxed))
    ///     });
    /// }
    /// ```
    pub fn add_metrics(&self, render: impl FnMut() -> String + Send + 'static) {
        self.exporters.add(render);
    }

    /// Runs `check` on the application's runtime, with a second between two runs. The node is ready only while the last
    /// run has succeeded. One that panics or takes more than 5 s has failed. Probes never wait for it.
    ///
    /// The node keeps its shards while the check fails.
    pub fn add_readiness_check<F, E>(&self, name: &str, check: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let checking = checks::repeat(self.cluster.problem_slot(ProblemKind::CHECK_FAILED), name.to_owned(), check);
        self.checks.lock().spawn_on(checking, &self.application);
    }

    /// Completes when an operator runs `cluster leave`, with the time of `--restart-within`. Shutting down is up to
    /// you. While no such future exists, the command is refused; a [`Node`](crate::Node) always accepts it.
    pub fn leave_requested(&self) -> impl Future<Output = Option<Duration>> + Send + use<> {
        let mut requests = self.leave.subscribe();
        async move {
            let request = requests.wait_for(Option::is_some).await.ok().and_then(|request| *request);
            match request {
                Some(leave) => leave.restart_within,
                None => std::future::pending().await,
            }
        }
    }

    /// Ends the interface, after up to 200 ms for the requests in flight. The node goes on if it has another handle.
    ///
    /// # Cancel safety
    /// Safe: the interface then ends at once.
    pub async fn stop(mut self) {
        futures_util::future::join_all(self.servers.drain(..).chain(self.metrics.take()).map(Server::stop)).await;
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.cluster.router().set_admin_handlers(&Router::new());
        self.ended.cancel();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tower_service::Service as _;

    use super::*;
    use crate::cli::Role;

    async fn scrape(addr: SocketAddr) -> String {
        let (mut stream, mut page) = (TcpStream::connect(addr).await.unwrap(), String::new());
        let request = format!("GET /metrics HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        tokio::time::timeout(Duration::from_secs(30), stream.read_to_string(&mut page)).await.unwrap().unwrap();
        page
    }

    #[tokio::test]
    async fn each_place_serves_the_applications_latest_metrics_beside_the_nodes() {
        let cluster = Cluster::local("a", &Cluster::local_authority("demo").unwrap()).start().await.unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let admin = Admin::builder().loopback(any, Role::Read).metrics(any).start(&cluster).await.unwrap();
        let (mut probes, mut scrapes) = (admin.probes(), 0);
        admin.add_metrics(move || {
            scrapes += 1;
            format!("process_start_time_seconds 1\nscrapes_total {scrapes}")
        });
        let pages = [
            scrape(admin.metrics_addr().unwrap()).await,
            scrape(admin.addresses()[0].parse().unwrap()).await,
            probes.call(axum::http::Request::get("/metrics").body(()).unwrap()).await.unwrap().into_body(),
        ];
        for (number, page) in (1..).zip(pages) {
            assert!(page.contains(r#"cluster_members{node="a",state="alive"} 1"#), "{page}");
            assert!(page.ends_with(&format!("\nscrapes_total {number}\n")), "{page}");
            assert_eq!(page.matches("\nprocess_start_time_seconds ").count(), 1, "{page}");
        }
    }
}
