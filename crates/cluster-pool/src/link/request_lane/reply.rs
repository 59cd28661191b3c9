//! The caller's end of a *lane stream*: a stream to a handler whose whole input is one short body, and which begins on
//! the request lane. Its output comes back on the lane if it is short and ready at once, and otherwise on a one-way
//! stream. `router/lane_stream.rs` is the other end.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use cluster_transport::{CloseCode, RecvHalf, StreamEnded};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::{Answer, IN_FLIGHT_MAX};
use crate::link::{Link, StreamRole};
use crate::message::Request;
use crate::wire;
use crate::wire::hello::PROTOCOL_OF_LANE_STREAMS;

impl Link {
    /// Begins a lane stream, and returns what its handler writes. `None` means that nothing was sent. A `deadline_ms` of
    /// 0 stands for no deadline.
    pub(crate) fn stream_on_lane(&self, request: &Request, deadline_ms: u32) -> Option<Box<dyn RecvHalf>> {
        let is_offered = self.is_between_members() && self.remote().protocol >= PROTOCOL_OF_LANE_STREAMS;
        if !is_offered || self.0.requests.state.lock().in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let permits = self.permit_lane_stream()?;
        let _counted_early = self.in_use();
        let slot = self.put_on_lane(wire::KIND_LANE_STREAM, request, Instant::now(), deadline_ms)?;
        self.note_stream_opened();
        Some(Box::new(Reply { link: self.clone(), phase: Phase::Awaited { slot }, _permits: permits }))
    }
}

struct Reply {
    link: Link,
    phase: Phase,
    _permits: [OwnedSemaphorePermit; 2],
}

enum Phase {
    /// It counts as an open stream of the link.
    Awaited {
        slot: usize,
    },
    Reading(Box<dyn RecvHalf>),
    /// With the handler's code, or `None` if the link has ended.
    Failed(Option<CloseCode>),
}

impl Reply {
    fn phase_after(&self, answer: Answer) -> Phase {
        match answer {
            Answer::Frame(wire::KIND_REPLY, frame) => match wire::read_reply(frame) {
                Ok((_, whole)) => Phase::Reading(Box::new(io::Cursor::new(whole))),
                Err(_malformed) => Phase::Failed(Some(CloseCode::PROTOCOL)),
            },
            Answer::Frame(_, refusal) => {
                Phase::Failed(Some(wire::read_refusal(refusal).map_or(CloseCode::PROTOCOL, |(code, _)| code)))
            }
            Answer::OwnStream(stream) => Phase::Reading(self.link.limit_unread(stream.half, StreamRole::Opener)),
            // That code promises that no handler has seen it.
            Answer::Lost { written: false, .. } => Phase::Failed(Some(CloseCode::DRAINING)),
            Answer::Lost { code, .. } => Phase::Failed(code),
        }
    }

    fn enter(&mut self, phase: Phase) {
        if let Phase::Awaited { slot } = std::mem::replace(&mut self.phase, phase) {
            self.link.leave_lane(slot);
            self.link.note_stream_closed();
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.stop(CloseCode::CANCELLED);
    }
}

impl AsyncRead for Reply {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let answer = match &mut self.phase {
                &mut Phase::Awaited { slot } => ready!(self.link.0.requests.poll_answer(slot, cx)),
                Phase::Reading(half) => return Pin::new(&mut **half).poll_read(cx, buf),
                Phase::Failed(Some(code)) => return Poll::Ready(Err(StreamEnded(*code).into())),
                Phase::Failed(None) => return Poll::Ready(Err(self.link.error_of_end(&"its lane of requests ended"))),
            };
            let phase = self.phase_after(answer);
            self.enter(phase);
        }
    }
}

impl RecvHalf for Reply {
    /// The handler is told only that it is cancelled.
    fn stop(&mut self, code: CloseCode) {
        self.enter(Phase::Failed(Some(code)));
    }
}
