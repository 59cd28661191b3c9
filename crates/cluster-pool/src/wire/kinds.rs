//! The kinds of frames on data links. A new kind takes the number after the highest, and is added to [`is_known`] and
//! to `docs/dev/wire.md`. The previous release skips it on a lane, and refuses a stream that begins with it. So a kind
//! that must be understood goes only to peers whose hello says that they know it.
//!
//! The kind is a field of each frame's envelope. The comments below list the fields in their order on the wire. The
//! number 69 is not in use, so `is_known` leaves it out. The head of a frame with a typed value may end with that
//! value's checksum.

/// Begins a lane of messages: its priority and its series.
pub(crate) const KIND_LANE: u16 = 64;
/// A message on a lane: channel, length of the headers, headers, body. Its number is that of the previous message plus
/// one.
pub(crate) const KIND_MESSAGE: u16 = 65;
/// Sent back on a lane of messages: their outcomes, as pairs of number and code, 0 for taken. In those of 0.9.0, the
/// head may have a bit for each pair, which turns its code `REFUSED` into `MISMATCH`.
pub(crate) const KIND_SETTLED: u16 = 66;
/// Sent back on a lane of messages: it accepts nothing new.
pub(crate) const KIND_GOAWAY: u16 = 67;
/// A request: channel, milliseconds until its caller stops waiting, length of the headers, headers, body.
pub(crate) const KIND_REQUEST: u16 = 70;
/// The reply to a request.
pub(crate) const KIND_REPLY: u16 = 71;
/// The refusal of a request: code, text.
pub(crate) const KIND_REFUSAL: u16 = 72;
/// Begins a stream for a handler: channel, length of the headers, milliseconds until its caller stops waiting for its
/// end or 0, how many such streams the caller has open, headers. What follows belongs to the handler.
pub(crate) const KIND_STREAM: u16 = 73;
/// Begins one of the many streams of a large transfer: its index among them, from 1 up. The stream with index 0 begins
/// with `KIND_STREAM` instead.
pub(crate) const KIND_STRIPE: u16 = 74;

/// Begins a lane of requests. Replies and refusals on it have a number at the end of their heads, which the requester
/// has chosen; requests have it before the length of their headers.
pub(crate) const KIND_REQUESTS: u16 = 75;
/// The caller has given up a request: the request's number.
pub(crate) const KIND_GIVEN_UP: u16 = 76;

/// One item of a streaming call, which is a stream for a handler that carries typed values. It has no head, nor the
/// length of one. A refusal ends the call; its code is 0 after a success.
pub(crate) const KIND_ITEM: u16 = 77;

/// The number of the next message on a lane.
pub(crate) const KIND_NUMBER: u16 = 68;

/// A message whose body [is packed](crate::message::compression).
pub(crate) const KIND_PACKED_MESSAGE: u16 = 78;
/// A request whose body is packed. One more byte before the body says how its reply may be packed.
pub(crate) const KIND_PACKED_REQUEST: u16 = 79;
/// A reply whose body is packed.
pub(crate) const KIND_PACKED_REPLY: u16 = 80;

/// Sent back before the `KIND_SETTLED` of a message: code, number, and the reason for a refusal or the reply to a
/// request with a key.
pub(crate) const KIND_DETAIL: u16 = 81;
/// The stamp of the requests that follow.
pub(crate) const KIND_STAMP: u16 = 82;
/// Begins the lane for messages and requests with keys: its series.
pub(crate) const KIND_KEYED_LANE: u16 = 83;
/// A message or a request on that lane. `keyed::item` has its fields.
pub(crate) const KIND_KEYED: u16 = 84;
/// On that lane: the number of a request whose caller has gone.
pub(crate) const KIND_WITHDRAWAL: u16 = 85;
/// Before a client's request: the client sends only a part of it until this frame comes back, which says that the
/// server has the memory for it. It has no fields.
pub(crate) const KIND_ADMISSION: u16 = 86;
/// In a streaming call: the checksum of the items that follow.
pub(crate) const KIND_CHECKSUM: u16 = 87;
/// On a lane of requests: a stream for a handler, with all of its input. It has the fields of a request there, with 0
/// milliseconds for no deadline.
pub(crate) const KIND_LANE_STREAM: u16 = 88;

/// Whether this version knows a kind. An unknown kind belongs to a later version; a known one is a protocol error where
/// it is not expected.
pub(crate) const fn is_known(kind: u16) -> bool {
    matches!(kind, KIND_LANE..=KIND_NUMBER | KIND_REQUEST..=KIND_LANE_STREAM)
}
