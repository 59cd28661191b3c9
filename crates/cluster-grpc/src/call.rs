//! One call on one stream, as its client sees it. The two directions end independently, as over HTTP/2: a request
//! goes on after its response is complete or was dropped. A failure of either ends both.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cluster_manager::pool::Spawner;
use cluster_manager::pool::client::CallOutcome;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::transport::{CloseCode, RecvHalf, SendHalf};
use cluster_manager::types::internal::sync::Mutex;
use http_body::Frame;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;

use crate::receiving::{Received, Receiving};
use crate::sending::{self, Unsent};
use crate::{metadata, status};

/// How long the last requests of a call whose response was dropped may take to arrive, before the call is cancelled.
const LINGER: Duration = Duration::from_secs(1);

/// Why a call got no response.
pub(crate) struct Unanswered {
    pub(crate) status: Status,
    /// The member has not looked at the call.
    pub(crate) refused: bool,
    /// What this shows about the host. A timeout is among the failures.
    pub(crate) outcome: CallOutcome,
}

/// Sends a request, and waits for the headers of its response. Dropping the future cancels the call.
pub(crate) async fn call(
    spawner: &dyn Spawner,
    LinkStream { send, recv }: LinkStream,
    body: Body,
    ends: Option<Instant>,
) -> Result<http::Response<Answer>, Unanswered> {
    let reading = Shared::new(recv, ends);
    let mut sending: Sending = Box::pin(send_body(send, body, reading.clone()));
    // Most requests have been sent completely by now. The rest of a longer one is sent while the response arrives.
    let (go_on, answer_dropped) = oneshot::channel();
    if poll_fn(|cx| Poll::Ready(sending.as_mut().poll(cx))).await.is_pending() {
        spawner.spawn(Box::pin(send_rest(sending, reading.clone(), answer_dropped)));
    }
    response(reading, Some(go_on)).await
}

/// The same for a call whose whole request has been sent.
pub(crate) async fn call_without_request(
    recv: Box<dyn RecvHalf>,
    ends: Option<Instant>,
) -> Result<http::Response<Answer>, Unanswered> {
    response(Shared::new(recv, ends), None).await
}

async fn response(reading: Shared, go_on: Option<oneshot::Sender<()>>) -> Result<http::Response<Answer>, Unanswered> {
    let status = match poll_fn(|cx| reading.0.lock().poll_received(cx)).await {
        Ok(Received::Metadata(metadata::HEADERS, headers)) => {
            let mut response = http::Response::new(Answer { reading, go_on });
            *response.headers_mut() = headers;
            return Ok(response);
        }
        Ok(other) => Status::internal(format!("a response begins with {other:?}")),
        Err(status) => status,
    };
    let refused = reading.0.lock().receiving.as_ref().is_ok_and(Receiving::was_refused);
    Err(Unanswered { status, refused, outcome: reading.failure() })
}

/// A request that is being sent. Returns its stream if all of it was.
type Sending = Pin<Box<dyn Future<Output = Option<Box<dyn SendHalf>>> + Send>>;

async fn send_body(mut send: Box<dyn SendHalf>, body: Body, reading: Shared) -> Option<Box<dyn SendHalf>> {
    let mut out = BytesMut::new();
    let sent = sending::send(&mut *send, &mut out, body).await;
    let flushed = match sent {
        // A request has no trailers.
        Ok(_) => sending::write(&mut *send, &mut out).await.map_err(Unsent::from),
        Err(unsent) => Err(unsent),
    };
    match flushed {
        Ok(()) => {
            send.finish();
            return Some(send);
        }
        Err(Unsent::Failed(status)) => {
            reading.fail(status);
            send.reset(CloseCode::CANCELLED);
        }
        // The response says why, or it arrived before the whole request was read.
        Err(Unsent::Unread(_)) => {}
    }
    None
}

async fn send_rest(mut sending: Sending, reading: Shared, answer_dropped: oneshot::Receiver<()>) {
    tokio::select! {
        biased;
        go_on = answer_dropped => if go_on.is_err() { return },
        _ = &mut sending => return,
    }
    // Unread replies would fill the window, and stop a service that answers each request.
    let discard = async {
        while poll_fn(|cx| reading.0.lock().poll_frame(cx)).await.transpose()?.is_some() {}
        Ok::<_, Status>(())
    };
    let deliver = async {
        if let Some(mut send) = sending.await {
            let _ = tokio::time::timeout(LINGER, poll_fn(|cx| send.poll_stopped(cx))).await;
        }
    };
    tokio::select! {
        biased;
        Err(_failed) = discard => {}
        () = deliver => {}
    }
}

/// The response, for its reader and for the task that sends the request. The service is cancelled when both have
/// dropped it. Locked for one poll.
#[derive(Clone)]
struct Shared(Arc<Mutex<Reading>>);

impl Shared {
    fn new(recv: Box<dyn RecvHalf>, ends: Option<Instant>) -> Self {
        let ends = ends.map(|ends| Box::pin(tokio::time::sleep_until(ends)));
        Self(Arc::new(Mutex::new(Reading { receiving: Ok(Receiving::new(recv)), ends, reader: None, over: false })))
    }

    /// What it shows about the host if the call has failed. A request that could not be produced shows nothing.
    fn failure(&self) -> CallOutcome {
        self.0.lock().receiving.as_ref().map_or(CallOutcome::Inconclusive, Receiving::failure)
    }

    /// Cancels the service, which may not be reading the request, and tells the reader why.
    fn fail(&self, status: Status) {
        let mut reading = self.0.lock();
        reading.receiving = Err(status);
        let reader = reading.reader.take();
        drop(reading);
        reader.into_iter().for_each(Waker::wake);
    }
}

struct Reading {
    /// The stream, or why the request could not be sent completely.
    receiving: Result<Receiving, Status>,
    ends: Option<Pin<Box<Sleep>>>,
    reader: Option<Waker>,
    /// The trailers have arrived, or the call has failed.
    over: bool,
}

impl Reading {
    fn poll_received(&mut self, cx: &mut Context<'_>) -> Poll<Result<Received, Status>> {
        let receiving = self.receiving.as_mut().map_err(|status| status.clone())?;
        if let Poll::Ready(received) = receiving.poll_next(cx) {
            return Poll::Ready(received);
        }
        self.reader = Some(cx.waker().clone());
        let Some(ends) = &mut self.ends else { return Poll::Pending };
        ready!(ends.as_mut().poll(cx));
        Poll::Ready(Err(status::late()))
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.over {
            return Poll::Ready(None);
        }
        let received = ready!(self.poll_received(cx));
        self.over = !matches!(received, Ok(Received::Messages(_)));
        Poll::Ready(Some(match received {
            Ok(Received::Messages(bytes)) => Ok(Frame::data(bytes)),
            Ok(Received::Metadata(metadata::TRAILERS, trailers)) => Ok(Frame::trailers(trailers)),
            Ok(other) => Err(Status::internal(format!("a response continues with {other:?}"))),
            Err(status) => Err(status),
        }))
    }
}

/// The body of a response.
pub(crate) struct Answer {
    reading: Shared,
    /// Lets the request go on without this reader. Dropping it unused stops the request.
    go_on: Option<oneshot::Sender<()>>,
}

impl Answer {
    /// What the error that this body has returned shows about the host. A timeout is among the failures.
    pub(crate) fn failure(&self) -> CallOutcome {
        self.reading.failure()
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if let Some(go_on) = self.go_on.take() {
            // The request may be complete.
            let _ = go_on.send(());
        }
    }
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(self.reading.0.lock().poll_frame(cx));
        if let Some(Err(_)) = frame {
            self.go_on = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.reading.0.lock().over
    }
}
