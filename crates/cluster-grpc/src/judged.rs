//! The body of a response to a client, which reports what it shows about its host.
//!
//! Headers show nothing, because a service sends them before it does a stream's work. So the first message counts as a
//! success, which is all that an endless stream can show, and the end counts by its status.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cluster_manager::pool::client::CallOutcome;
use cluster_manager::pool::internal::LateOutcome;
use futures_util::FutureExt;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::BodyExt;
use tonic::{Code, Status};

use crate::call::Answer;
use crate::status;

type NextFrame = Result<Frame<Bytes>, Status>;

pub(crate) struct Judged {
    /// The frame that has arrived with the headers.
    first: Option<NextFrame>,
    answer: Answer,
    progress: Progress,
    late: LateOutcome,
}

/// How much of the response has been judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Headers,
    Messages,
    End,
}

impl Judged {
    /// Wraps a response, and returns the outcome that it shows without waiting, which is `None` after mere headers. The
    /// caller reports that outcome, and the body reports later ones.
    pub(crate) fn wrap(
        response: http::Response<Answer>,
        late: LateOutcome,
    ) -> (http::Response<Self>, Option<CallOutcome>) {
        let (parts, answer) = response.into_parts();
        let mut body = Self { first: None, answer, progress: Progress::Headers, late };
        let outcome = if let Some(code) = code_in(&parts.headers) {
            body.progress = Progress::End;
            Some(status::outcome_of_answer(code))
        } else {
            // What is ready must not depend on how much of its budget the task has left.
            let first = tokio::task::unconstrained(body.answer.frame()).now_or_never().flatten();
            let outcome = first.as_ref().and_then(|frame| body.judge(frame));
            body.first = first;
            outcome
        };
        (http::Response::from_parts(parts, body), outcome)
    }

    /// Whether the server has asked not to retry the call: its pushback is anything but a number of milliseconds.
    pub(crate) fn forbids_retry(response: &http::Response<Self>) -> bool {
        let trailers = response.body().first.as_ref().and_then(|frame| frame.as_ref().ok()?.trailers_ref());
        let pushback = trailers.unwrap_or_else(|| response.headers()).get("grpc-retry-pushback-ms");
        pushback.is_some_and(|value| !value.to_str().is_ok_and(|millis| millis.parse::<u64>().is_ok()))
    }

    /// What a frame shows about the host, unless the earlier frames have shown that already.
    fn judge(&mut self, frame: &NextFrame) -> Option<CallOutcome> {
        let (progress, outcome) = match frame.as_ref().map(Frame::trailers_ref) {
            _ if self.progress == Progress::End => return None,
            Ok(None) => (Progress::Messages, CallOutcome::Succeeded),
            Ok(Some(trailers)) => (Progress::End, status::outcome_of_answer(code_in(trailers).unwrap_or(Code::Ok))),
            // A stream with nothing to say ends by its caller's timeout too.
            Err(status) if status.code() == Code::DeadlineExceeded => (Progress::End, CallOutcome::Inconclusive),
            Err(_) => (Progress::End, self.answer.failure()),
        };
        let has_succeeded = std::mem::replace(&mut self.progress, progress) == Progress::Messages;
        (!has_succeeded || outcome != CallOutcome::Succeeded).then_some(outcome)
    }
}

impl http_body::Body for Judged {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<NextFrame>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(first));
        }
        let frame = ready!(Pin::new(&mut self.answer).poll_frame(cx));
        if let Some(outcome) = frame.as_ref().and_then(|frame| self.judge(frame)) {
            self.late.judge_host(outcome);
            if outcome != CallOutcome::Succeeded {
                self.late.count_failure();
            }
        }
        Poll::Ready(frame)
    }
}

fn code_in(metadata: &HeaderMap) -> Option<Code> {
    Some(Code::from_bytes(metadata.get("grpc-status")?.as_bytes()))
}
