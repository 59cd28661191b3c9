//! One node on loopback in real time, for the stores that need it, and its log.

use std::sync::{Arc, Mutex};

use cluster_durable::store::{self, Arbiter, Options, Store};
use cluster_durable::{Durable, Settings};
use cluster_manager::{Cluster, Roster};
use tracing::subscriber::DefaultGuard;

use crate::fleet::{S, SHARDS, Step, Texts};

/// A cluster of its own, which caches nothing.
pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) texts: Durable<Texts>,
}

impl Node {
    pub(crate) async fn start(store: Arc<dyn Store>, mut settings: Settings) -> Self {
        let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
        cluster.set_roster(Roster::new(["a"]).unwrap()).unwrap();
        let texts = Durable::new(&cluster, "texts", SHARDS).unwrap();
        settings.cache_bytes = 0;
        texts.serve(Texts, store, settings).await.unwrap();
        Self { cluster, texts }
    }

    /// Starts a node that waits for its store, and has it as the arbiter.
    pub(crate) async fn start_as_replica(url: &str, options: Options) -> Self {
        let mut settings = Settings::default();
        settings.arbiter = Some(Arbiter::Store);
        settings.waits_for_store = true;
        Self::start(store::connect_with(url, options.lazy()).await.unwrap(), settings).await
    }

    pub(crate) async fn ask(&self, key: &str, steps: &[Step]) -> usize {
        self.texts.ask(key, steps.to_vec(), 60 * S).await.unwrap()
    }

    pub(crate) async fn text(&self, key: &str) -> String {
        self.texts.read(key, None, 60 * S).await.unwrap().state
    }

    pub(crate) async fn problem(&self, kind: &str) -> Option<String> {
        let problems = self.cluster.health().await.diagnose();
        problems.into_iter().find(|problem| problem.kind.as_str() == kind).map(|problem| problem.text)
    }
}

/// What this thread logs while the guard lives.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    pub(crate) fn capture() -> (Self, DefaultGuard) {
        Self::capture_at(tracing::Level::INFO)
    }

    pub(crate) fn capture_at(level: tracing::Level) -> (Self, DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        (log, subscribe(subscriber))
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

/// Sets the subscriber of this thread.
pub(crate) fn subscribe(subscriber: impl tracing::Subscriber + Send + Sync) -> DefaultGuard {
    // With only one dispatcher, tracing disables a callsite for good if another test's thread reaches it first.
    static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
    SECOND.get_or_init(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()));
    tracing::subscriber::set_default(subscriber)
}

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
