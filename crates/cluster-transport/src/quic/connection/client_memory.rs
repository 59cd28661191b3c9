//! The memory for the unread streams of clients, which all connections with one name share.
//!
//! There may be many clients, so a client's whole connection has the window of one stream. A stream that is not read
//! would use that up, and stop all others. So its data is moved into a buffer, or the connection's window grows by that
//! of the stream. Both are charged here. Once the name's memory is used up, further unread streams do stop their
//! connection.
//!
//! With our own credit, their data is still taken out of quinn, whose bug would end the connection. That *overdraws*
//! the memory, and the connection's window shrinks by as much.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Instant;

use cluster_types::internal::sync::Mutex;

/// The memory of one name, in windows of a stream: as much again as its connections have by default.
const WINDOWS: u64 = 32;

/// A client's stream to the application.
pub(super) trait Upload: Debug + Send + Sync {
    /// Since when its buffer has held data without a read, and how much. `None` if that is empty.
    fn waiting(&self, now: Instant) -> Option<(Instant, u64)>;
    /// Aborts it, unless it has been read since then.
    fn abort_if_unread(&self, since: Instant);
}

/// The memory of each name that has a connection.
#[derive(Debug, Default)]
pub(in crate::quic) struct Clients(Mutex<BTreeMap<String, Weak<NameMemory>>>);

impl Clients {
    /// The part of a new connection, whose `waker` is called when memory that it has lacked may be free.
    pub(super) fn join(self: &Arc<Self>, name: String, stream_window: u64, waker: Waker) -> ClientMemory {
        let mut names = self.0.lock();
        let shared = names.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let state = Mutex::new(Free { bytes: WINDOWS * stream_window, waiting: Vec::new() });
            let (clients, uploads) = (Arc::clone(self), Mutex::default());
            let shared = Arc::new(NameMemory { clients, name: name.clone(), free: state, uploads });
            names.insert(name, Arc::downgrade(&shared));
            shared
        });
        let (taken, growth, overdraft, withheld) = Default::default();
        ClientMemory { shared, stream_window, waker, taken, growth, overdraft, withheld }
    }
}

#[derive(Debug)]
struct NameMemory {
    clients: Arc<Clients>,
    name: String,
    free: Mutex<Free>,
    /// The streams that may be aborted, the oldest first, and some that have ended.
    uploads: Mutex<Vec<Weak<dyn Upload>>>,
}

#[derive(Debug)]
struct Free {
    bytes: u64,
    /// At most one for each connection.
    waiting: Vec<Waker>,
}

impl Drop for NameMemory {
    fn drop(&mut self) {
        let mut names = self.clients.0.lock();
        // A new connection may have replaced the entry already.
        if names.get(&self.name).is_some_and(|entry| entry.strong_count() == 0) {
            names.remove(&self.name);
        }
    }
}

/// One connection's use of its name's memory.
#[derive(Debug)]
pub(super) struct ClientMemory {
    shared: Arc<NameMemory>,
    stream_window: u64,
    waker: Waker,
    /// The bytes that have been taken out of quinn, on all streams.
    taken: AtomicU64,
    growth: Mutex<Growth>,
    /// The buffered bytes for which the name has no memory. Changed only under the lock of its free bytes.
    overdraft: AtomicU64,
    /// By how much the connection's window has shrunk for them.
    withheld: AtomicU64,
}

/// By how much a connection's window has grown.
#[derive(Debug, Default)]
struct Growth {
    bytes: u64,
    /// Credit cannot be withdrawn, so a window that has shrunk stays charged until the peer has used that credit.
    shrunk: u64,
    /// The value of `taken` at which it has.
    shrunk_until: u64,
    /// The received bytes that were no stream's data, when quinn last held none. With it, the received bytes bound the
    /// unread ones, so that many streams which hold little do not count as full.
    overhead: u64,
}

impl ClientMemory {
    /// Calls `read` with the number of bytes that are free, and charges as many as it returns. More overdraw.
    pub(super) fn charge(&self, read: impl FnOnce(u64) -> u64) {
        let mut free = self.shared.free.lock();
        let len = read(free.bytes);
        self.take(&mut free, len);
    }

    /// Pays as much of the overdraft as the name has memory for, and returns the rest.
    pub(super) fn settle(&self) -> u64 {
        self.take(&mut self.shared.free.lock(), 0)
    }

    fn take(&self, free: &mut Free, len: u64) -> u64 {
        let owed = self.overdraft.load(Ordering::Relaxed) + len;
        let overdraft = owed.saturating_sub(free.bytes);
        free.bytes -= owed - overdraft;
        self.overdraft.store(overdraft, Ordering::Relaxed);
        if free.bytes == 0 {
            self.wait(free);
        }
        overdraft
    }

    pub(super) fn release(&self, len: u64) {
        if len == 0 {
            return;
        }
        let mut free = self.shared.free.lock();
        let repaid = self.overdraft.load(Ordering::Relaxed).min(len);
        if repaid > 0 {
            self.overdraft.fetch_sub(repaid, Ordering::Relaxed);
            self.waker.wake_by_ref();
        }
        if len > repaid {
            free.bytes += len - repaid;
            free.waiting.drain(..).for_each(Waker::wake);
        }
    }

    /// Takes the overdraft off the connection's window. quinn has granted credit for the bytes of the last pass by now,
    /// and only withholds later credit, so the connection may hold up to three windows.
    pub(super) fn withhold(&self, connection: &quinn::Connection, overdraft: u64) {
        let withheld = overdraft.min(self.stream_window);
        if self.withheld.swap(withheld, Ordering::Relaxed) != withheld {
            let window = quinn::VarInt::from_u64(self.stream_window - withheld);
            connection.set_receive_window(window.expect("a window of at most 4 GiB is far below 2^62"));
        }
    }

    pub(super) const fn len_of_name(&self) -> u64 {
        WINDOWS * self.stream_window
    }

    pub(super) fn add_upload(&self, upload: Weak<dyn Upload>) {
        let mut uploads = self.shared.uploads.lock();
        if uploads.len() == uploads.capacity() {
            uploads.retain(|upload| upload.strong_count() > 0);
            // So that as many are added before the next search.
            let len = uploads.len();
            uploads.reserve(len);
        }
        uploads.push(upload);
    }

    /// Those of all connections with this name.
    pub(super) fn uploads(&self) -> Vec<Arc<dyn Upload>> {
        self.shared.uploads.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn note_taken(&self, len: u64) {
        self.taken.fetch_add(len, Ordering::Relaxed);
    }

    /// Sets the connection's window so that one stream's window is left, although quinn holds unread data of so many
    /// streams. This goes as far as there is memory.
    pub(super) fn make_room(&self, connection: &quinn::Connection, streams: u64) {
        let (taken, mut growth) = (self.taken.load(Ordering::Relaxed), self.growth.lock());
        if taken >= growth.shrunk_until {
            self.release(std::mem::take(&mut growth.shrunk));
        }
        let untaken = connection.stats().udp_rx.bytes.saturating_sub(taken);
        if streams == 0 {
            growth.overhead = untaken;
        }
        // The overhead may include up to a window of data that could not be read yet.
        let full_streams = streams.min(untaken.saturating_sub(growth.overhead) / self.stream_window.max(1) + 2);
        // quinn grants credit only once an eighth of the window has been read, so that part must stay free too.
        let (wanted, before) = (full_streams * self.stream_window * 8 / 7, growth.bytes);
        if wanted > before {
            let mut free = self.shared.free.lock();
            let more = (wanted - before).min(free.bytes);
            free.bytes -= more;
            growth.bytes += more;
            if growth.bytes < wanted {
                self.wait(&mut free);
            }
        } else if growth.shrunk == 0 {
            (growth.bytes, growth.shrunk, growth.shrunk_until) = (wanted, before - wanted, taken + before - wanted);
        }
        if growth.bytes != before {
            let window = quinn::VarInt::from_u64(self.stream_window + growth.bytes);
            connection.set_receive_window(window.expect("33 windows of at most 4 GiB are far below 2^62"));
        }
    }

    fn wait(&self, free: &mut Free) {
        if !free.waiting.iter().any(|waker| waker.will_wake(&self.waker)) {
            free.waiting.push(self.waker.clone());
        }
    }
}

impl Drop for ClientMemory {
    fn drop(&mut self) {
        self.shared.free.lock().waiting.retain(|waker| !waker.will_wake(&self.waker));
        let Growth { bytes, shrunk, .. } = *self.growth.get_mut();
        self.release(bytes + shrunk);
    }
}
