//! The buffers of long records are used again, because the allocator would return them to the system in between.

use cluster_types::internal::sync::Mutex;

use super::record::{HEAD_LEN, LEN_MAX};

/// A reader asks for the head of the next record too.
const CAPACITY: usize = LEN_MAX + HEAD_LEN;

/// 4 MiB.
const KEPT_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Buffers(Mutex<Vec<Vec<u8>>>);

impl Buffers {
    /// An empty buffer with room for `len` bytes, and for at most twice as many.
    pub(super) fn take(&self, len: usize) -> Vec<u8> {
        if len < CAPACITY / 2 {
            return Vec::with_capacity(len);
        }
        self.0.lock().pop().unwrap_or_else(|| Vec::with_capacity(CAPACITY))
    }

    pub(super) fn put_back(&self, mut buffer: Vec<u8>) {
        if buffer.capacity() != CAPACITY {
            return;
        }
        let mut kept = self.0.lock();
        if kept.len() < KEPT_MAX {
            buffer.clear();
            kept.push(buffer);
        }
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Vec::new();
    }
}
