//! Chooses where the interface listens. Binding and serving are two steps, so that a node whose port is taken can fail
//! before any member has seen it.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_manager::health::ProblemKind;
use cluster_manager::pool::internal::RouterInternals;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Cluster, NodeId, Router};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::thread::ServerThread;
use super::{Admin, checks};
use crate::admin::{self, Listening, Parts, Server};
use crate::cli::{self, AdminAt, Program, Role};
use crate::error::Error;
use crate::failure::Failure;
use crate::keys::Keys;
use crate::origin::origin;
use crate::settings::Settings;
use crate::texts;

/// Says where an [`Admin`] listens, and who may do what there.
#[derive(Debug, Default)]
#[must_use]
pub struct AdminBuilder {
    places: Vec<(AdminAt, Role)>,
    service_socket: Option<PathBuf>,
    metrics: Option<SocketAddr>,
    /// `None` if remote clients are not served.
    operators: Option<Vec<NodeId>>,
    /// What the other fields were taken from, if anything.
    settings: Option<Arc<Settings>>,
}

/// An interface that has its ports and sockets, but no node yet.
pub(crate) struct Bound {
    builder: AdminBuilder,
    places: Vec<(Listening, Role)>,
    metrics: Option<Listening>,
    thread: Option<ServerThread>,
}

impl AdminBuilder {
    /// Listens on a Unix socket that only this user and root can open. They may do everything.
    pub fn socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.places.push((AdminAt::Socket(path.into()), Role::Operate));
        self
    }

    /// Listens on a Unix socket that the file's group can open too, with [`Role::Service`].
    pub fn service_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.service_socket = Some(path.into());
        self
    }

    /// Listens on a loopback address, where every user of the machine has `role`. Port 0 picks a free one.
    pub fn loopback(mut self, addr: SocketAddr, role: Role) -> Self {
        self.places.push((AdminAt::Loopback(addr), role));
        self
    }

    /// Serves `/healthz`, `/readyz` and `/metrics` to anyone at this address, without the descriptions of problems.
    pub const fn metrics(mut self, addr: SocketAddr) -> Self {
        self.metrics = Some(addr);
        self
    }

    /// Answers `--remote` on the node's own port. Whoever has a certificate of the cluster may read, and the clients
    /// named here may do everything.
    pub fn remote(mut self, operators: impl IntoIterator<Item = NodeId>) -> Self {
        self.operators.get_or_insert_default().extend(operators);
        self
    }

    /// Starts the interface of `cluster`.
    ///
    /// # Errors
    /// An address is taken or is not a loopback address, a socket cannot be made, or the node has an interface
    /// already. Nothing listens then.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn start(self, cluster: &Cluster) -> Result<Admin, Error> {
        self.bind().await.and_then(|bound| bound.serve(cluster.clone())).map_err(Error)
    }

    pub(crate) fn of(settings: Arc<Settings>) -> Self {
        Self {
            places: settings.admin.iter().map(|at| (at.clone(), settings.admin_role)).collect(),
            service_socket: settings.service_socket.clone(),
            metrics: settings.metrics,
            operators: Some(settings.operators.clone()),
            settings: Some(settings),
        }
    }

    fn is_agent(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.program == Program::Agent)
    }

    pub(crate) async fn bind(self) -> Result<Bound, Failure> {
        admin::note_start();
        // The agent has no application that could block its runtime.
        if self.is_agent() {
            return self.bind_here().await;
        }
        let thread = ServerThread::start().await?;
        // A listener belongs to the runtime in which it was made.
        let bound = thread.runtime().spawn(self.bind_here()).await.map_err(Failure::new)??;
        Ok(Bound { thread: Some(thread), ..bound })
    }

    async fn bind_here(self) -> Result<Bound, Failure> {
        let mut places = Vec::new();
        for (at, role) in &self.places {
            if let AdminAt::Loopback(addr) = at {
                cli::loopback(&addr.to_string()).map_err(Failure::usage)?;
            }
            places.push((Listening::for_admin(at).await.map_err(|e| self.blame("admin", e))?, *role));
        }
        let wants_default =
            |settings: &Settings| settings.has_default_socket && matches!(settings.keys, Keys::Token(..));
        if places.is_empty() && self.settings.as_deref().is_some_and(wants_default) {
            places.extend(Listening::by_default(self.is_agent()).map(|socket| (socket, Role::Operate)));
        }
        if let Some(path) = &self.service_socket {
            places.push((Listening::for_services(path).map_err(|e| self.blame("service-socket", e))?, Role::Service));
        }
        let metrics = match self.metrics {
            Some(addr) => Some(Listening::at("metrics", addr).await.map_err(|e| self.blame("metrics", e))?),
            None => None,
        };
        Ok(Bound { builder: self, places, metrics, thread: None })
    }

    /// An application has listeners of its own, so its errors say which setting is meant.
    fn blame(&self, setting: &str, failure: Failure) -> Failure {
        if self.settings.is_none() || self.is_agent() {
            return failure;
        }
        Failure::new(format!("{}: {failure}", origin(setting)))
    }
}

impl Bound {
    pub(crate) fn serve(self, cluster: Cluster) -> Result<Admin, Failure> {
        if cluster.router().has_admin_handlers() {
            return Err(Failure::new(
                "this node's router has an admin interface already: drop that one first, and give each node its own router",
            ));
        }
        let Self { builder, places, metrics, thread } = self;
        let settings: Arc<dyn Debug + Send + Sync> = match builder.settings.clone() {
            Some(settings) => settings,
            None => Arc::new(cluster.config().clone()),
        };
        let leave = watch::Sender::new(None);
        let texts = texts::channel();
        let mut parts = Parts::new(leave.clone(), texts.clone(), settings);
        parts.metrics_port = builder.metrics.map(|addr| addr.port());

        let handlers = Router::new();
        if let Some(operators) = builder.operators {
            admin::serve_clients(&handlers, operators, parts.clone()).map_err(Failure::new)?;
        }
        texts::serve(&handlers, texts.clone()).map_err(Failure::new)?;
        admin::serve_layers(&handlers).map_err(Failure::new)?;

        let application = Handle::current();
        let runtime = thread.as_ref().map_or(&application, ServerThread::runtime).clone();
        let _entered = runtime.enter();
        let mut checks = JoinSet::new();
        if thread.is_some() {
            let slot = cluster.problem_slot(ProblemKind::APPLICATION_HANGS);
            checks.spawn(checks::watch_runtime(slot, application.clone(), Arc::clone(&parts.is_hung)));
        }
        let start = |(place, role)| Server::start(place, cluster.clone(), parts.clone(), role);
        let servers = places.into_iter().map(start).collect::<Result<_, _>>()?;
        let metrics =
            metrics.map(|place| Server::start_metrics(place, cluster.clone(), parts.exporters.clone())).transpose()?;
        cluster.router().set_admin_handlers(&handlers);
        Ok(Admin {
            ended: parts.ended,
            exporters: parts.exporters,
            servers,
            metrics,
            checks: Mutex::new(checks),
            application,
            leave,
            texts,
            _thread: thread,
            cluster,
        })
    }
}
