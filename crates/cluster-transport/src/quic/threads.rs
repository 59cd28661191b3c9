//! Threads for the data links, in addition to the one that receives packets and runs membership.

use std::io;
use std::sync::Arc;

use cluster_types::internal::sync::Mutex;
use tokio::runtime::{Builder, Runtime};

use crate::spawn::{RuntimeSpawner, Spawner};

#[derive(Debug)]
pub(super) struct Threads {
    /// `None` once the transport has released them.
    runtime: Mutex<Option<Runtime>>,
    pub(super) spawner: Arc<dyn Spawner>,
}

impl Threads {
    pub(super) fn start(count: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(count).thread_name("links").enable_all().build()?;
        let spawner = {
            let _here = runtime.enter();
            Arc::new(RuntimeSpawner::current())
        };
        Ok(Self { runtime: Mutex::new(Some(runtime)), spawner })
    }

    /// Does not wait for the threads, because a handler may block one.
    pub(super) fn end(&self) {
        let runtime = self.runtime.lock().take();
        runtime.into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Drop for Threads {
    /// Dropping a runtime directly would block, which is not allowed in async code.
    fn drop(&mut self) {
        self.end();
    }
}
