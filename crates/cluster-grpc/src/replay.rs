//! Keeps what a request has sent so far, for another server if the first one refuses the call without looking at it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cluster_manager::types::internal::sync::Mutex;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

/// A request is no longer kept if it goes on after this many bytes. A member that refuses a call reads nothing, so it
/// takes no more than the window of a stream; one that has taken much more is handling the call.
const KEPT_MAX: usize = 4 * 1024 * 1024;

/// A request that can be sent from its start again, until this is dropped.
pub(crate) struct Replay(Arc<Mutex<Request>>);

/// Locked for one poll of the body.
struct Request {
    /// What has not been read yet.
    rest: Body,
    /// All that has been read, unless it is no longer kept.
    kept: Option<Vec<Bytes>>,
    kept_len: usize,
    /// The number of the attempt that may read `rest`.
    attempt: usize,
}

impl Replay {
    pub(crate) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(Request { rest: body, kept: Some(Vec::new()), kept_len: 0, attempt: 0 })))
    }

    /// Whether [`again`](Self::again) would return the request.
    pub(crate) fn is_kept(&self) -> bool {
        self.0.lock().kept.is_some()
    }

    /// The whole request, if that is still possible. The bodies returned earlier yield nothing new.
    pub(crate) fn again(&self) -> Option<Body> {
        let mut request = self.0.lock();
        let read = request.kept.clone()?.into_iter();
        request.attempt += 1;
        Some(Body::new(Attempt { number: request.attempt, read, request: Arc::clone(&self.0) }))
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        self.0.lock().kept = None;
    }
}

struct Attempt {
    number: usize,
    /// What earlier attempts have read.
    read: std::vec::IntoIter<Bytes>,
    request: Arc<Mutex<Request>>,
}

impl http_body::Body for Attempt {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(bytes) = self.read.next() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let request = &mut *self.request.lock();
        if request.attempt != self.number {
            return Poll::Ready(Some(Err(Status::cancelled("the call has gone to another server"))));
        }
        let frame = ready!(Pin::new(&mut request.rest).poll_frame(cx));
        match (frame.as_ref().map(|frame| frame.as_ref().ok().and_then(Frame::data_ref)), &mut request.kept) {
            // A body must not be polled after its end.
            (None, _) => request.rest = Body::empty(),
            (Some(Some(bytes)), Some(kept)) if request.kept_len <= KEPT_MAX => {
                request.kept_len += bytes.len();
                kept.push(bytes.clone());
            }
            _ => request.kept = None,
        }
        Poll::Ready(frame)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    fn replay(lens: &[usize]) -> Replay {
        let frames: Vec<_> = lens.iter().map(|len| Ok::<_, Status>(Frame::data(Bytes::from(vec![0; *len])))).collect();
        Replay::new(Body::new(StreamBody::new(stream::iter(frames))))
    }

    fn next(body: &mut Body) -> Option<Result<usize, Status>> {
        let frame = body.frame().now_or_never().expect("it is ready")?;
        Some(frame.map(|frame| frame.into_data().expect("data").len()))
    }

    #[test]
    fn only_the_last_attempt_reads_on_and_it_gets_everything() {
        let replay = replay(&[1, 2, 3]);
        let mut first = replay.again().unwrap();
        assert_eq!(next(&mut first).unwrap().unwrap(), 1);
        let mut second = replay.again().unwrap();
        drop(replay);
        assert!(next(&mut first).unwrap().is_err());
        assert_eq!(std::iter::from_fn(|| next(&mut second)).map(Result::unwrap).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_long_upload_is_not_kept() {
        let replay = replay(&[KEPT_MAX + 1, 1]);
        next(&mut replay.again().unwrap());
        let mut second = replay.again().expect("one message of any length is");
        while next(&mut second).is_some() {}
        assert!(replay.again().is_none());
    }
}
