//! The thread of a node. If the node's handle is dropped, the thread still needs a moment to say that it leaves and to
//! free its port: the end of the program waits for that, and so does the next node on that port.

use std::io;
use std::sync::{Arc, Condvar, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;

/// How long anybody waits for the thread of a dropped node. It needs half of that, unless a handler blocks it.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The ports of dropped nodes. Those that have ended are removed when the next one is added.
static DROPPED: Mutex<Vec<(u16, Arc<End>)>> = Mutex::new(Vec::new());

#[derive(Debug, Default)]
struct End {
    has_come: Mutex<bool>,
    changed: Condvar,
}

impl End {
    fn wait(&self, timeout: Duration) -> bool {
        let has_come = self.has_come.lock();
        let waited = self.changed.wait_timeout_while(has_come, timeout, |has_come| !*has_come);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Reports the end when it is dropped, so also after a panic.
struct Reports(Arc<End>);

impl Drop for Reports {
    fn drop(&mut self) {
        *self.0.has_come.lock() = true;
        self.0.changed.notify_all();
    }
}

/// Waits for the end when it is dropped: a runtime that is shutting down drops its tasks instead of running them.
struct Waits(Arc<End>);

impl Drop for Waits {
    fn drop(&mut self) {
        self.0.wait(END_TIMEOUT);
    }
}

/// The dropped nodes that may still have this port. Port 0 asks for any free port, so no node has it.
fn dropped_on(port: u16) -> Vec<Arc<End>> {
    let dropped = DROPPED.lock();
    dropped.iter().filter(|(its, _)| port != 0 && *its == port).map(|(_, end)| Arc::clone(end)).collect()
}

/// A running thread.
#[derive(Debug)]
pub(crate) struct NodeThread {
    /// `None` once somebody joins it.
    thread: Option<JoinHandle<()>>,
    port: u16,
    end: Arc<End>,
}

impl NodeThread {
    /// Runs a node, once no dropped node of this process has its port any more.
    pub(crate) fn spawn(name: String, port: u16, run: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let end = Arc::<End>::default();
        let reports = Reports(Arc::clone(&end));
        // Listed before the thread exists: it then waits only for older threads, never for itself or in a circle.
        let predecessors = dropped_on(port);
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            let _reports = reports;
            for former in predecessors {
                former.wait(END_TIMEOUT);
            }
            run();
        })?;
        Ok(Self { thread: Some(thread), port, end })
    }

    /// Notes the port that the node got.
    pub(crate) const fn set_port(&mut self, port: u16) {
        self.port = port;
    }

    /// Waits for the thread to end; returns whether it did so without a panic.
    pub(crate) async fn join(mut self) -> bool {
        let Some(thread) = self.thread.take() else { return true };
        matches!(tokio::task::spawn_blocking(move || thread.join().is_ok()).await, Ok(true))
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        {
            let mut dropped = DROPPED.lock();
            dropped.retain(|(_, end)| !end.wait(Duration::ZERO));
            dropped.push((self.port, Arc::clone(&self.end)));
        }
        // A handler may have held the last handle.
        if thread.thread().id() == std::thread::current().id() {
            return;
        }
        let waits = Waits(Arc::clone(&self.end));
        // A runtime waits for its blocking tasks when it ends. Until then, nothing is held up.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            drop(runtime.spawn_blocking(move || drop(waits)));
        }
    }
}
