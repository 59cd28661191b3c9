//! Serves a request that has a stream of its own, as long ones do, and writes answers to such streams.

use std::pin::pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cluster_transport::{CloseCode, RecvHalf, SendHalf};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::memory::NO_MEMORY;
use super::requests::{Answer, Intake};
use super::{Router, add, after_ms};
use crate::flow::read_budget::Reservation;
use crate::link::{Link, LinkStream};
use crate::message::{Compression, compression};
use crate::wire;
use crate::wire::frame::note_end;

impl Router {
    /// Serves a request on a stream of its own. `reservation` is the memory of its body, and is released when the
    /// handler has returned. `reply_compression` is what the requester has asked for.
    pub(super) async fn serve_request(
        &self,
        link: &Link,
        mut stream: LinkStream,
        (request, reservation): (wire::RequestFrame, Option<Reservation>),
        due: Instant,
        reply_compression: Option<Compression>,
    ) {
        let deadline = after_ms(due, request.deadline_ms);
        let channel = request.channel;
        // Reads the end of the stream if it is there. Dropping the half before that would cost a packet.
        note_end(&mut *stream.recv).await;
        let is_reserved = reservation.is_some();
        let answering = async {
            match self.0.memory.hold_item(link, request.body.len() + request.headers.size()) {
                // The time that a long body took on the path was no wait in a queue.
                Some(memory) => {
                    self.answer_on(link, request, due, Intake::on(link, Instant::now()), (memory, reservation)).await
                }
                None => self.overloaded(NO_MEMORY),
            }
        };
        let mut answer = tokio::select! {
            biased;
            // Polled first: an immediate answer needs no watch on the requester.
            answer = answering => answer,
            _gone = std::future::poll_fn(|cx| stream.send.poll_stopped(cx)) => {
                return add(&self.0.counters.cancelled);
            }
        };
        // `dispatch` refuses a request that waits for memory only after this count has stood still for a second.
        if is_reserved && matches!(answer, Answer::Reply(..)) {
            link.credit().replied.fetch_add(1, Ordering::Relaxed);
        }
        let _unsent = self.hold_reply(link, channel, &mut answer);
        let pieces = match answer {
            Answer::Reply(reply, checksum) => match compression::pack(&reply, reply_compression, link.remote().unpacks)
            {
                Some(packed) => wire::reply_in_pieces(wire::KIND_PACKED_REPLY, checksum, &packed),
                None => wire::reply_in_pieces(wire::KIND_REPLY, checksum, &reply),
            },
            Answer::Refusal(code, words) => [wire::refusal(code, &words), Bytes::new()],
            Answer::NoHandler => return stream.end(CloseCode::UNSUPPORTED),
            Answer::Late => return stream.end(CloseCode::DEADLINE),
        };
        send_answer(link, &mut *stream.send, pieces, deadline).await;
    }

    /// Refuses a request whose wait for memory may be circular.
    pub(super) async fn refuse_stuck(&self, send: &mut dyn SendHalf, recv: &mut dyn RecvHalf) {
        add(&self.0.counters.overloaded);
        recv.stop(CloseCode::OVERLOADED);
        let reason = "its memory for long requests is full (`ReadLimits`), and none of them is being answered";
        if send.write_all(&wire::refusal(CloseCode::OVERLOADED, reason)).await.is_ok() {
            send.finish();
        }
    }

    /// Refuses a request that is too long without reading it, and tells the sender why.
    pub(super) async fn refuse_long(&self, mut stream: LinkStream, len: usize) {
        add(&self.0.counters.refused);
        stream.recv.stop(CloseCode::TOO_LARGE);
        let words =
            format!("a request of {len} bytes, but at most {} are accepted", self.0.read_budget.limits.message_len_max);
        if stream.send.write_all(&wire::refusal(CloseCode::TOO_LARGE, &words)).await.is_ok() {
            stream.send.finish();
        }
    }
}

/// Writes an answer and finishes its stream, or resets it once the requester no longer waits. The two pieces are the
/// start of the frame and a long body that was not copied into it. The second is empty for a body of up to 16 KiB.
pub(super) async fn send_answer(link: &Link, send: &mut dyn SendHalf, [head, body]: wire::Pieces, deadline: Instant) {
    let (len, mut window_permit) = (body.len(), None);
    let write = async {
        window_permit = tokio::select! {
            biased;
            window_permit = link.reply_permit(len) => window_permit,
            _gone = std::future::poll_fn(|cx| send.poll_stopped(cx)) => return false,
        };
        let mut write = pin!(async { send.write_shared(head).await.is_ok() && send.write_shared(body).await.is_ok() });
        if window_permit.is_some() {
            match tokio::time::timeout(link.stall_timeout(), &mut write).await {
                Ok(written) => return written,
                // The write has taken four round trips, and at least 100 ms. Its requester may not be reading, and must
                // not hold up the replies to others, so the write goes on without the permit.
                Err(_elapsed) => window_permit = None,
            }
        }
        write.await
    };
    if !tokio::time::timeout_at(deadline, write).await.unwrap_or(false) {
        return send.reset(CloseCode::DEADLINE);
    }
    send.finish();
    // The stream counts as open until the requester has everything, and a link that is winding down waits for it.
    if len > 0 || link.is_winding_down() {
        // Returns at the latest when the link ends.
        std::future::poll_fn(|cx| send.poll_stopped(cx)).await;
    }
}
