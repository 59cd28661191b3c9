//! A free list for the buffers of long requests and replies. A link has one for as long as it has such requests in
//! flight.
//!
//! An allocator gives such buffers back to the kernel, and fresh pages cost as much as receiving into them.
//!
//! The buffer returns by itself when the application drops the body. The pool is held while a reply is read from a
//! stream, and until an uncompressed request on its own stream is answered. Other inbound streams hold it only for
//! their first frame. The free buffers go with the last holder.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use cluster_types::internal::sync::Mutex;

/// The most that the free buffers of one pool may hold. They count against no other limit. It equals the default of
/// `ReadLimits::sender_bytes_max`, but does not follow that setting.
const FREE_BYTES_MAX: usize = 32 << 20;

/// A link's reference to its [`BufferPool`]. It is weak, so that an idle link holds no buffers.
#[derive(Debug, Default)]
pub(crate) struct WeakBufferPool(Mutex<Weak<BufferPool>>);

impl WeakBufferPool {
    /// The pool of the requests in flight, or a new one if there are none.
    pub(crate) fn get(&self) -> Arc<BufferPool> {
        let mut slot = self.0.lock();
        slot.upgrade().unwrap_or_else(|| {
            let buffers = Arc::default();
            *slot = Arc::downgrade(&buffers);
            buffers
        })
    }
}

/// Empty buffers, the latest last.
#[derive(Debug, Default)]
pub(crate) struct BufferPool(Mutex<VecDeque<BytesMut>>);

impl BufferPool {
    /// Takes a free buffer that holds `len` bytes. It is at most a quarter larger, because the limits on memory count a
    /// body by its length and not by its capacity.
    pub(crate) fn take(&self, len: usize) -> Option<BytesMut> {
        let mut free = self.0.lock();
        let fitting = free.iter().rposition(|buffer| (len..=len + len / 4).contains(&buffer.capacity()))?;
        free.remove(fitting)
    }

    /// Turns a filled buffer into `Bytes` that return it to this pool when they are dropped. If the caller is the
    /// pool's only user, no other request could reuse the buffer, and it is simply frozen.
    pub(crate) fn lend(self: &Arc<Self>, buffer: BytesMut) -> Bytes {
        if Arc::strong_count(self) == 1 {
            return buffer.freeze();
        }
        Bytes::from_owner(Lent { buffer, buffers: Arc::downgrade(self) })
    }
}

/// The owner of a `Bytes`, which returns its buffer to the pool when the last clone is dropped.
struct Lent {
    buffer: BytesMut,
    buffers: Weak<BufferPool>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let Some(buffers) = self.buffers.upgrade() else { return };
        self.buffer.clear();
        let mut free = buffers.0.lock();
        free.push_back(std::mem::take(&mut self.buffer));
        while free.iter().map(BytesMut::capacity).sum::<usize>() > FREE_BYTES_MAX {
            free.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame::{FrameBuffer, frame_of};

    const MIB: usize = 1 << 20;

    async fn read(slot: &WeakBufferPool, body: &[u8]) -> Bytes {
        let wire = frame_of(1, &[body]);
        FrameBuffer::reusing(slot.get()).next(&mut &wire[..], MIB, None).await.unwrap().unwrap().1
    }

    #[tokio::test]
    async fn a_long_frame_is_read_into_the_buffer_of_a_dropped_one_and_shows_nothing_of_it() {
        let slot = WeakBufferPool::default();
        let other_request = slot.get();
        let free = || other_request.0.lock().len();
        drop(read(&slot, &vec![1; MIB]).await);
        assert_eq!(free(), 1);
        let _too_short = read(&slot, &vec![2; MIB / 2]).await;
        assert_eq!(free(), 1);
        let body = vec![3; MIB - 1_000];
        let second = read(&slot, &body).await;
        assert!(second == body);
        assert_eq!(free(), 0);
    }

    #[test]
    fn spares_are_bounded_and_go_with_the_last_request() {
        let slot = WeakBufferPool::default();
        let requests = [slot.get(), slot.get()];
        let lend = || requests[0].lend(BytesMut::with_capacity(MIB));
        (0..40).for_each(|_| drop(lend()));
        assert_eq!(std::iter::from_fn(|| requests[0].take(MIB)).count(), 32);
        drop(lend());
        let _held_by_the_application = lend();
        drop(requests);
        assert_eq!(slot.get().take(MIB), None);
    }
}
