//! Decompresses the bodies of messages and requests, once there is memory for them.
//!
//! A packed body states its plain length. That is checked against the limit and reserved before anything is allocated,
//! so a small frame cannot expand into more than its sender may hold.
//!
//! The lanes of messages call [`unpack`], and `dispatch` calls [`Router::read_packed`] for a request. The plain body is
//! charged to the router's `unpacked_budget`, while the packed one still holds its part of `read_budget`. Two budgets
//! are needed: with one, packed bodies could fill it and then all wait for room to unpack.

use bytes::Bytes;

use super::Router;
use crate::flow::read_budget::{Reservation, SHORT_LEN_MAX, SenderBudget, Share};
use crate::link::Link;
use crate::message::{Compression, compression};
use crate::wire;
use crate::wire::frame::FrameError;

const fn unreadable(reason: String) -> FrameError {
    FrameError::Body { what: "a compressed body", reason }
}

/// The length after unpacking.
pub(super) fn len_of(packed: &Bytes) -> Result<usize, FrameError> {
    compression::len_of(packed).map_err(unreadable)
}

/// Unpacks a body, once `room` has the memory for it. The caller must have checked [`len_of`] against the limit.
///
/// `reservation` is that of the packed form. The returned one replaces it, and must be kept until the body is handled.
pub(super) async fn unpack(
    room: SenderBudget<'_>,
    packed: Bytes,
    reservation: Option<Reservation>,
) -> Result<(Bytes, Option<Reservation>), FrameError> {
    let len = len_of(&packed)?;
    // The packed format can also carry a body uncompressed, which needs no further memory.
    if compression::is_plain(&packed) {
        return Ok((compression::unpack(&packed).map_err(unreadable)?, reservation));
    }
    let mut room = if len > SHORT_LEN_MAX { Some(room.admit(len).await) } else { None };
    if let Some(room) = &mut room {
        room.cover(len).await;
    }
    // This computes on the current thread, and fails unless the result has exactly the stated length.
    let body = compression::unpack(&packed).map_err(unreadable)?;
    drop((packed, reservation));
    Ok((body, room))
}

/// A request that came packed.
pub(super) enum Unpacked {
    /// The request, the compression wanted for its reply, and the memory that it holds.
    Request(wire::RequestFrame, Option<Compression>, Option<Reservation>),
    /// The request would have this length, and is not unpacked.
    TooLong(usize),
}

impl Router {
    /// Decodes the frame of a packed request, and unpacks its body. Returns an error message if it is malformed.
    pub(super) async fn read_packed(
        &self,
        link: &Link,
        body: Bytes,
        reservation: Option<Reservation>,
    ) -> Result<Unpacked, String> {
        let mut request = wire::read_request(body).map_err(|e| e.to_string())?;
        let (wanted, packed) = compression::split_request(&request.body);
        let len = compression::len_of(&packed)?;
        if len > self.read_budget().limits.message_len_max {
            return Ok(Unpacked::TooLong(len));
        }
        // This reference would keep the packed bytes alive after `unpack` has released their reservation. The headers,
        // if there are any, are a slice of the same frame and still do.
        request.body = Bytes::new();
        let mut room = self.0.unpacked_budget.of(link, Share::Requests);
        room.channel = Some(request.channel);
        let (body, reservation) = unpack(room, packed, reservation).await.map_err(|e| e.to_string())?;
        request.body = body;
        Ok(Unpacked::Request(request, wanted, reservation))
    }
}
