//! The clients that hold or wait for locks at this agent. Each takes a connection, so their number is limited: in all,
//! to leave room for other requests, and for each name, so that the waiters behind one hung job block no other lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Notify;

pub(crate) const CLIENTS_MAX: usize = 96;
const CLIENTS_PER_NAME_MAX: usize = 24;

/// Locked only to count, and to find a name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clients(Arc<Mutex<BTreeMap<String, Queue>>>);

#[derive(Debug, Default)]
struct Queue {
    len: usize,
    confirmed: Arc<Notify>,
}

/// One client's place, until this is dropped.
pub(super) struct Permit {
    clients: Clients,
    name: String,
    confirmed: Arc<Notify>,
}

impl Clients {
    /// The error says which limit is reached.
    pub(super) fn admit(&self, name: &str) -> Result<Permit, String> {
        let mut queues = self.0.lock();
        if queues.values().map(|queue| queue.len).sum::<usize>() >= CLIENTS_MAX {
            return Err(format!(
                "{CLIENTS_MAX} clients already hold or wait for locks here: more would leave no room for others"
            ));
        }
        let queue = queues.entry(name.to_owned()).or_default();
        if queue.len >= CLIENTS_PER_NAME_MAX {
            return Err(format!(
                "{CLIENTS_PER_NAME_MAX} clients already hold or wait for this lock here: see whether its holder hangs"
            ));
        }
        queue.len += 1;
        Ok(Permit { clients: self.clone(), name: name.to_owned(), confirmed: Arc::clone(&queue.confirmed) })
    }

    /// The holder of this name is still there.
    pub(super) fn confirm(&self, name: &str) {
        let confirmed = self.0.lock().get(name).map(|queue| Arc::clone(&queue.confirmed));
        if let Some(confirmed) = confirmed {
            confirmed.notify_waiters();
        }
    }
}

impl Permit {
    /// Completes when the name has not been confirmed for this long.
    pub(super) async fn unconfirmed_for(&self, span: Duration) {
        while tokio::time::timeout(span, self.confirmed.notified()).await.is_ok() {}
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.clients.0.lock().retain(|name, queue| {
            queue.len -= usize::from(*name == self.name);
            queue.len > 0
        });
    }
}
