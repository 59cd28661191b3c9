//! Sends one request on one link, and reads its answer: on the link's request lane if it is small, and otherwise on a
//! stream of its own.
//!
//! The second half of the file translates what can go wrong into a [`PeerError`]. That decides whether the caller may
//! retry: an error counts as not sent only if the frame was not written in full, or the receiver has refused it.
//!
//! A peer's `call` and a client's connection both call [`exchange`]. It makes one attempt, and leaves admission and
//! retries to them.
//!
//! `docs/dev/wire.md` has the layouts and codes.

mod own_stream;

use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{CloseCode, ConnectionError, RecvHalf, StreamEnded, stream_code};
use cluster_types::{EnvelopeError, Life, NodeId};
use tokio::time::Instant;

use crate::link::Link;
use crate::link::request_lane::Answer;
use crate::message::{Channel, Checksum, Request, compression, means_unhandled};
use crate::peer::error::PeerError;
use crate::sync::deadline::millis;
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError, note_end};

/// The reply to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reply {
    /// The life of the peer that answered.
    pub life: Life,
    /// The reply's body.
    pub body: Bytes,
    /// That of the typed value in `body`.
    pub(crate) checksum: Option<Checksum>,
}

impl Reply {
    /// A reply from this life of a peer, for a mock to return.
    pub fn new(life: Life, body: impl Into<Bytes>) -> Self {
        Self { life, body: body.into(), checksum: None }
    }
}

/// Sends a request on a link. If the future is dropped early, the other side is told.
///
/// `len_max` limits its body, and a packed reply once that is unpacked. A plain reply is limited only by its frame:
/// `read_answer` allows a little more than `len_max`, and the lane takes 16 KiB whatever `len_max` is.
pub(crate) async fn exchange(
    link: &Link,
    request: &Request,
    deadline: Instant,
    len_max: usize,
) -> Result<Reply, PeerError> {
    match send_request(link, request, deadline, len_max).await {
        Err(PeerError::Refused { node, code: CloseCode::UNSUPPORTED, .. }) => Err(unserved(node, request.channel)),
        // For a client, a handler that is closed to it is like a missing one: another server may have opened it.
        Err(PeerError::Refused { node, code: CloseCode::MISMATCH, words }) if words.starts_with(wire::ONLY_MEMBERS) => {
            Err(PeerError::Refused { node, code: CloseCode::UNSUPPORTED, words })
        }
        exchange => exchange,
    }
}

/// No handler serves the channel, so the request was not looked at.
pub(crate) fn unserved(node: NodeId, channel: Channel) -> PeerError {
    PeerError::Refused { node, code: CloseCode::UNSUPPORTED, words: format!("the peer has no handler for {channel}") }
}

async fn send_request(link: &Link, request: &Request, deadline: Instant, len_max: usize) -> Result<Reply, PeerError> {
    let (len, timeout) = (request.body.len(), request.timeout);
    if len > len_max {
        return Err(PeerError::TooLong { node: link.node().clone(), len, max: len_max });
    }
    request.headers.check().map_err(|too_long| too_long.error(link.node()))?;
    let now = Instant::now();
    if now >= deadline {
        return Err(PeerError::Timeout { node: link.node().clone(), timeout });
    }
    // A packed request gets a stream of its own, since it or its reply is long. It counts as packed whenever it asks
    // for a compression that the receiver knows, even if its own body stays plain.
    let packed = compression::pack_request(&request.body, request.compression, link.remote().unpacks);
    let on_lane = if packed.is_none() { link.request_on_lane(request, now, millis(deadline - now)) } else { None };
    if let Some(pending) = on_lane {
        let exchange = async {
            let answer = pending.await;
            finish_on_lane(link, answer, timeout, len_max).await
        };
        let timed = tokio::time::timeout_at(deadline, exchange).await;
        return timed.unwrap_or_else(|_elapsed| Err(PeerError::Timeout { node: link.node().clone(), timeout }));
    }
    // Boxed, so that the futures of short requests stay small.
    Box::pin(own_stream::exchange(link, request, packed, deadline, len_max)).await
}

/// The result of a request on a lane.
async fn finish_on_lane(link: &Link, answer: Answer, timeout: Duration, len_max: usize) -> Result<Reply, PeerError> {
    let (kind, body) = match answer {
        Answer::Frame(kind, body) => (kind, body),
        Answer::OwnStream(mut stream) => {
            let mut reader = FrameBuffer::reusing(link.buffers());
            let answer = Box::pin(read_answer(&mut reader, &mut *stream.half, len_max)).await;
            note_end(&mut *stream.half).await;
            let answer = answer.map_err(|e| read_error(link.node(), e, timeout))?;
            return decode_answer(link, answer, timeout, len_max);
        }
        Answer::Lost { written: false, .. } => {
            let reason = "the link ended".to_owned();
            return Err(PeerError::Unwritten { node: link.node().clone(), reason });
        }
        Answer::Lost { code, .. } => {
            // Builds the error that a stream of its own would have given, so that `read_error` decides for both.
            // Without a code, that is `LinkLost`.
            let gone = || std::io::ErrorKind::NotConnected.into();
            let error = code.map_or_else(gone, |code| StreamEnded(code).into());
            return Err(read_error(link.node(), FrameError::Io(error), timeout));
        }
    };
    decode_answer(link, Some((kind, body)), timeout, len_max)
}

/// Reads the reply or refusal, and skips frames of a later version before it. A reply is not charged to the read
/// budget: its caller has asked for it, and may be a handler that holds a part of that budget itself.
async fn read_answer(
    reader: &mut FrameBuffer,
    recv: &mut dyn RecvHalf,
    len_max: usize,
) -> Result<Option<(u16, Bytes)>, FrameError> {
    loop {
        // A refusal's text must fit even if replies are limited to less.
        match reader.next(recv, len_max.max(wire::REASON_MAX) + wire::HEAD_LEN_MAX, None).await? {
            Some((kind, _)) if !wire::is_known(kind) => {}
            answer => return Ok(answer),
        }
    }
}

/// No stream could be opened.
pub(crate) fn open_error(link: &Link, error: &ConnectionError) -> PeerError {
    PeerError::Unwritten { node: link.node().clone(), reason: error.to_string() }
}

/// What a request or a stream was waiting for when its deadline passed, for [`wait_error`].
pub(crate) const NO_STREAM: &str = "the peer granted no stream: it has reached its limit of concurrent streams";

/// The deadline passed before anything was sent.
pub(crate) fn wait_error(link: &Link, timeout: Duration, why: &str) -> PeerError {
    PeerError::NotConnected { node: link.node().clone(), timeout, last: why.to_owned() }
}

/// The peer did not get the whole frame, so it did not look at the request.
pub(crate) fn write_error(link: &Link, error: &std::io::Error) -> PeerError {
    let node = link.node().clone();
    match stream_code(error) {
        // It stopped reading before the end.
        Some(code) => PeerError::Refused { node, code, words: "it did not read the request".into() },
        None => PeerError::Unwritten { node, reason: error.to_string() },
    }
}

/// The request was written, but its answer could not be read.
fn read_error(node: &NodeId, error: FrameError, timeout: Duration) -> PeerError {
    let node = node.clone();
    match error {
        FrameError::Io(error) => match stream_code(&error) {
            // These codes are sent before a request is looked at: the channel has no handler, or the peer is draining.
            Some(code @ CloseCode::UNSUPPORTED) => PeerError::Refused { node, code, words: String::new() },
            Some(code @ CloseCode::DRAINING) => {
                PeerError::Refused { node, code, words: "the peer is shutting down".into() }
            }
            // The peer knows the deadline, too, and its clock ran a little faster.
            Some(CloseCode::DEADLINE) => PeerError::Timeout { node, timeout },
            Some(code) => PeerError::HandlerFailed { node, words: code.to_string() },
            None => PeerError::LinkLost { node, source: FrameError::Io(error) },
        },
        FrameError::Envelope(EnvelopeError::TooLong { announced, max }) => too_long(&node, announced, max),
        malformed => PeerError::Malformed { node, source: malformed },
    }
}

fn too_long(node: &NodeId, len: usize, max: usize) -> PeerError {
    PeerError::ReplyTooLong { node: node.clone(), words: format!("{len} bytes, but at most {max} are accepted here") }
}

/// The reply, or the error for a refusal.
fn decode_answer(
    link: &Link,
    answer: Option<(u16, Bytes)>,
    timeout: Duration,
    len_max: usize,
) -> Result<Reply, PeerError> {
    let (node, life) = (link.node(), link.life());
    let malformed = |source| PeerError::Malformed { node: node.clone(), source };
    match answer {
        Some((wire::KIND_PACKED_REPLY, body)) => {
            let (checksum, packed) = wire::read_reply(body).map_err(malformed)?;
            let unreadable = |reason| malformed(FrameError::Body { what: "a reply", reason });
            match compression::len_of(&packed).map_err(unreadable)? {
                len if len > len_max => Err(too_long(node, len, len_max)),
                _ => Ok(Reply { life, body: compression::unpack(&packed).map_err(unreadable)?, checksum }),
            }
        }
        Some((wire::KIND_REPLY, body)) => {
            wire::read_reply(body).map(|(checksum, body)| Reply { life, body, checksum }).map_err(malformed)
        }
        Some((wire::KIND_REFUSAL, body)) => match wire::read_refusal(body).map_err(malformed)? {
            // The peer knows the deadline, too, and its clock ran a little faster. Only a lane says so with a refusal:
            // a stream of its own is ended with the code.
            (CloseCode::DEADLINE, _) => Err(PeerError::Timeout { node: node.clone(), timeout }),
            (code, words) => Err(refused(node, code, words)),
        },
        Some((found, _)) => Err(malformed(FrameError::Unexpected { found, wanted: "a reply" })),
        None => Err(malformed(FrameError::Io(std::io::ErrorKind::UnexpectedEof.into()))),
    }
}

/// The error for a refusal, by its code. `Refused` promises that the request is safe to repeat.
pub(crate) fn refused(node: &NodeId, code: CloseCode, words: String) -> PeerError {
    let node = node.clone();
    match code {
        CloseCode::FAILED => PeerError::HandlerFailed { node, words },
        CloseCode::REPLY_TOO_LARGE => PeerError::ReplyTooLong { node, words },
        _ if means_unhandled(code) => PeerError::Refused { node, code, words },
        _ => PeerError::HandlerFailed { node, words: format!("{words} ({code})") },
    }
}
