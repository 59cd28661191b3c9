//! The checks that the fuzz targets run. They are here and not in the targets so that stable Rust can run the committed
//! corpus as an ordinary test.
//!
//! Each function takes arbitrary bytes, as a peer could send them. A decoder may reject them, but must not panic, and
//! what it accepts must survive a round trip where that is asserted. A new kind of frame gets an arm in `frame`. A
//! *hello* is the first message on a link, and *facts* are the features that it lists for its node.

use bytes::{Bytes, BytesMut};
use cluster_types::Facts;
use cluster_types::internal::envelope::HEADER_LEN;

use crate::flow::read_budget::MESSAGE_LEN_MAX;
use crate::message::compression;
use crate::wire;
use crate::wire::frame::FrameBuffer;

/// Reads the bytes as a hello, as a refusal and as facts. Each is decoded or rejected, and decoded facts must survive a
/// round trip.
pub fn hello(bytes: &[u8]) {
    wire::hello::try_read(bytes);
    if let Ok(facts) = Facts::decode(bytes) {
        assert_eq!(Facts::decode(&facts.encode()), Ok(facts));
    }
}

/// Reads the bytes as a stream of a data link: cuts them into frames, each of which is decoded or rejected.
pub fn frames(bytes: &[u8]) {
    let mut buffer = FrameBuffer::of(bytes);
    // The limit is the longest body, plus the fields and headers in front of it.
    while let Ok(Some((kind, body))) = buffer.take(MESSAGE_LEN_MAX + wire::HEAD_LEN_MAX) {
        frame(kind, body);
    }
}

/// Decodes the body of one frame. The writers in `wire` return a whole frame, so a round trip cuts off `HEADER_LEN`
/// bytes before it reads again. Other kinds are not checked.
fn frame(kind: u16, body: Bytes) {
    match kind {
        wire::KIND_LANE => drop(wire::read_lane(body)),
        wire::KIND_KEYED => drop(wire::keyed::read_item(body)),
        wire::KIND_DETAIL => drop(wire::keyed::read_detail(body)),
        wire::KIND_SETTLED => drop(wire::read_settled(body)),
        wire::KIND_REFUSAL => drop(wire::read_refusal(body)),
        wire::KIND_REPLY => drop(wire::read_reply(body)),
        wire::KIND_CHECKSUM => drop(wire::read_item_checksum(body)),
        wire::KIND_MESSAGE => {
            if let Ok((channel, headers, checksum, carried)) = wire::read_message(body) {
                let mut again = BytesMut::new();
                // A long body is returned instead of being appended.
                let long = wire::add_message(&mut again, wire::KIND_MESSAGE, channel, &headers, checksum, &carried);
                again.extend_from_slice(&long.unwrap_or_default());
                let again = again.freeze().slice(HEADER_LEN..);
                assert_eq!(wire::read_message(again).ok(), Some((channel, headers, checksum, carried)));
            }
        }
        wire::KIND_STREAM => {
            if let Ok(opened) = wire::read_stream(body) {
                assert_eq!(wire::read_stream(wire::stream(&opened).slice(HEADER_LEN..)).ok(), Some(opened));
            }
        }
        wire::KIND_REQUEST => {
            if let Ok(asked) = wire::read_request(body) {
                let again = wire::request_in_pieces(
                    wire::KIND_REQUEST,
                    asked.channel,
                    asked.deadline_ms,
                    &asked.headers,
                    asked.checksum,
                    &asked.body,
                );
                let again = Bytes::from(again.concat()).slice(HEADER_LEN..);
                assert_eq!(wire::read_request(again).ok(), Some(asked));
            }
        }
        // This checks only decompression, so the whole body is taken as packed, although a real frame has other fields
        // in front. Like the real readers, it checks the unpacked length first.
        wire::KIND_PACKED_MESSAGE | wire::KIND_PACKED_REQUEST | wire::KIND_PACKED_REPLY
            if compression::len_of(&body).is_ok_and(|len| len <= MESSAGE_LEN_MAX) =>
        {
            drop(compression::unpack(&body));
        }
        _ => {}
    }
}
