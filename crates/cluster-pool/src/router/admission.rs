//! Reads the start of a client's request, so that `dispatch` can reserve its memory before the body is sent.
//!
//! A member limits its requests on each channel itself. A client cannot, because many processes may share its name, and
//! so one share of the memory. The receiver therefore charges a client's request to its channel too. All streams of a
//! client also share one window, which bodies that wait for memory must not use up. So a client sends only a little
//! ahead, and otherwise waits for its admission;
//! `peer/requests/exchange/own_stream.rs` has that side.

use std::io;

use cluster_transport::RecvHalf;

use crate::message::Channel;
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

/// The start of a client's request, whose frame is still in the reader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Announced {
    pub(super) channel: Channel,
    pub(super) len: usize,
    /// A client of 0.9.0 may send only the channel ahead.
    pub(super) timeout_ms: Option<u32>,
    /// Whether the client sends the rest only after its admission.
    pub(super) awaits_admission: bool,
}

/// Reads as far as the channel. Returns `None` if the stream does not begin with a request.
pub(super) async fn read_announcement(
    recv: &mut dyn RecvHalf,
    reader: &mut FrameBuffer,
    len_max: usize,
) -> Result<Option<Announced>, FrameError> {
    let front = reader.front(recv, len_max, wire::CHANNEL_END).await?;
    let awaits_admission = matches!(front, Some((wire::KIND_ADMISSION, 0..=wire::HEAD_LEN_MAX, _)));
    if awaits_admission {
        reader.skip();
    }
    match reader.front(recv, len_max, wire::CHANNEL_END).await? {
        Some((wire::KIND_REQUEST | wire::KIND_PACKED_REQUEST, len, front)) => {
            let timeout_ms = wire::timeout_of(front);
            Ok(wire::channel_of(front).map(|channel| Announced { channel, len, timeout_ms, awaits_admission }))
        }
        Some((found, ..)) if awaits_admission => Err(FrameError::Unexpected { found, wanted: "a request" }),
        None if awaits_admission => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        _ => Ok(None),
    }
}
