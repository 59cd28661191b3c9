//! The agent's HTTP server: for the commands that ask an agent, for metrics collectors, and for supervisors. It answers
//! on loopback, on a Unix socket, and on clients' links.

mod answers;
mod bounded;
mod debug;
mod explained;
mod kv;
mod links;
mod listening;
mod locks;
mod process;
#[cfg_attr(not(unix), path = "admin/socket/elsewhere.rs")]
mod socket;
mod stream;
mod verbs;
mod visitor;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, FromRef};
use axum::middleware::from_fn;
use axum::routing::{get, post};
use axum::serve::Listener as _;
use axum::{Extension, Router};
use cluster_manager::Cluster;
use tokio::sync::{Semaphore, broadcast, oneshot, watch};
use tokio::task::JoinHandle;

use crate::Failure;
use crate::cli::Role;
use crate::settings::Settings;
use crate::texts::Heard;
use bounded::BoundedListener;
pub(crate) use links::{ADMIN, serve as serve_clients};
pub(crate) use listening::{Listening, Stream};
pub(crate) use process::note_start;
pub(crate) use socket::Socket;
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
    settings: Arc<Settings>,
    /// Permits for readers of events.
    readers: Arc<Semaphore>,
    /// Permits for holders of locks.
    locks: Arc<Semaphore>,
}

impl Parts {
    pub(crate) fn new(
        leave: watch::Sender<Option<Leave>>,
        texts: broadcast::Sender<Arc<Heard>>,
        settings: Arc<Settings>,
    ) -> Self {
        let [readers, locks] = [stream::READERS, locks::LOCKS].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { leave, texts, settings, readers, locks }
    }

    fn of(self, cluster: Cluster) -> Shared {
        Shared { cluster, parts: self }
    }
}

#[derive(Clone)]
struct Shared {
    cluster: Cluster,
    parts: Parts,
}

/// The running server.
#[derive(Debug)]
pub(crate) struct Admin {
    /// The address or path, in the form that `--admin` takes.
    place: String,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

impl Admin {
    /// All routes.
    const ROUTES: [&str; 29] = [
        "GET /",
        "GET /members",
        "GET /explain/NODE",
        "GET /events",
        "GET /kv",
        "GET /kv/watch",
        "GET /leaders",
        "GET /doctor",
        "GET /doctor/pairs",
        "GET /metrics",
        "GET /healthz",
        "GET /readyz",
        "POST /send",
        "POST /request",
        "POST /request/all",
        "POST /join",
        "POST /forget",
        "POST /meta",
        "POST /kv",
        "POST /broadcast",
        "POST /lock",
        "POST /lock/left",
        "POST /roster",
        "POST /log",
        "POST /reload",
        "POST /leave",
        "GET /debug/settings",
        "GET /debug/events",
        "GET /debug/log",
    ];

    /// Answers requests on this machine. Callers are not identified on an address: there, all of them have `role`.
    pub(crate) fn start(listening: Listening, cluster: Cluster, parts: Parts, role: Role) -> Result<Self, Failure> {
        let router = match listening {
            Listening::Address(_) => routes().layer(from_fn(bounded::guard)).layer(Extension(Visitor::LocalUser(role))),
            Listening::Socket(..) => routes().layer(from_fn(bounded::whole_request)).layer(Extension(Visitor::Owner)),
        };
        Self::serve(BoundedListener::new(listening), router.with_state(parts.of(cluster)))
    }

    /// Serves metrics and health only, to anyone.
    pub(crate) fn start_metrics(listening: Listening, cluster: Cluster) -> Result<Self, Failure> {
        let router = numbers().fallback(answers::only_metrics).layer(from_fn(bounded::one_request));
        Self::serve(BoundedListener::for_all(listening), router.with_state(cluster))
    }

    /// Serves another agent's status page to browsers on this machine only.
    pub(crate) fn start_page(listening: Listening, router: Router) -> Result<Self, Failure> {
        Self::serve(BoundedListener::new(listening), router.layer(from_fn(bounded::guard)))
    }

    fn serve(bounded: BoundedListener, router: Router) -> Result<Self, Failure> {
        let failed = |e| Failure::new(format!("the address cannot be used: {e}"));
        let place = bounded.local_addr().map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let until = async {
            // A message and a dropped sender both mean: stop.
            let _ = stopped.await;
        };
        #[expect(clippy::disallowed_methods, reason = "joined by `stop`")]
        let server = tokio::spawn(async move {
            if let Err(error) = axum::serve(bounded, router).with_graceful_shutdown(until).await {
                tracing::warn!(%error, "the admin server ended");
            }
        });
        Ok(Self { place, stop, server })
    }

    pub(crate) fn place(&self) -> &str {
        &self.place
    }

    /// Finishes the requests in flight, within 200 ms, and stops.
    pub(crate) async fn stop(self) {
        // The server may have stopped already.
        let _ = self.stop.send(());
        let abort = self.server.abort_handle();
        if tokio::time::timeout(Duration::from_millis(200), self.server).await.is_err() {
            abort.abort();
        }
    }
}

/// The routes for monitoring systems.
fn numbers<S>() -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Cluster: FromRef<S>,
{
    Router::new()
        .route("/metrics", get(answers::metrics))
        .route("/healthz", get(answers::healthz))
        .route("/readyz", get(answers::readyz))
}

impl FromRef<Shared> for Cluster {
    fn from_ref(shared: &Shared) -> Self {
        shared.cluster.clone()
    }
}

/// The routes of [`routes`] that every reader may `GET`.
pub(crate) const FOR_READERS: [&str; 12] = [
    "/",
    "/members",
    "/explain/{node}",
    "/events",
    "/debug/events",
    "/kv",
    "/kv/watch",
    "/leaders",
    "/doctor",
    "/metrics",
    "/healthz",
    "/readyz",
];

/// All routes. The caller adds who is asking, as an [`Extension`].
fn routes() -> Router<Shared> {
    let acts = Router::new()
        .route("/send", post(answers::send))
        .route("/join", post(verbs::join))
        .route("/forget", post(verbs::forget))
        .route("/meta", post(verbs::change_metadata))
        .route("/kv", post(kv::write))
        .route("/broadcast", post(verbs::broadcast))
        .route("/lock", post(locks::lock))
        .route("/lock/left", post(locks::left))
        .route("/roster", post(locks::set_roster))
        .route("/log", post(verbs::log))
        .route("/reload", post(verbs::reload))
        .route("/leave", post(answers::leave))
        // These make agents open connections to all members.
        .route("/request/all", post(verbs::request_all))
        .route("/doctor/pairs", get(answers::doctor_with_pairs))
        .route("/debug/settings", get(debug::settings))
        .route("/debug/log", get(debug::recent_log))
        .route_layer(from_fn(visitor::operators));
    Router::new()
        .route("/", get(answers::page))
        .route("/members", get(answers::members))
        .route("/explain/{node}", get(answers::explain))
        .route("/events", get(stream::events))
        .route("/debug/events", get(debug::recent_events))
        .route("/kv", get(kv::read))
        .route("/kv/watch", get(kv::watch))
        .route("/leaders", get(locks::leaders))
        .route("/doctor", get(answers::doctor))
        // Open to readers, because it only tests whether a member answers.
        .route("/request", post(answers::request))
        .merge(numbers())
        .merge(acts)
        .fallback(answers::unknown)
        .method_not_allowed_fallback(answers::wrong_method)
        .layer(DefaultBodyLimit::max(BODY_LEN_MAX))
}
