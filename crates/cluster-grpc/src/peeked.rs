//! A body whose first frames can be looked at without waiting for them or losing them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use http_body::Frame;
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;

use crate::metadata::PREFIX_LEN;

pub(crate) struct Peeked {
    ready: VecDeque<Result<Frame<Bytes>, Status>>,
    /// `None` after the end.
    rest: Option<Body>,
}

impl Peeked {
    /// Polls the body at most this many times.
    pub(crate) fn new(mut body: Body, polls: usize) -> Self {
        let mut ready = VecDeque::new();
        while ready.len() < polls && ready.back().is_none_or(Result::is_ok) {
            // What is ready must not depend on how much of its budget the task has left.
            match tokio::task::unconstrained(body.frame()).now_or_never() {
                Some(Some(frame)) => ready.push_back(frame),
                Some(None) => return Self { ready, rest: None },
                None => break,
            }
        }
        Self { ready, rest: Some(body) }
    }

    /// The whole body, if it is exactly one message.
    pub(crate) fn only_message(&self) -> Option<Bytes> {
        let bytes = self.ready.front()?.as_ref().ok()?.data_ref()?;
        let ([_is_compressed, len @ ..], message) = bytes.split_first_chunk::<PREFIX_LEN>()?;
        let is_whole = self.rest.is_none() && self.ready.len() == 1;
        (is_whole && u32::from_be_bytes(*len) as usize == message.len()).then(|| bytes.clone())
    }
}

impl http_body::Body for Peeked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match (self.ready.pop_front(), &mut self.rest) {
            (None, Some(rest)) => Pin::new(rest).poll_frame(cx),
            (frame, _) => Poll::Ready(frame),
        }
    }
}
