//! Decompresses the bodies of messages and requests, once there is memory for them.
//!
//! A packed body states its plain length. That is checked against the limit and reserved before anything is allocated,
//! so a small frame cannot expand into more than its sender may hold.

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

/// Unpacks a body. Waits for the memory that it needs, and releases the memory of the packed form afterwards.
pub(super) async fn unpack(
    room: SenderBudget<'_>,
    packed: Bytes,
    held: Option<Reservation>,
) -> Result<(Bytes, Option<Reservation>), FrameError> {
    let len = len_of(&packed)?;
    if compression::is_plain(&packed) {
        return Ok((compression::unpack(&packed).map_err(unreadable)?, held));
    }
    let mut room = if len > SHORT_LEN_MAX { Some(room.admit(len).await) } else { None };
    if let Some(room) = &mut room {
        room.cover(len).await;
    }
    let body = compression::unpack(&packed).map_err(unreadable)?;
    drop((packed, held));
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
    /// Returns an error message if it is not a valid request.
    pub(super) async fn read_packed(
        &self,
        link: &Link,
        body: Bytes,
        held: Option<Reservation>,
    ) -> Result<Unpacked, String> {
        let mut request = wire::read_request(body).map_err(|e| e.to_string())?;
        let (wanted, packed) = compression::split_request(&request.body);
        let len = compression::len_of(&packed)?;
        if len > self.read_budget().limits.message_len_max {
            return Ok(Unpacked::TooLong(len));
        }
        request.body = Bytes::new();
        let room = self.0.unpacked_budget.of(link, Share::Requests);
        let (body, held) = unpack(room, packed, held).await.map_err(|e| e.to_string())?;
        request.body = body;
        Ok(Unpacked::Request(request, wanted, held))
    }
}
