//! Following the keys under a prefix.

use std::pin::{Pin, pin};
use std::sync::Arc;

use cluster_gossip::internal::keys::Cursor;
use cluster_gossip::member_keys::KeyChange;
use futures_util::stream::{self, Stream};

use tokio::sync::Notify;

use super::shared::Shared;

/// What a watch of keys reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyEvent {
    /// Keys of one member were set or removed.
    Changed(KeyChange),
    /// The changes so far include all that this node held when the watch began and, if it has only just joined, all that
    /// one of its neighbours held. It comes once.
    ///
    /// It does not come while a node with seeds, a discovery or [expected](crate::ClusterConfig::expect) members has yet
    /// to join, nor while it is [out of touch](crate::membership::Membership::contact_epoch). A node that was told of no others is the
    /// first of its cluster, and has caught up at once. While a watch waits, the node's health says why.
    ///
    /// Keep following the watch afterwards, because keys may still be missing. The neighbour may have only just joined
    /// itself. The event also does not wait for keys that the node cannot verify or has no room for.
    CaughtUp,
}

/// The keys under a prefix, and every change of them. A slow reader skips to the latest values, and delays nothing.
/// [`Keys`](super::Keys) has an example.
#[derive(Debug)]
#[must_use = "nothing happens unless it is read"]
pub struct KeyWatch {
    shared: Arc<Shared>,
    cursor: Cursor,
    number: u64,
    woken: Arc<Notify>,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Its number among the node's watches.
    Waiting(u64),
    /// The cursor's last look included everything.
    Looked,
    Reported,
}

impl KeyWatch {
    pub(super) fn new(shared: Arc<Shared>, prefix: &str) -> Self {
        let mut state = shared.state.lock();
        state.watches += 1;
        state.waiting += 1;
        let progress = Progress::Waiting(state.watches);
        let mut cursor = Cursor::new(prefix);
        // What a departed member has announced to the fabric is of no use.
        if shared.context.space.is_application() {
            cursor = cursor.with_last_keys(&state.table);
        }
        let number = state.watches;
        let woken = state.watchers.add(number, prefix);
        drop(state);
        Self { shared, cursor, number, woken, progress }
    }

    /// The next event; `None` once the node has stopped.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    pub async fn next(&mut self) -> Option<KeyEvent> {
        let woken = Arc::clone(&self.woken);
        loop {
            let mut changed = pin!(woken.notified());
            changed.as_mut().enable();
            if let Some(event) = self.poll_event() {
                return Some(event);
            }
            self.look()?;
            match self.poll_event() {
                Some(event) => return Some(event),
                None => changed.await,
            }
        }
    }

    /// This watch as a stream.
    pub fn into_stream(self) -> Pin<Box<dyn Stream<Item = KeyEvent> + Send>> {
        Box::pin(stream::unfold(self, async |mut watch| Some((watch.next().await?, watch))))
    }

    pub(super) fn is_out_of_touch(&self) -> bool {
        self.shared.context.first_join.contact_epoch().is_none()
    }

    fn poll_event(&mut self) -> Option<KeyEvent> {
        let change = self.cursor.poll_change().map(KeyEvent::Changed);
        if change.is_none() && self.progress == Progress::Looked {
            self.progress = Progress::Reported;
            return Some(KeyEvent::CaughtUp);
        }
        change
    }

    /// `None` if the node has stopped.
    fn look(&mut self) -> Option<()> {
        let mut state = Some(self.shared.state.lock()).filter(|state| !state.is_stopped)?;
        self.cursor.look(&state.table);
        if matches!(self.progress, Progress::Waiting(number) if number <= state.caught_up) {
            self.progress = Progress::Looked;
            state.waiting -= 1;
        }
        Some(())
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.watchers.remove(self.number, self.cursor.prefix());
        state.waiting -= usize::from(matches!(self.progress, Progress::Waiting(_)));
    }
}
