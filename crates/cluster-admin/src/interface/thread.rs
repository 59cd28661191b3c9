//! The thread of the listeners, which answer while the application's runtime is blocked.

use std::thread::JoinHandle;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::failure::Failure;

/// Dropping it ends all its tasks, and waits until their ports are free and their sockets removed.
#[derive(Debug)]
pub(super) struct ServerThread {
    runtime: Handle,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl ServerThread {
    pub(super) async fn start() -> Result<Self, Failure> {
        let failed = |error| Failure::new(format!("the thread of the admin interface cannot be started: {error}"));
        let (started, runtime) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                // If the start was cancelled, `stop` is gone too.
                let _ = started.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
                runtime.shutdown_background();
            }
            Err(error) => drop(started.send(Err(error))),
        };
        let thread = std::thread::Builder::new().name("cluster admin".into()).spawn(run).map_err(failed)?;
        let runtime = runtime.await.map_err(Failure::new)?.map_err(failed)?;
        Ok(Self { runtime, running: Some((stop, thread)) })
    }

    pub(super) const fn runtime(&self) -> &Handle {
        &self.runtime
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // None of its tasks blocks. A panic there has been printed.
            let _ = thread.join();
        }
    }
}
