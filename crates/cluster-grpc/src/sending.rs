//! Writes a request or a response. Small frames that are ready at the same time are sent together.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use cluster_manager::pool::transport::SendHalf;
use http::HeaderMap;
use http_body::{Body as _, Frame};
use tokio::io::AsyncWriteExt;
use tonic::Status;
use tonic::body::Body;

/// Longer frames are written directly. Shorter ones are collected, as long as more follow without a pause.
const COPIED_MAX: usize = 16 * 1024;

/// Why a body was not sent completely.
pub(crate) enum Unsent {
    /// The producer of the body reported an error.
    Failed(Status),
    /// The peer no longer reads the body.
    Unread(io::Error),
}

impl From<io::Error> for Unsent {
    fn from(error: io::Error) -> Self {
        Self::Unread(error)
    }
}

/// Writes `out`, then a body, and returns the body's trailers. Some bytes may remain in `out`.
pub(crate) async fn send(send: &mut dyn SendHalf, out: &mut BytesMut, mut body: Body) -> Result<HeaderMap, Unsent> {
    loop {
        // Frames that are ready now are sent together.
        let at_once = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
        let frame = match at_once {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                write(send, out).await?;
                // A call that has begun on the request lane holds its response back until this.
                send.flush().await?;
                poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
                    Poll::Ready(frame) => Poll::Ready(Ok(frame)),
                    // The body may produce nothing for a long time, so also watch whether the peer has stopped reading.
                    Poll::Pending => send.poll_stopped(cx).map(|_| Err(io::Error::from(io::ErrorKind::BrokenPipe))),
                })
                .await?
            }
        };
        let Some(frame) = frame else { return Ok(HeaderMap::new()) };
        match frame.map_err(Unsent::Failed)?.into_data().map_err(Frame::into_trailers) {
            Ok(data) => put(send, out, data).await?,
            Err(Ok(trailers)) => return Ok(trailers),
            // A frame is either data or trailers.
            Err(Err(_)) => {}
        }
    }
}

async fn put(send: &mut dyn SendHalf, out: &mut BytesMut, data: Bytes) -> io::Result<()> {
    if out.len() + data.len() <= COPIED_MAX {
        out.extend_from_slice(&data);
        return Ok(());
    }
    write(send, out).await?;
    send.write_shared(data).await
}

pub(crate) async fn write(send: &mut dyn SendHalf, out: &mut BytesMut) -> io::Result<()> {
    if !out.is_empty() {
        send.write_all(&out.split()).await?;
    }
    Ok(())
}
