//! A node that is started and stopped like the agent, inside an application.

#[cfg(unix)]
mod early_stop;
mod environment;
mod replica;
pub(crate) mod start;
mod stop;

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::health::ProblemSlot;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Cluster, ClusterBuilder, NodeId};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::admin::Leave;
use crate::error::Error;
use crate::events::Writer;
use crate::failure::Failure;
use crate::interface::Admin;
use crate::logging;
use crate::settings::Settings;
use crate::signals::{HangUp, Stop};
pub use replica::{DefaultName, Replica};

/// Together they stay below the 30 s that Kubernetes gives a pod by default.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// A member of a cluster with its admin interface, configured by the agent's variables and settings file.
///
/// It joins at once, but its readiness probe fails until [`run`](Self::run) or [`run_with`](Self::run_with) is called.
/// Add your handlers, shards and checks in between.
///
/// ```no_run
/// use cluster_admin::Node;
///
/// #[tokio::main]
/// async fn main() -> Result<(), cluster_admin::Error> {
///     cluster_admin::init_logging()?;
///     let node = Node::from_env().await?;
///     let stopping = node.stopping();
///     let server = async {
///         // Take work until then, and finish it. The node leaves afterwards.
///         stopping.await;
///     };
///     node.run_with(server).await
/// }
/// ```
///
/// # Differences from the agent
/// - `CLUSTER_LOG`, `cluster log` and the log in `cluster debug` need `init_logging`.
/// - The node refuses a text from `cluster send`, unless `CLUSTER_EVENTS` is set or `cluster events` is reading.
/// - Discovery with `srv:` needs the Cargo feature `srv`.
///
/// No command runs one of your handlers, whatever channels you use. You do see what commands change: member keys,
/// metadata, locks, and the event of a `cluster broadcast`.
///
/// # Exit codes and restarts
/// A restart does not cure an invalid setting, so the shipped systemd unit does not restart a process that exits with
/// 2. To use that, return `ExitCode::from(error.exit_code())` from `main` when [`from_env`](Self::from_env) fails.
///
/// A successor with the same name may start as soon as this node has received its signal. The successor keeps trying to
/// join until this node has left.
///
/// # While the application hangs
/// Calls between members and `--remote` hang with your runtime, unless `[links] threads` is set. Without that setting,
/// `cluster doctor`, `cluster shards` and `cluster kv get` fail and say why, and `cluster leaders` may be out of date.
/// Ask another member instead.
#[derive(Debug)]
#[must_use = "the node is not ready until it is run"]
pub struct Node {
    admin: Admin,
    writer: Option<Writer>,
    starting: ProblemSlot,
    leave: watch::Receiver<Option<Leave>>,
    stopping: DropGuard,
    /// The advice if another process has the name.
    how_to_rename: String,
    #[cfg(unix)]
    early_stop: Option<early_stop::EarlyStop>,
    drain_timeout: Duration,
    shutdown_timeout: Duration,
    restart_on_signal: RestartOnSignal,
}

/// The time within which the node returns after a signal, if it does. Shared with the thread that handles an early signal.
type RestartOnSignal = Arc<Mutex<Option<Duration>>>;

impl Node {
    /// Starts a node from the variables `CLUSTER_TOKEN`, `CLUSTER_JOIN`, `CLUSTER_ADMIN`, `CLUSTER_METRICS`,
    /// `CLUSTER_CONFIG` and all others that `cluster agent --help` lists. If the node has to find its address, this waits
    /// for the machine's network.
    ///
    /// On Unix, a SIGTERM or SIGINT that comes before [`run`](Self::run) still ends the process, but the node leaves first.
    /// If `run` is called within two seconds, it stops in order instead. A handler of your own takes precedence.
    /// All this holds for process 1 of a container too.
    ///
    /// Unlike the agent, it has no default socket, and prints events only if `CLUSTER_EVENTS` says so.
    ///
    /// # Errors
    /// A setting is missing or invalid, the keys cannot be read, or a port is taken. Nothing is left running.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn from_env() -> Result<Self, Error> {
        Self::from_env_with(|builder| builder).await
    }

    /// As [`from_env`](Self::from_env), and lets `change` add a router, features or a discovery before the start. The
    /// builder has the environment's settings already, so what `change` sets overrides them.
    ///
    /// # Errors
    /// As for [`from_env`](Self::from_env).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn from_env_with(change: impl FnOnce(ClusterBuilder) -> ClusterBuilder) -> Result<Self, Error> {
        let settings = environment::args().and_then(Settings::load).map_err(environment::error)?;
        Self::start(settings, change).await.map_err(environment::error)
    }

    async fn start(settings: Settings, change: impl FnOnce(ClusterBuilder) -> ClusterBuilder) -> Result<Self, Failure> {
        Self::start_renamed(settings, std::future::ready(None), change).await
    }

    /// `other_name` may take a while, so it is awaited where signals are handled.
    async fn start_renamed(
        mut settings: Settings,
        other_name: impl Future<Output = Option<NodeId>>,
        change: impl FnOnce(ClusterBuilder) -> ClusterBuilder,
    ) -> Result<Self, Failure> {
        #[cfg(unix)]
        let early_stop = early_stop::EarlyStop::begin();
        settings.name = other_name.await.or(settings.name);
        let builder = change(start::prepare(&settings).await?);
        settings.config = builder.settings().clone();
        let node = start::start(builder, settings).await?;
        #[cfg(unix)]
        let node = Self { early_stop: early_stop.inspect(|early_stop| early_stop.watch(&node)), ..node };
        let cluster = node.cluster();
        let admin = node.admin.addresses();
        let metrics = node.admin.metrics_addr().map(tracing::field::display);
        tracing::info!(target: "cluster::node", ?admin, metrics, "{} listens on {}", cluster.node(), cluster.local_addr());
        Ok(node)
    }

    /// The handle for messages, locks, keys and shards.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.admin.cluster
    }

    /// The admin interface, for readiness checks and probes.
    pub const fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Sets how long the work of [`run_with`](Self::run_with) may go on once the node is stopping; 8 s by default.
    pub const fn with_drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Sets the timeout of [`Cluster::shutdown`], which moves the shards and leaves; 20 s by default.
    pub const fn with_shutdown_timeout(mut self, timeout: Duration) -> Self {
        self.shutdown_timeout = timeout;
        self
    }

    /// At SIGTERM or SIGINT, the node [announces a restart](Cluster::shutdown_to_restart) instead of leaving for good, and so
    /// keeps its keys. `cluster leave` does as it says all the same. Call this before any slow work of your start, during
    /// which a signal may come.
    pub fn with_restart_on_signal(self, back_within: Duration) -> Self {
        *self.restart_on_signal.lock() = Some(back_within);
        self
    }

    /// Completes when the application should finish its work: the node has turned unready, or was dropped.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.stopping.token().clone().cancelled_owned()
    }

    /// Runs until SIGTERM, SIGINT or `cluster leave`. The node then turns unready, moves its shards and leaves.
    ///
    /// This installs handlers for those signals, and for SIGHUP, which reloads the keys. They stay for the life of the
    /// process. Under systemd, it also reports the start and feeds the watchdog.
    ///
    /// # Errors
    /// A second signal has cut the shutdown short, the node has stopped otherwise, or another process has its name. In
    /// the last case it does not leave, because that would be in the other's name. End the process after any of them.
    ///
    /// # Cancel safety
    /// Dropping the future ends the admin interface, and drops this handle of the node.
    pub async fn run(self) -> Result<(), Error> {
        let work = self.stopping();
        self.run_with(work).await
    }

    /// As [`run`](Self::run), beside the application's own `work`, such as its server. That should end soon after
    /// [`stopping`](Self::stopping), and the node keeps serving until it has. If it ends earlier, the node leaves too.
    /// Returns its output.
    ///
    /// Never block the thread in `work`, because the node cannot react to SIGTERM meanwhile.
    ///
    /// # Errors
    /// As for [`run`](Self::run), or the work was dropped at the [drain timeout](Self::with_drain_timeout). The node
    /// has then left all the same.
    ///
    /// # Cancel safety
    /// As for [`run`](Self::run).
    pub async fn run_with<W: IntoFuture>(self, work: W) -> Result<W::Output, Error> {
        #[cfg(unix)]
        self.early_stop.iter().for_each(early_stop::EarlyStop::note_run);
        let stop = Stop::listen().map_err(Error)?;
        let hang_up = HangUp::listen().map_err(Error)?;
        let outcome = self.run_until_stopped(stop, hang_up, work.into_future()).await;
        if matches!(outcome, Ok(Some(_))) {
            tracing::info!(target: "cluster::node", "the node has stopped, and has told its cluster");
        }
        // The process is about to end, and would lose its last lines.
        logging::finish();
        outcome
            .map_err(environment::error)?
            .ok_or_else(|| Error(Failure::new("a second signal has cut the shutdown short")))
    }
}
