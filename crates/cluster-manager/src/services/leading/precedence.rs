//! A chosen successor's position at the head of a name's queue.

use std::sync::Arc;

use cluster_lease::Name;
use tokio_util::sync::CancellationToken;

use super::Leading;

/// While this lives, this node goes before all others that wait for a name. Keep at most one for each name.
#[derive(Debug)]
pub struct Precedence {
    leading: Arc<Leading>,
    name: Name,
    confirmed: CancellationToken,
}

impl Precedence {
    pub(crate) fn new(leading: Arc<Leading>, name: Name) -> Self {
        let confirmed = CancellationToken::new();
        leading.state.lock().seats.set_precedence(&name, Some(confirmed.clone()));
        leading.requested.notify_one();
        Self { leading, name, confirmed }
    }

    /// Completes when this node waits for the name, and a majority of the voters knows that it goes first.
    pub async fn confirmed(&self) {
        self.confirmed.cancelled().await;
    }
}

impl Drop for Precedence {
    fn drop(&mut self) {
        self.leading.state.lock().seats.set_precedence(&self.name, None);
        self.leading.requested.notify_one();
    }
}
