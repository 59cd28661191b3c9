//! Encodes the frames of the keyed lane, which carries the messages and requests that have an order key. The detail of
//! an outcome is here too, although any lane of messages may carry one back.
//!
//! The lane begins with [`lane`], and then carries one [`item`] after the other. Items are numbered implicitly, like
//! messages. The receiver writes back each outcome on the same stream, after its [`detail`] if it has one. [`item`] and
//! [`read_item`] must list the fields in the same order, and a new one goes after the checksum. The
//! previous release skips it and does not send it, so read it from `later`, after `take_headers`, with a default.
//! `HEAD_LEN` must stay, because a shorter head is an error.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster_transport::CloseCode;

use super::frame::FrameError;
use super::{
    ChecksumField, KIND_DETAIL, KIND_KEYED, KIND_KEYED_LANE, KIND_WITHDRAWAL, Pieces, byte, checksum_in, framed,
    in_pieces, len_of, numbered, split_head, take_headers, truncate_reason,
};
use crate::message::{Channel, Checksum, Headers, OrderKey, Priority};

/// The head of an item, without the length of its headers.
const HEAD_LEN: usize = 28;

/// The bits of an item's flags. The others are written as 0 and ignored.
const PACKED: u8 = 1;
const WITHDRAWABLE: u8 = 2;

/// A message or a request with a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) channel: Channel,
    pub(crate) priority: Priority,
    pub(crate) is_packed: bool,
    /// Whether it is a request that a [`withdrawal`] may follow.
    pub(crate) is_withdrawable: bool,
    /// A hash of the application's key. It is never 0: `from_raw` reads that as `u64::MAX`.
    pub(crate) key: OrderKey,
    /// The sender's stamp, in milliseconds.
    pub(crate) stamp: u64,
    /// The milliseconds until the caller stops waiting. It is 0 for a message and at least 1 for a request, and only
    /// that tells them apart.
    pub(crate) deadline_ms: u32,
    /// The longest reply that the sender reads. A longer one is refused by the receiver, because it would end the lane.
    pub(crate) reply_len_max: u32,
    pub(crate) headers: Headers,
    pub(crate) checksum: Option<Checksum>,
    pub(crate) body: Bytes,
}

/// Begins a keyed lane.
pub(crate) fn lane(series: u64) -> Bytes {
    framed(KIND_KEYED_LANE, &[&series.to_le_bytes()], &[])
}

pub(crate) fn item(item: &Item) -> Pieces {
    let mut head = [0; HEAD_LEN];
    let mut rest = &mut head[..];
    rest.put_u16_le(item.channel.0);
    rest.put_u8(byte(item.priority.index()));
    rest.put_u8(if item.is_packed { PACKED } else { 0 } | if item.is_withdrawable { WITHDRAWABLE } else { 0 });
    rest.put_u64_le(item.key.0.get());
    rest.put_u64_le(item.stamp);
    rest.put_u32_le(item.deadline_ms);
    rest.put_u32_le(item.reply_len_max);
    in_pieces(
        KIND_KEYED,
        &[&head, &len_of(&item.headers), ChecksumField::of(item.checksum).bytes()],
        &item.headers,
        &item.body,
    )
}

pub(crate) fn read_item(body: Bytes) -> Result<Item, FrameError> {
    let what = "an item with a key";
    let (head, mut later, mut body) = split_head::<HEAD_LEN>(what, body)?;
    let mut head = &head[..];
    let (channel, priority, flags) = (head.get_u16_le(), head.get_u8(), head.get_u8());
    Ok(Item {
        channel: Channel(channel),
        // A priority of a later version is read as the default one.
        priority: Priority::ALL.get(usize::from(priority)).copied().unwrap_or_default(),
        is_packed: flags & PACKED != 0,
        is_withdrawable: flags & WITHDRAWABLE != 0,
        key: OrderKey::from_raw(head.get_u64_le()),
        stamp: head.get_u64_le(),
        deadline_ms: head.get_u32_le(),
        reply_len_max: head.get_u32_le(),
        headers: take_headers(what, &mut later, &mut body)?,
        checksum: checksum_in(&later),
        body,
    })
}

/// Withdraws the request with this number. `read_number` reads it.
pub(crate) fn withdrawal(number: u64) -> Bytes {
    framed(KIND_WITHDRAWAL, &[&number.to_le_bytes()], &[])
}

/// As much of a reason as a detail may carry: the whole characters within `REASON_MAX` bytes.
pub(crate) fn reason(text: &str) -> Bytes {
    Bytes::copy_from_slice(truncate_reason(text))
}

/// Appends the reply to an item, or the reason why it was not taken.
pub(crate) fn detail(out: &mut BytesMut, number: u64, code: CloseCode, payload: &[u8], checksum: Option<Checksum>) {
    let Some(checksum) = checksum else { return numbered(out, KIND_DETAIL, &code.0.to_le_bytes(), number, payload) };
    let mut head = [0; 12];
    head[..4].copy_from_slice(&code.0.to_le_bytes());
    head[4..].copy_from_slice(&number.to_le_bytes());
    numbered(out, KIND_DETAIL, &head, checksum.raw(), payload);
}

/// The number of the message or item, its code, the reply or reason, and the checksum of a reply.
pub(crate) fn read_detail(body: Bytes) -> Result<(u64, CloseCode, Bytes, Option<Checksum>), FrameError> {
    let ([c0, c1, c2, c3, number @ ..], later, payload) = split_head::<12>("the detail of an outcome", body)?;
    Ok((u64::from_le_bytes(number), CloseCode(u32::from_le_bytes([c0, c1, c2, c3])), payload, checksum_in(&later)))
}
