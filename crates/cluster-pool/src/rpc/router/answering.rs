//! Handles requests, and answers those that have a stream of their own.

use std::pin::pin;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::{Router, add, after_ms};
use crate::context::Context;
use crate::frame::{FrameBuffer, FrameError, note_end};
use crate::link::{Link, LinkStream};
use crate::messaging::{Compression, packing, wire};
use crate::read_budget::{Reservation, Share};
use crate::transport::{CloseCode, SendHalf};

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Answer {
    Reply(Bytes),
    Refusal(CloseCode, String),
    /// No handler serves the channel.
    Nobody,
    /// The deadline has passed.
    Late,
}

impl Router {
    /// The first frame of a stream, or `None` if the stream is given up before.
    pub(super) async fn first_frame(
        &self,
        link: &Link,
        LinkStream { send, recv }: &mut LinkStream,
        reader: &mut FrameBuffer,
    ) -> Result<Option<(u16, Bytes)>, FrameError> {
        let (max, room) = (self.frame_len_max(), Some(self.0.room.of(link, Share::Requests)));
        tokio::select! {
            biased;
            first = reader.next(&mut **recv, max, room) => return first,
            // A request that waits for room reads nothing, and would not notice that it was given up.
            _stopped = std::future::poll_fn(|cx| send.poll_stopped(cx)) => {}
        }
        match reader.kind() {
            Some(wire::KIND_REQUEST | wire::KIND_PACKED_REQUEST) => Ok(None),
            // Its sender wants no answer, and may go on writing.
            _ => reader.next(&mut **recv, max, room).await,
        }
    }

    /// Runs the handler of a request that came on a link.
    pub(super) async fn answer_on(&self, link: &Link, asked: wire::Asked) -> Answer {
        let deadline = Some(after_ms(asked.deadline_ms));
        self.handle(&self.context(link, asked.channel, asked.headers, deadline), asked.body).await
    }

    /// Runs the handler of a request with a context from the caller.
    pub(crate) async fn handle(&self, context: &Context, body: Bytes) -> Answer {
        let (counters, channel) = (&self.0.counters, context.channel());
        let Some(requests) = self.0.requests.get(channel) else {
            add(&counters.refused);
            return Answer::Nobody;
        };
        add(&counters.requests);
        let work = async {
            let _turn = match requests.turns.try_acquire() {
                Ok(turn) => Ok(turn),
                Err(_all_taken) => requests.turns.acquire().await,
            };
            self.guarded(context, requests.handler.handle_request(context, body)).await
        };
        let max = self.0.room.limits.message_len_max;
        let done = match context.deadline() {
            Some(deadline) => tokio::time::timeout_at(deadline, work).await,
            None => Ok(work.await),
        };
        match done {
            Ok(Ok(Ok(reply))) if reply.len() > max => {
                add(&counters.replies_too_long);
                let words = format!("{} bytes, but at most {max} can be sent", reply.len());
                tracing::warn!(target: "cluster_pool::router::answering", peer = %context.node(), %channel, "a reply is too long: {words}");
                Answer::Refusal(CloseCode::REPLY_TOO_LARGE, words)
            }
            Ok(Ok(Ok(reply))) => Answer::Reply(reply),
            Ok(Ok(Err(turned))) => {
                self.note_handler_error(&turned);
                Answer::Refusal(turned.code(), turned.words().to_owned())
            }
            Ok(Err(panicked)) => {
                self.note_panic(context, &panicked);
                Answer::Refusal(CloseCode::FAILED, "the handler panicked".to_owned())
            }
            Err(_elapsed) => {
                add(&counters.cancelled);
                Answer::Late
            }
        }
    }

    /// Serves a request on a stream of its own.
    pub(super) async fn serve_request(
        &self,
        link: &Link,
        mut stream: LinkStream,
        (asked, held): (wire::Asked, Option<Reservation>),
        wanted: Option<Compression>,
    ) {
        let deadline = after_ms(asked.deadline_ms);
        note_end(&mut *stream.recv).await;
        let answer = tokio::select! {
            biased;
            // Polled first: an immediate answer needs no watch on the requester.
            answer = self.answer_on(link, asked) => answer,
            _gone = std::future::poll_fn(|cx| stream.send.poll_stopped(cx)) => {
                return add(&self.0.counters.cancelled);
            }
        };
        drop(held);
        let pieces = match answer {
            Answer::Reply(reply) => match packing::pack(&reply, wanted, link.remote().unpacks) {
                Some(packed) => wire::reply_in_pieces(wire::KIND_PACKED_REPLY, &packed),
                None => wire::reply_in_pieces(wire::KIND_REPLY, &reply),
            },
            Answer::Refusal(code, words) => [wire::refusal(code, &words), Bytes::new()],
            Answer::Nobody => return stream.end(CloseCode::UNSUPPORTED),
            Answer::Late => return stream.end(CloseCode::DEADLINE),
        };
        send_answer(link, &mut *stream.send, pieces, deadline).await;
    }

    /// Refuses a request that is too long without reading it, and tells the sender why.
    pub(super) async fn refuse_long(&self, mut stream: LinkStream, len: usize) {
        add(&self.0.counters.refused);
        stream.recv.stop(CloseCode::TOO_LARGE);
        let words =
            format!("a request of {len} bytes, but at most {} are accepted", self.0.room.limits.message_len_max);
        if stream.send.write_all(&wire::refusal(CloseCode::TOO_LARGE, &words)).await.is_ok() {
            stream.send.finish();
        }
    }
}

/// Writes an answer and finishes its stream, or resets it once the requester no longer waits.
pub(super) async fn send_answer(link: &Link, send: &mut dyn SendHalf, [head, body]: wire::Pieces, deadline: Instant) {
    let (len, mut turn) = (body.len(), None);
    let write = async {
        turn = tokio::select! {
            biased;
            turn = link.reply_turn(len) => turn,
            _gone = std::future::poll_fn(|cx| send.poll_stopped(cx)) => return false,
        };
        let mut write = pin!(async { send.write_shared(head).await.is_ok() && send.write_shared(body).await.is_ok() });
        if turn.is_some() {
            match tokio::time::timeout(link.stall_timeout(), &mut write).await {
                Ok(written) => return written,
                // Its requester may not be reading, and must not hold up the replies to others.
                Err(_elapsed) => turn = None,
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
