//! The check of the fuzzer and of its test.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use cluster_manager::pool::CloseCode;
use cluster_manager::pool::transport::RecvHalf;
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
    #[test]
    fn damaged_responses_are_read_or_refused() {
        outside_tools::check_parser("grpc", super::response);
    }
}
