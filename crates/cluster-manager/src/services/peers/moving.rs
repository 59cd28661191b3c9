//! Runs a peer's driver where the links run, and moves it to the node's own thread if that runtime ends first, as it
//! does when `main` returns with messages in the queue.

use std::sync::Arc;

use cluster_pool::Peer;
use cluster_pool::internal::resume_driver;
use cluster_pool::peer::PeerDriver;

use super::Shared;

/// The ledger's entry of a peer whose driver runs. It is closed when the driver ends.
struct Entered {
    number: u64,
    shared: Arc<Shared>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.shared.ledger.lock().close(self.number);
    }
}

/// A driver that has not ended.
struct Unfinished(Option<(PeerDriver, Entered)>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        let Some((driver, entered)) = self.0.take() else { return };
        Arc::clone(&entered.shared).spawn(async move {
            driver.drive().await;
            drop(entered);
        });
    }
}

pub(super) fn start(shared: &Arc<Shared>, peer: &Peer, driver: PeerDriver) {
    let entered = Entered { number: shared.ledger.lock().enter(peer), shared: Arc::clone(shared) };
    let mut unfinished = Unfinished(Some((driver, entered)));
    shared.links.spawn(Box::pin(shared.tasks.track_future(async move {
        if let Some((driver, _)) = &mut unfinished.0 {
            resume_driver(driver).await;
        }
        drop(unfinished.0.take());
    })));
}
