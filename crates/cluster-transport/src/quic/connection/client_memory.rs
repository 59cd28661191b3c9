//! The memory for the unread streams of clients, which all connections with one name share.
//!
//! There may be many clients, so a client's whole connection has the window of one stream. A stream that is not read
//! would use that up, and stop all others. So its data is moved into a buffer, or the connection's window grows by that
//! of the stream. Both are charged here. Once the name's memory is used up, further unread streams do stop their
//! connection.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

use cluster_types::sync::Mutex;

/// The memory of one name, in windows of a stream: as much again as its connections have by default.
const WINDOWS: u64 = 32;

/// The memory of each name that has a connection.
#[derive(Debug, Default)]
pub(in crate::quic) struct Clients(Mutex<BTreeMap<String, Weak<NameMemory>>>);

impl Clients {
    /// The part of a new connection, whose `waker` is called when memory that it has lacked may be free.
    pub(super) fn join(self: &Arc<Self>, name: String, stream_window: u64, waker: Waker) -> ClientMemory {
        let mut names = self.0.lock();
        let shared = names.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let state = Mutex::new(Free { bytes: WINDOWS * stream_window, waiting: Vec::new() });
            let shared = Arc::new(NameMemory { clients: Arc::clone(self), name: name.clone(), free: state });
            names.insert(name, Arc::downgrade(&shared));
            shared
        });
        ClientMemory { shared, stream_window, waker, taken: AtomicU64::new(0), growth: Mutex::default() }
    }
}

#[derive(Debug)]
struct NameMemory {
    clients: Arc<Clients>,
    name: String,
    free: Mutex<Free>,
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
    /// Calls `read` with the number of bytes that are free, and charges as many as it returns.
    pub(super) fn charge(&self, read: impl FnOnce(u64) -> u64) {
        let mut free = self.shared.free.lock();
        let len = read(free.bytes);
        free.bytes -= len;
        if free.bytes == 0 {
            self.wait(&mut free);
        }
    }

    pub(super) fn release(&self, len: u64) {
        if len > 0 {
            let mut free = self.shared.free.lock();
            free.bytes += len;
            free.waiting.drain(..).for_each(Waker::wake);
        }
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
