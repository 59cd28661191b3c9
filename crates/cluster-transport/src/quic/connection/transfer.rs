//! What the streams of a large transfer have in common when they write: a send window, and an order.

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

use quinn::SendStream;

use crate::quic::streams::STRIPES;

/// The window holds what 20 Gbit/s carry in a round trip. More would only wait in memory, and have left the processor's
/// cache when its turn comes.
const BYTES_PER_S: f64 = 2.5e9;

/// The window is set anew after so many bytes. The handshake's round trip may have been long by chance.
const WINDOW_AGAIN: u64 = 256 * 1024;

/// The window until then if a carrier may be on its way, which is cheaper. Slow start sends no more so early.
const FIRST_WINDOW: u64 = WINDOW_AGAIN / 2;

/// The pool writes 64 KiB to each stream in turn, so within this window no stream has two such chunks waiting.
const ORDERED_WINDOW_MAX: u64 = STRIPES as u64 * 64 * 1024;

#[derive(Debug)]
pub(super) struct Transfer {
    connection: quinn::Connection,
    /// The least and the largest send window.
    bounds: (u64, u64),
    window: AtomicU64,
    written: AtomicU64,
    /// The stream that was written last, and its priority.
    stream: AtomicU64,
    priority: AtomicI32,
}

impl Transfer {
    pub(super) fn start(connection: &quinn::Connection, bounds: (u64, u64), may_be_carried: bool) -> Self {
        let (window, written, priority) = Default::default();
        let transfer =
            Self { connection: connection.clone(), bounds, window, written, stream: u64::MAX.into(), priority };
        transfer.fit_window();
        if may_be_carried {
            connection.set_send_window(FIRST_WINDOW);
        }
        transfer
    }

    fn fit_window(&self) {
        let carried = (self.connection.stats().path.min_rtt.as_secs_f64() * BYTES_PER_S) as u64;
        let window = carried.clamp(self.bounds.0, self.bounds.1);
        self.window.store(window, Ordering::Relaxed);
        self.connection.set_send_window(window);
    }

    /// On a short path, chunks leave in the order in which they are read, while they are in the processor's cache. On a
    /// long one the streams take turns, because a priority covers all that a stream has waiting.
    pub(super) fn prepare_write(&self, stream: &SendStream) {
        let id = stream.id().into();
        if self.stream.swap(id, Ordering::Relaxed) != id && self.window.load(Ordering::Relaxed) <= ORDERED_WINDOW_MAX {
            // Fails only if the stream has ended.
            let _ = stream.set_priority(self.priority.fetch_sub(1, Ordering::Relaxed));
        }
    }

    pub(super) fn note_written(&self, len: usize) {
        let before = self.written.fetch_add(len as u64, Ordering::Relaxed);
        if before / WINDOW_AGAIN != (before + len as u64) / WINDOW_AGAIN {
            self.fit_window();
        }
    }
}
