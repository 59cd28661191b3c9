//! Waits until the socket can send again.

use std::fmt;
use std::io::{self};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use quinn::UdpPoller;

use super::{FULL_FOR, NodeSocket, outbox};
use crate::quic::moves::moves;

type Waiting = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Waits until the socket accepts packets again. Each connection has its own poller, because tokio's `poll_send_ready`
/// would wake only the last caller.
pub(super) struct WritablePoller {
    pub(super) socket: Arc<NodeSocket>,
    pub(super) waiting: Option<Waiting>,
    /// How often its task had been moved when it began to wait. A timer belongs to one runtime.
    pub(super) moves: u32,
    /// The socket's count of full buffers when it last had room.
    pub(super) refills: u64,
}

impl fmt::Debug for WritablePoller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WritablePoller")
    }
}

impl UdpPoller for WritablePoller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // quinn asks before every send.
        if let Some(has_room) = outbox::has_room() {
            return if has_room { Poll::Ready(Ok(())) } else { Poll::Pending };
        }
        let refills = self.socket.refills.load(Ordering::Relaxed);
        if refills == self.refills {
            return Poll::Ready(Ok(()));
        }
        let Some(io) = self.socket.io.read().clone() else { return Poll::Ready(Ok(())) };
        if std::mem::replace(&mut self.moves, moves()) != moves() {
            self.waiting = None;
        }
        let waiting = self.waiting.get_or_insert_with(|| {
            Box::pin(async move {
                let there_is_room = async {
                    if io.writable().await.is_err() {
                        // The runtime that would report it has ended.
                        std::future::pending::<()>().await;
                    }
                };
                let _or_tried_again = tokio::time::timeout(FULL_FOR, there_is_room).await;
            })
        });
        ready!(waiting.as_mut().poll(cx));
        (self.waiting, self.refills) = (None, refills);
        Poll::Ready(Ok(()))
    }
}
