//! The check of the fuzzer and of its test.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use cluster_manager::pool::transport::{CloseCode, RecvHalf};
use tokio::io::{AsyncRead, ReadBuf};

use crate::metadata::{self, TRAILERS};
use crate::receiving::{Received, Receiving};

struct Recorded(io::Cursor<Vec<u8>>);

impl AsyncRead for Recorded {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl RecvHalf for Recorded {
    fn stop(&mut self, _: CloseCode) {}
}

/// Returns whether the bytes are a response that ends with trailers. Its metadata must survive a round trip.
#[must_use]
pub fn response(bytes: &[u8]) -> bool {
    let mut receiving = Receiving::new(Box::new(Recorded(io::Cursor::new(bytes.to_vec()))));
    while let Poll::Ready(Ok(received)) = receiving.poll_next(&mut Context::from_waker(Waker::noop())) {
        let Received::Metadata(what, map) = received else { continue };
        let mut written = BytesMut::new();
        if metadata::framed(&mut written, what, &map).is_ok() {
            let again = metadata::unframed(written.freeze().slice(metadata::PREFIX_LEN..)).expect("it was written");
            assert!(again.iter().all(|(name, _)| map.contains_key(name)));
        }
        let _status = tonic::Status::from_header_map(&map);
        if what == TRAILERS {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    /// Metadata with `a: 1`, the message `hi`, and trailers with the status 0.
    const RESPONSE_OF_0_9_0: &[u8] =
        b"\x40\0\0\0\x05\x01a\x01\x001\0\0\0\0\x02hi\x80\0\0\0\x0f\x0bgrpc-status\x01\x000";
    const MESSAGE: &[u8] = b"\0\0\0\0\x02hi";

    #[test]
    fn a_call_has_the_bytes_of_0_9_0() {
        assert_eq!((crate::CHANNEL.0, metadata::PATH), (65_535, "grpc-path"));
        let map = |name: &str, value: &str| HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        let mut written = BytesMut::new();
        metadata::framed(&mut written, metadata::HEADERS, &map("a", "1")).unwrap();
        written.extend_from_slice(MESSAGE);
        metadata::framed(&mut written, TRAILERS, &map("grpc-status", "0")).unwrap();
        assert_eq!(written, RESPONSE_OF_0_9_0);

        let mut receiving = Receiving::new(Box::new(Recorded(io::Cursor::new(RESPONSE_OF_0_9_0.to_vec()))));
        let mut next = || match receiving.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(received)) => received,
            other => panic!("{other:?}"),
        };
        assert!(matches!(next(), Received::Metadata(metadata::HEADERS, map) if map["a"] == "1"));
        assert!(matches!(next(), Received::Messages(bytes) if bytes == MESSAGE));
        assert!(matches!(next(), Received::Metadata(TRAILERS, map) if map["grpc-status"] == "0"));
    }

    #[test]
    fn damaged_responses_are_read_or_refused() {
        outside_tools::check_parser("grpc", response);
    }
}
