//! A node's HTTP server: for the commands of `cluster`, for metrics collectors, and for supervisors. It answers
//! on loopback, on a Unix socket, and on clients' links.

mod answers;
mod backlog;
mod bounded;
mod caught_up;
mod debug;
mod explained;
mod kv;
mod layers;
mod links;
mod listening;
mod locks;
mod members;
mod metrics;
mod openapi;
pub(crate) mod process;
mod readers;
mod routes;
mod shards;
#[cfg_attr(not(unix), path = "admin/socket/elsewhere.rs")]
mod socket;
mod stream;
mod summaries;
mod verbs;
mod visitor;

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::FromRef;
use axum::http::StatusCode;
use axum::middleware::from_fn;
use axum::routing::get;
use axum::{Extension, Router};
use cluster_manager::Cluster;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cli::Role;
use crate::failure::Failure;
use crate::texts::Heard;
use bounded::BoundedListener;
use caught_up::CaughtUp;
pub use layers::CHANGE_TIMEOUT;
pub(crate) use layers::serve as serve_layers;
pub use links::ADMIN;
pub(crate) use links::serve as serve_clients;
pub use listening::{Listening, Stream};
pub(crate) use metrics::Exporters;
pub(crate) use process::note_start;
use readers::Readers;
pub use routes::for_readers;
pub use socket::Socket;
use visitor::Visitor;

/// The longest request body: a text of 1 MiB, and the JSON around it.
const BODY_LEN_MAX: usize = 2 * 1024 * 1024;

/// A request that the agent leaves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leave {
    /// The agent will be back within this time.
    pub(crate) restart_within: Option<Duration>,
}

/// What the handlers need besides the node itself.
#[derive(Debug, Clone)]
pub(crate) struct Parts {
    /// Takes requests to leave.
    leave: watch::Sender<Option<Leave>>,
    /// Texts that members have sent.
    texts: broadcast::Sender<Arc<Heard>>,
    /// For a debug bundle.
    settings: Arc<dyn Debug + Send + Sync>,
    /// The port that was asked for, not the one that 0 has picked.
    pub(crate) metrics_port: Option<u16>,
    /// Set while the application's runtime runs no tasks.
    pub(crate) is_hung: Arc<AtomicBool>,
    /// Ends the responses to remote clients, which run in the node's tasks.
    pub(crate) ended: CancellationToken,
    pub(crate) exporters: Exporters,
    caught_up: Arc<CaughtUp>,
    locks: locks::clients::Clients,
    holders: Arc<locks::holders::Holders>,
}

impl Parts {
    pub(crate) fn new(
        leave: watch::Sender<Option<Leave>>,
        texts: broadcast::Sender<Arc<Heard>>,
        settings: Arc<dyn Debug + Send + Sync>,
    ) -> Self {
        Self {
            leave,
            texts,
            settings,
            metrics_port: None,
            ended: CancellationToken::new(),
            is_hung: Arc::default(),
            exporters: Exporters::default(),
            caught_up: Arc::default(),
            locks: locks::clients::Clients::default(),
            holders: Arc::default(),
        }
    }

    fn of(self, cluster: Cluster, readers: Readers) -> Shared {
        Shared { cluster, parts: self, readers }
    }
}

#[derive(Clone)]
struct Shared {
    cluster: Cluster,
    parts: Parts,
    readers: Readers,
}

impl Shared {
    /// Fails unless the node has joined and heard the other members, or does so in a moment.
    async fn caught_up(&self) -> answers::Answer<()> {
        self.check_links_run()?;
        self.parts.caught_up.wait(&self.cluster).await
    }

    /// Fails if calls and keys hang with the application. An answer would be outdated, or blame the other members.
    fn check_links_run(&self) -> answers::Answer<()> {
        if self.parts.is_hung.load(Ordering::Relaxed) && self.cluster.config().quic.threads == 0 {
            let words = "this node's application hangs, and its calls and keys with it: see `cluster health`, or ask another member";
            return Err(answers::Refused::new(StatusCode::SERVICE_UNAVAILABLE, words));
        }
        Ok(())
    }
}

/// The running server.
#[derive(Debug)]
pub struct Server {
    /// The address or path, in the form that `--admin` takes.
    place: String,
    stop: oneshot::Sender<()>,
    server: JoinSet<()>,
}

impl Server {
    /// Answers requests on this machine. Callers are not identified on an address: there, all of them have `role`.
    pub(crate) fn start(listening: Listening, cluster: Cluster, parts: Parts, role: Role) -> Result<Self, Failure> {
        let routes = routes::router();
        let router = match listening {
            Listening::Address(_) => routes.layer(from_fn(bounded::guard)).layer(Extension(Visitor::LocalUser(role))),
            Listening::Socket(_, role) => {
                routes.layer(from_fn(bounded::whole_request)).layer(Extension(Visitor::SocketUser(role)))
            }
        };
        Self::serve(BoundedListener::new(listening), router.with_state(parts.of(cluster, Readers::new())))
    }

    /// Serves metrics and health only, to anyone.
    pub(crate) fn start_metrics(listening: Listening, cluster: Cluster, exporters: Exporters) -> Result<Self, Failure> {
        Self::serve(BoundedListener::for_all(listening), probes(cluster, exporters))
    }

    /// Serves another agent's status page to browsers on this machine only.
    pub fn start_page(listening: Listening, router: Router) -> Result<Self, Failure> {
        Self::serve(BoundedListener::new(listening), router.layer(from_fn(bounded::guard)))
    }

    fn serve(bounded: BoundedListener, router: Router) -> Result<Self, Failure> {
        let failed = |e| Failure::new(format!("the address cannot be used: {e}"));
        let place = bounded.local_addr().map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let mut server = JoinSet::new();
        server.spawn(bounded.serve(router, stopped));
        Ok(Self { place, stop, server })
    }

    /// Where it listens, as an operator would write it.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Finishes the requests in flight, within 200 ms, and stops.
    pub async fn stop(mut self) {
        // The server may have stopped already.
        let _ = self.stop.send(());
        let _ = tokio::time::timeout(Duration::from_millis(200), self.server.join_next()).await;
    }
}

/// The routes for anyone.
pub(crate) fn probes(cluster: Cluster, exporters: Exporters) -> Router {
    let router = Router::new()
        .route("/metrics", get(metrics::scrape).with_state(metrics::Sources { cluster: cluster.clone(), exporters }))
        .route("/healthz", get(answers::healthz))
        .route("/readyz", get(answers::readyz))
        .fallback(answers::only_metrics);
    router.with_state(cluster)
}

impl FromRef<Shared> for Cluster {
    fn from_ref(shared: &Shared) -> Self {
        shared.cluster.clone()
    }
}
