//! The wire format. This file encodes and decodes the frames of data links; when they are sent is decided in the layers
//! above. `docs/dev/wire.md` is the specification.
//!
//! | file | what it has |
//! |---|---|
//! | `frame` | length-prefixed framing on any stream |
//! | `hello` | the handshake that turns a connection into a link |
//! | `kinds` | the numbers of the frames of data links |
//! | `keyed` | the frames of items with an order key |
//!
//! ```text
//! envelope (version, kind, length) | length of the head (1 byte) | head | headers | payload
//! ```
//!
//! Later versions append fields to a head: a reader takes the fields it knows from the front and skips the rest. A
//! frame of an unknown kind is skipped if another may follow it; if it begins a stream, the stream is refused. So a new
//! field goes at the end of its head, and a reader must accept a head without it: it takes that field from the rest
//! that `split_head` returns, with a default, as `read_stream` does. A head has at most 255 bytes.
//!
//! Numbers in a head are little-endian. A function that is named after a frame encodes it with its envelope. Its
//! `read_` counterpart takes what follows the envelope, and must return an error and never panic, whatever a peer
//! sends. The tests compare both with the bytes of 0.9.0, in `wire/0.9.0.txt`.
//!
//! The *head* of a frame has its fixed fields. The *payload* is a body, or the text of a refusal.
#![deny(clippy::cast_possible_truncation)]

pub mod frame;
pub(crate) mod hello;
pub(crate) mod keyed;
mod kinds;
#[cfg(test)]
pub(crate) mod recorded;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster_transport::CloseCode;
use cluster_types::internal::envelope::{self, HEADER_LEN};

use crate::message::{Channel, Checksum, HEADERS_LEN_MAX, Headers, Priority};
use frame::{FrameError, frame_of, head_of};
pub(crate) use kinds::*;

/// The most bytes that a frame has in addition to the longest message, in any version: its head with its length, and
/// headers.
pub(crate) const HEAD_LEN_MAX: usize = 256 + HEADERS_LEN_MAX;

/// Longer bodies are written to the stream as they are; shorter ones are copied behind their head, so that both are one
/// write.
const COPIED_MAX: usize = 16 * 1024;

/// Where the channel ends in the body of a request's frame, after the length of the head.
pub(crate) const CHANNEL_END: usize = 3;

/// Where the timeout ends, which follows the channel.
pub(crate) const TIMEOUT_END: usize = CHANNEL_END + 4;

/// The length of the frame that [`item_checksum`] appends.
pub(crate) const CHECKSUM_FRAME_LEN: usize = HEADER_LEN + 1 + size_of::<u64>();

/// The longest text of a refusal, in bytes.
pub(crate) const REASON_MAX: usize = 1_024;

/// How the reason begins for which a client is kept from a handler. Clients compare it, so it must not change.
pub(crate) const ONLY_MEMBERS: &str = "only members may call";

/// The length of a head, or the index of a priority or a stripe.
fn byte(number: usize) -> u8 {
    u8::try_from(number).expect("the wire format keeps it below 256")
}

/// A frame with its head and its contents.
fn framed(kind: u16, head: &[&[u8]], payload: &[u8]) -> Bytes {
    let len = [byte(head.iter().map(|field| field.len()).sum())];
    let parts: Vec<&[u8]> = [&len[..]].into_iter().chain(head.iter().copied()).chain([payload]).collect();
    frame_of(kind, &parts)
}

/// Begins a lane of messages.
pub(crate) fn lane(priority: Priority, series: u64) -> Bytes {
    framed(KIND_LANE, &[&[byte(priority.index())], &series.to_le_bytes()], &[])
}

/// Sets the number of the next message on a lane.
pub(crate) fn number(next: u64) -> Bytes {
    framed(KIND_NUMBER, &[&next.to_le_bytes()], &[])
}

/// What begins a stream for a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamHeader {
    pub(crate) channel: Channel,
    pub(crate) headers: Headers,
    /// Until the caller stops waiting for the stream's end, or 0.
    pub(crate) deadline_ms: u32,
    /// The streams to handlers that the caller has on this link or waits to open, or 0 if it does not say. The receiver
    /// grants that many, up to `open_streams_max` for a member and 100 for a client.
    pub(crate) open: u32,
}

/// Begins a stream for a handler.
pub(crate) fn stream(StreamHeader { channel, headers, deadline_ms, open }: &StreamHeader) -> Bytes {
    // A 0 is left out, and a missing field is read as 0. A field after this one would need it written always.
    let open = if *open > 0 { &open.to_le_bytes()[..] } else { &[] };
    let head = [&channel.0.to_le_bytes()[..], &len_of(headers), &deadline_ms.to_le_bytes(), open];
    framed(KIND_STREAM, &head, headers.as_bytes())
}

/// The field of a head that gives the length of the headers.
fn len_of(headers: &Headers) -> [u8; 2] {
    u16::try_from(headers.as_bytes().len()).expect("the sender has checked its headers").to_le_bytes()
}

/// The last field of a head before a typed value. Without a checksum it is left out, so a field after this one would
/// need it written always, as 0.
struct ChecksumField([u8; 8]);

impl ChecksumField {
    fn of(checksum: Option<Checksum>) -> Self {
        Self(checksum.map_or(0, Checksum::raw).to_le_bytes())
    }

    fn bytes(&self) -> &[u8] {
        if self.0 == [0; 8] { &[] } else { &self.0 }
    }
}

/// Reads that field from the front of the rest of a head.
fn checksum_in(later: &[u8]) -> Option<Checksum> {
    Checksum::from_raw(u64::from_le_bytes(*later.first_chunk()?))
}

/// Appends the checksum of the items that follow in a streaming call.
pub(crate) fn item_checksum(out: &mut BytesMut, checksum: Option<Checksum>) {
    numbered(out, KIND_CHECKSUM, &[], checksum.map_or(0, Checksum::raw), &[]);
}

/// Begins a stream of a large transfer, other than the first.
pub(crate) fn stripe(index: usize) -> Bytes {
    framed(KIND_STRIPE, &[&[byte(index)]], &[])
}

/// A frame in the pieces in which it is written. The second is a long body, which is not copied, or else empty.
pub(crate) type Pieces = [Bytes; 2];

/// Encodes a frame with headers and a body. `head` must include the length of the headers, if the kind has any.
fn in_pieces(kind: u16, head: &[&[u8]], headers: &Headers, body: &Bytes) -> Pieces {
    let len = [byte(head.iter().map(|field| field.len()).sum())];
    let before: Vec<&[u8]> = [&len[..]].into_iter().chain(head.iter().copied()).chain([headers.as_bytes()]).collect();
    if body.len() > COPIED_MAX {
        return [head_of(kind, &before.concat(), body.len()), body.clone()];
    }
    let whole: Vec<&[u8]> = before.into_iter().chain([&body[..]]).collect();
    [frame_of(kind, &whole), Bytes::new()]
}

/// Appends a message to `out`. A long body is returned instead, to be written to the stream as it is.
pub(crate) fn add_message(
    out: &mut BytesMut,
    kind: u16,
    channel: Channel,
    headers: &Headers,
    checksum: Option<Checksum>,
    body: &Bytes,
) -> Option<Bytes> {
    let ([c0, c1], [h0, h1], headers) = (channel.0.to_le_bytes(), len_of(headers), headers.as_bytes());
    let [s0, s1, s2, s3, s4, s5, s6, s7] = ChecksumField::of(checksum).0;
    let head = &[c0, c1, h0, h1, s0, s1, s2, s3, s4, s5, s6, s7][..if checksum.is_some() { 12 } else { 4 }];
    let before = 1 + head.len() + headers.len();
    out.reserve(HEADER_LEN + before + if body.len() <= COPIED_MAX { body.len() } else { 0 });
    out.extend_from_slice(&envelope::header(kind, before + body.len()));
    out.put_u8(byte(head.len()));
    out.extend_from_slice(head);
    out.extend_from_slice(headers);
    if body.len() > COPIED_MAX {
        return Some(body.clone());
    }
    out.extend_from_slice(body);
    None
}

/// A request that has a stream of its own. `kind` says whether its body is packed.
pub(crate) fn request_in_pieces(
    kind: u16,
    channel: Channel,
    deadline_ms: u32,
    headers: &Headers,
    checksum: Option<Checksum>,
    body: &Bytes,
) -> Pieces {
    let checksum = ChecksumField::of(checksum);
    let head = [&channel.0.to_le_bytes()[..], &deadline_ms.to_le_bytes(), &len_of(headers), checksum.bytes()];
    in_pieces(kind, &head, headers, body)
}

/// A reply that is not on a lane, and so has no number. Before a checksum, 0 takes the number's place.
pub(crate) fn reply_in_pieces(kind: u16, checksum: Option<Checksum>, body: &Bytes) -> Pieces {
    let number: &[u8] = if checksum.is_some() { &[0; 8] } else { &[] };
    in_pieces(kind, &[number, ChecksumField::of(checksum).bytes()], &Headers::new(), body)
}

/// Appends a frame with a number at the end of its head.
fn numbered(out: &mut BytesMut, kind: u16, head: &[u8], number: u64, payload: &[u8]) {
    let head_len = head.len() + size_of::<u64>();
    out.reserve(HEADER_LEN + 1 + head_len + payload.len());
    out.extend_from_slice(&envelope::header(kind, 1 + head_len + payload.len()));
    out.put_u8(byte(head_len));
    out.extend_from_slice(head);
    out.put_u64_le(number);
    out.extend_from_slice(payload);
}

/// Begins a lane of requests, with at most 256 in flight.
pub(crate) fn requests() -> Bytes {
    framed(KIND_REQUESTS, &[], &[])
}

/// Begins a lane that may have any number of requests in flight. It is sent only between members.
pub(crate) fn wide_requests() -> Bytes {
    framed(KIND_REQUESTS, &[&[1]], &[])
}

/// Whether the first frame of a lane of requests is that of [`wide_requests`]: its head is not empty, and begins with
/// 1.
pub(crate) const fn is_wide(body: &[u8]) -> bool {
    matches!(body, [1..=u8::MAX, 1, ..])
}

/// Asks to be told when the request that follows is admitted, or tells it.
pub(crate) fn admission() -> Bytes {
    framed(KIND_ADMISSION, &[], &[])
}

/// The channel of a request of which only the front has arrived.
pub(crate) const fn channel_of(front: &[u8]) -> Option<Channel> {
    match front {
        [_head_len, low, high, ..] => Some(Channel(u16::from_le_bytes([*low, *high]))),
        _ => None,
    }
}

/// Its timeout in milliseconds, if the front reaches that far.
pub(crate) fn timeout_of(front: &[u8]) -> Option<u32> {
    front.get(CHANNEL_END..)?.first_chunk().copied().map(u32::from_le_bytes)
}

/// Appends the stamp of the requests that follow.
pub(crate) fn stamp(out: &mut BytesMut, stamp: u64) {
    numbered(out, KIND_STAMP, &[], stamp, &[]);
}

/// Appends a request for a lane, or the beginning of a lane stream.
pub(crate) fn lane_request(
    out: &mut BytesMut,
    (kind, number): (u16, u64),
    channel: Channel,
    deadline_ms: u32,
    headers: &Headers,
    checksum: Option<Checksum>,
    body: &[u8],
) {
    let mut head = [0; 24];
    head[..2].copy_from_slice(&channel.0.to_le_bytes());
    head[2..6].copy_from_slice(&deadline_ms.to_le_bytes());
    head[6..14].copy_from_slice(&number.to_le_bytes());
    head[14..16].copy_from_slice(&len_of(headers));
    head[16..].copy_from_slice(&ChecksumField::of(checksum).0);
    let head = &head[..if checksum.is_some() { 24 } else { 16 }];
    let headers = headers.as_bytes();
    let len = 1 + head.len() + headers.len() + body.len();
    out.reserve(HEADER_LEN + len);
    out.extend_from_slice(&envelope::header(kind, len));
    out.put_u8(byte(head.len()));
    out.extend_from_slice(head);
    out.extend_from_slice(headers);
    out.extend_from_slice(body);
}

/// Appends the cancellation of a request on a lane.
pub(crate) fn cancel_request(out: &mut BytesMut, number: u64) {
    numbered(out, KIND_GIVEN_UP, &[], number, &[]);
}

/// Appends a reply for a lane.
pub(crate) fn lane_reply(out: &mut BytesMut, number: u64, checksum: Option<Checksum>, body: &[u8]) {
    match checksum {
        Some(checksum) => numbered(out, KIND_REPLY, &number.to_le_bytes(), checksum.raw(), body),
        None => numbered(out, KIND_REPLY, &[], number, body),
    }
}

/// Appends a refusal for a lane.
pub(crate) fn lane_refusal(out: &mut BytesMut, number: u64, code: CloseCode, reason: &str) {
    numbered(out, KIND_REFUSAL, &code.0.to_le_bytes(), number, truncate_reason(reason));
}

/// Reports the outcomes of messages, as pairs of number and code.
pub(crate) fn settled(settled: &[(u64, CloseCode)]) -> Bytes {
    let mut pairs = Vec::with_capacity(settled.len() * 12);
    for (number, code) in settled {
        pairs.put_u64_le(*number);
        pairs.put_u32_le(code.0);
    }
    framed(KIND_SETTLED, &[], &pairs)
}

/// Tells the sender of a lane to begin nothing new on it.
pub(crate) fn go_away() -> Bytes {
    framed(KIND_GOAWAY, &[], &[])
}

/// The bytes of a text, cut to the whole characters that fit.
fn truncate_reason(reason: &str) -> &[u8] {
    let fitting = reason.char_indices().map(|(at, c)| at + c.len_utf8()).take_while(|end| *end <= REASON_MAX);
    &reason.as_bytes()[..fitting.last().unwrap_or(0)]
}

/// A refusal that is not on a lane, and so has no number.
pub(crate) fn refusal(code: CloseCode, reason: &str) -> Bytes {
    framed(KIND_REFUSAL, &[&code.0.to_le_bytes()], truncate_reason(reason))
}

const fn malformed(what: &'static str, reason: String) -> FrameError {
    FrameError::Body { what, reason }
}

fn short(what: &'static str, len: usize) -> FrameError {
    malformed(what, format!("{len} bytes are too few"))
}

/// Splits a frame's body into the first `KNOWN` bytes of the head, which are the known fields, and the contents.
fn split<const KNOWN: usize>(what: &'static str, body: Bytes) -> Result<([u8; KNOWN], Bytes), FrameError> {
    split_head(what, body).map(|(known, _later, payload)| (known, payload))
}

/// The same, with the rest of the head between them.
fn split_head<const KNOWN: usize>(
    what: &'static str,
    mut body: Bytes,
) -> Result<([u8; KNOWN], Bytes, Bytes), FrameError> {
    let len = body.len();
    let head_len = body.first().copied().map_or(0, usize::from);
    if len < 1 + head_len || head_len < KNOWN {
        return Err(short(what, len));
    }
    let payload = body.split_off(1 + head_len);
    body.advance(1);
    let mut known = [0; KNOWN];
    body.copy_to_slice(&mut known);
    Ok((known, body, payload))
}

/// Takes the headers off the front of a frame's contents. `later` is the rest of the head, which begins with their
/// length. A head that ends before that field has no headers.
fn take_headers(what: &'static str, later: &mut Bytes, payload: &mut Bytes) -> Result<Headers, FrameError> {
    let len = later.try_get_u16_le().map_or(0, usize::from);
    if len == 0 {
        return Ok(Headers::new());
    }
    if len > payload.len() {
        return Err(malformed(what, format!("{len} bytes of headers were announced, but {} arrived", payload.len())));
    }
    Headers::from_bytes(payload.split_to(len)).ok_or_else(|| malformed(what, "its headers are malformed".into()))
}

/// The priority and the series of a lane; `None` if the priority is unknown here.
pub(crate) fn read_lane(body: Bytes) -> Result<Option<(Priority, u64)>, FrameError> {
    let ([priority, series @ ..], _) = split::<9>("a lane", body)?;
    Ok(Priority::ALL.get(usize::from(priority)).map(|priority| (*priority, u64::from_le_bytes(series))))
}

/// The number of the next message, a stamp, or the series of a keyed lane.
pub(crate) fn read_number(body: Bytes) -> Result<u64, FrameError> {
    split("a number", body).map(|(number, _)| u64::from_le_bytes(number))
}

/// The index of a stream among those of a large transfer.
pub(crate) fn read_stripe(body: Bytes) -> Result<usize, FrameError> {
    split("a part of a large transfer", body).map(|([index], _)| usize::from(index))
}

/// The channel, headers, checksum and body of a message.
pub(crate) fn read_message(body: Bytes) -> Result<(Channel, Headers, Option<Checksum>, Bytes), FrameError> {
    let (channel, mut later, mut payload) = split_head("a message", body)?;
    let headers = take_headers("a message", &mut later, &mut payload)?;
    Ok((Channel(u16::from_le_bytes(channel)), headers, checksum_in(&later), payload))
}

pub(crate) fn read_stream(body: Bytes) -> Result<StreamHeader, FrameError> {
    let (channel, mut later, mut payload) = split_head("a stream", body)?;
    let headers = take_headers("a stream", &mut later, &mut payload)?;
    let [deadline_ms, open] = [(); 2].map(|()| later.try_get_u32_le().unwrap_or(0));
    Ok(StreamHeader { channel: Channel(u16::from_le_bytes(channel)), headers, deadline_ms, open })
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RequestFrame {
    pub(crate) channel: Channel,
    /// Unlike a stream, a request always has a deadline: 0 means that no time is left.
    pub(crate) deadline_ms: u32,
    pub(crate) headers: Headers,
    pub(crate) checksum: Option<Checksum>,
    pub(crate) body: Bytes,
}

pub(crate) fn read_request(body: Bytes) -> Result<RequestFrame, FrameError> {
    let ([c0, c1, d0, d1, d2, d3], mut later, mut body) = split_head("a request", body)?;
    let headers = take_headers("a request", &mut later, &mut body)?;
    let (channel, deadline_ms) = (u16::from_le_bytes([c0, c1]), u32::from_le_bytes([d0, d1, d2, d3]));
    Ok(RequestFrame { channel: Channel(channel), deadline_ms, headers, checksum: checksum_in(&later), body })
}

/// A request on a lane, and its number.
pub(crate) fn read_lane_request(body: Bytes) -> Result<(u64, RequestFrame), FrameError> {
    let what = "a request on a lane";
    let ([c0, c1, d0, d1, d2, d3, number @ ..], mut later, mut body) = split_head::<14>(what, body)?;
    let headers = take_headers(what, &mut later, &mut body)?;
    let (channel, deadline_ms) = (u16::from_le_bytes([c0, c1]), u32::from_le_bytes([d0, d1, d2, d3]));
    Ok((
        u64::from_le_bytes(number),
        RequestFrame { channel: Channel(channel), deadline_ms, headers, checksum: checksum_in(&later), body },
    ))
}

pub(crate) fn read_cancellation(body: Bytes) -> Result<u64, FrameError> {
    split("a request cancellation", body).map(|(number, _)| u64::from_le_bytes(number))
}

/// The number of a reply or a refusal on a lane. `read_reply` and `read_refusal` read the rest, and skip the number.
pub(crate) fn number_of_answer(kind: u16, body: &[u8]) -> Result<u64, FrameError> {
    let before = if kind == KIND_REFUSAL { size_of::<u32>() } else { 0 };
    let head = body.split_first().and_then(|(len, rest)| rest.get(..usize::from(*len)));
    let number = head.and_then(|head| head.get(before..)?.first_chunk());
    number.map(|number| u64::from_le_bytes(*number)).ok_or_else(|| short("an answer on a lane", body.len()))
}

/// The checksum and the body of a reply. The checksum follows the place of the number.
pub(crate) fn read_reply(body: Bytes) -> Result<(Option<Checksum>, Bytes), FrameError> {
    let ([], later, payload) = split_head("a reply", body)?;
    Ok((later.get(size_of::<u64>()..).and_then(checksum_in), payload))
}

pub(crate) fn read_item_checksum(body: Bytes) -> Result<Option<Checksum>, FrameError> {
    split::<8>("a checksum", body).map(|(checksum, _)| checksum_in(&checksum))
}

/// 0.9.0 sends `MISMATCH` as `REFUSED`, and sets the bit of that pair in the head.
pub(crate) fn read_settled(body: Bytes) -> Result<Vec<(u64, CloseCode)>, FrameError> {
    let ([], mut later, mut pairs) = split_head("an acknowledgement", body)?;
    let mut mismatches = later.try_get_u64_le().unwrap_or(0);
    if !pairs.len().is_multiple_of(12) {
        return Err(malformed("an acknowledgement", format!("{} bytes are not a whole number of pairs", pairs.len())));
    }
    let mut settled = Vec::with_capacity(pairs.len() / 12);
    while pairs.has_remaining() {
        settled.push(match (pairs.get_u64_le(), CloseCode(pairs.get_u32_le())) {
            (number, CloseCode::REFUSED) if mismatches & 1 == 1 => (number, CloseCode::MISMATCH),
            other => other,
        });
        mismatches >>= 1;
    }
    Ok(settled)
}

pub(crate) fn read_refusal(body: Bytes) -> Result<(CloseCode, String), FrameError> {
    let (code, reason) = split("a refusal", body)?;
    Ok((CloseCode(u32::from_le_bytes(code)), String::from_utf8_lossy(&reason).into_owned()))
}

#[cfg(test)]
mod tests;
