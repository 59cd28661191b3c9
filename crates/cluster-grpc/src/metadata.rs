//! The wire format of metadata: the headers of a request and of its response, and the trailers.
//!
//! ```text
//! request:   headers of the stream (`grpc-path`, metadata) | messages
//! response:  HEADERS, length, metadata | messages | TRAILERS, length, metadata
//! ```
//!
//! Messages have gRPC's own format: a byte that says whether the message is compressed, its length (u32, big-endian),
//! and its data. Metadata has the same format with a different first byte; for trailers, it is that of
//! [gRPC-Web](https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-WEB.md).
#![deny(clippy::cast_possible_truncation)]

use bytes::{BufMut, Bytes, BytesMut};
use cluster_manager::Headers;
use cluster_manager::pool::internal::HEADERS_LEN_MAX;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Length of the prefix of each message and each block of metadata: its kind and its length.
pub(crate) const PREFIX_LEN: usize = 5;

/// The first byte of metadata before the messages, and of the trailers after them.
pub(crate) const HEADERS: u8 = 0x40;
pub(crate) const TRAILERS: u8 = 0x80;

/// The header that contains the path of the method. gRPC reserves names with this prefix.
pub(crate) const PATH: &str = "grpc-path";

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// Headers that HTTP/2 needs and a link does not.
fn is_http2_only(name: &HeaderName, value: &HeaderValue) -> bool {
    *name == TE || (*name == CONTENT_TYPE && value == GRPC)
}

pub(crate) fn write(headers: &mut Headers, map: &HeaderMap) -> Result<(), Status> {
    for (name, value) in map.iter().filter(|(name, value)| !is_http2_only(name, value)) {
        let added = headers.append(name.as_str(), value.as_bytes());
        added.map_err(|e| Status::resource_exhausted(format!("this metadata cannot be sent: {e}")))?;
    }
    Ok(())
}

pub(crate) fn read(headers: &Headers) -> Result<HeaderMap, Status> {
    let mut map = HeaderMap::with_capacity(8);
    for (name, value) in headers.iter().filter(|(name, _)| *name != PATH) {
        let malformed = |_| Status::internal(format!("the metadata {name:?} cannot be read"));
        let value = HeaderValue::from_bytes(value).map_err(|e| malformed(e.to_string()))?;
        map.append(HeaderName::from_bytes(name.as_bytes()).map_err(|e| malformed(e.to_string()))?, value);
    }
    map.entry(CONTENT_TYPE).or_insert(GRPC);
    // tonic panics on details that are not in base64. The status is of use without them.
    if map.get(Status::GRPC_STATUS_DETAILS).is_some_and(|details| !is_base64(details)) {
        map.remove(Status::GRPC_STATUS_DETAILS);
    }
    Ok(map)
}

/// By tonic's own decoder.
fn is_base64(value: &HeaderValue) -> bool {
    let metadata = MetadataMap::from_headers(HeaderMap::from_iter([(Status::GRPC_STATUS_DETAILS, value.clone())]));
    metadata.get_bin(Status::GRPC_STATUS_DETAILS.as_str()).is_some_and(|value| value.to_bytes().is_ok())
}

/// Writes metadata as it is sent between messages.
pub(crate) fn framed(out: &mut BytesMut, what: u8, map: &HeaderMap) -> Result<(), Status> {
    let mut headers = Headers::new();
    write(&mut headers, map)?;
    let bytes = headers.as_bytes();
    out.put_u8(what);
    out.put_u32(u32::try_from(bytes.len()).expect("headers have at most 8 KiB"));
    out.extend_from_slice(bytes);
    Ok(())
}

/// Like [`framed`], for metadata that may end a call. A status that is too long keeps its code: it loses its details,
/// and then the end of its message. Only other metadata that is too long is an error.
pub(crate) fn framed_with_status(out: &mut BytesMut, what: u8, mut map: HeaderMap) -> Result<(), Status> {
    if framed(out, what, &map).is_ok() {
        return Ok(());
    }
    map.remove(Status::GRPC_STATUS_DETAILS);
    if let Some(message) = map.get_mut(Status::GRPC_MESSAGE).map(|it| std::mem::replace(it, HeaderValue::from(0))) {
        let mut rest = Headers::new();
        write(&mut rest, &map)?;
        // One byte stands for the message among the rest.
        map.insert(Status::GRPC_MESSAGE, shortened(message, HEADERS_LEN_MAX - rest.as_bytes().len() + 1));
    }
    framed(out, what, &map)
}

/// As many whole characters of a percent-encoded message as fit into `len_max` bytes, with a mark if some are missing.
fn shortened(message: HeaderValue, len_max: usize) -> HeaderValue {
    const MARK: &[u8] = b"...";
    let encoded = message.as_bytes();
    if encoded.len() <= len_max {
        return message;
    }
    let begins_character = |at: &usize| {
        let is_in_escape = encoded[at.saturating_sub(2)..*at].contains(&b'%');
        // UTF-8 continues a character with the bytes 0x80 to 0xBF.
        let continues = matches!(encoded[*at..], [b'%', b'8' | b'9' | b'A' | b'B' | b'a' | b'b', ..]);
        !is_in_escape && !continues
    };
    let end = len_max.checked_sub(MARK.len()).and_then(|room| (0..=room).rev().find(begins_character));
    let kept = end.map(|end| [&encoded[..end], MARK].concat()).unwrap_or_default();
    HeaderValue::from_bytes(&kept).expect("it is a part of a valid value")
}

pub(crate) fn unframed(bytes: Bytes) -> Result<HeaderMap, Status> {
    let headers = Headers::from_bytes(bytes).ok_or_else(|| Status::internal("the received metadata is malformed"))?;
    read(&headers)
}
