//! The calling side of a client, which is not a member: calls through a [`ConnectionManager`].
//!
//! A call counts towards the load and health of its host until its response begins. A stream may then stay open for
//! hours, and would keep all other calls away from a sound host if it still counted.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::client::{CallOutcome, MaybeUnsent, RetryError};
use cluster_manager::pool::{ClientError, ManagedConnection};
use cluster_manager::types::sync::Mutex;
use cluster_manager::{ConnectionManager, Headers, LinkStream, MessageError, Retry};
use http_body_util::{BodyExt, Full};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use crate::call::{Unanswered, call};
use crate::client::{head, timeout};
use crate::opening::CONNECT_TIMEOUT;
use crate::peeked::Peeked;
use crate::{CHANNEL, status};

/// A call whose requests still stream after this time stops counting, because its host owes no answer yet. The client
/// holds no shorter silence against a host.
const UPLOAD_COUNTED_MAX: Duration = Duration::from_millis(250);

type Response = http::Response<Body>;

/// Sends each call of a generated client to the host that a [`ConnectionManager`] chooses. Cheap to clone, and always ready.
///
/// A stream that fails after its response has begun does not count against its server. Nor does one that fails after an
/// upload of more than 250 ms. Streamed requests are never retried, and are not in the client's metrics.
#[derive(Debug, Clone)]
pub struct ClientChannel {
    client: ConnectionManager,
}

/// A channel for a client of the cluster: `GreeterClient::new(client_channel(&client))`. The servers must
/// [open the service to clients](crate::Services::open_to_clients).
///
/// A request that consists of one message when the call begins is retried as with [`Retry::WhenUnsent`]: only if no
/// service has seen it. Any other request is a stream, and is sent once.
///
/// | | the request is one message | the request is a stream |
/// |---|---|---|
/// | `Request::set_timeout` covers | the whole call | the whole call |
/// | the client's deadline covers | everything until the response begins | connecting |
/// | it counts in `ConnectionManager::metrics` | yes | no |
///
/// A call counts towards its server's load and health until the response begins, or for only 250 ms if its requests are
/// still streaming then. So a long stream keeps no calls away from its server, and its later failure does not count.
///
/// Each call takes one of the 100 streams of a connection until it ends, also a unary one. It goes to a server that has
/// one free, or else waits for one.
///
/// `UNKNOWN`, `INTERNAL`, `UNAVAILABLE`, `UNIMPLEMENTED`, `RESOURCE_EXHAUSTED`, `DEADLINE_EXCEEDED` and `DATA_LOSS`
/// from a service count as errors of its server. Any other status, such as `NOT_FOUND`, counts as a served call.
#[must_use]
pub fn client_channel(client: &ConnectionManager) -> ClientChannel {
    ClientChannel { client: client.clone() }
}

impl Service<http::Request<Body>> for ClientChannel {
    type Response = Response;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Status>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let client = self.client.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let timeout = timeout(&parts.headers)?;
            let ends = timeout.map(|span| Instant::now() + span);
            let call = Call { client, headers: head(&parts)?, timeout, ends, stream_wait: Mutex::default() };
            let answered = call.send(body);
            let result = match ends {
                Some(ends) => {
                    tokio::time::timeout_at(ends, answered).await.unwrap_or_else(|_elapsed| Err(status::late()))
                }
                None => answered.await,
            };
            result.map_err(|status| call.explain(status))
        })
    }
}

struct Call {
    client: ConnectionManager,
    headers: Headers,
    timeout: Option<Duration>,
    ends: Option<Instant>,
    /// The server and the limit on streams that the last attempt has waited for, unless it then got its stream.
    stream_wait: Mutex<Option<String>>,
}

/// How one attempt has ended, for its caller and for its host.
struct Attempt {
    result: Result<Response, Status>,
    outcome: CallOutcome,
    is_unsent: bool,
}

impl MaybeUnsent for Box<Attempt> {
    fn is_unsent(&self) -> bool {
        self.is_unsent
    }
}

impl Call {
    async fn send(&self, body: Body) -> Result<Response, Status> {
        // One poll finds the message, and a second the end.
        let body = Peeked::new(body, 2);
        match body.only_message() {
            Some(message) => self.send_message(&message).await,
            None => self.send_stream(body).await,
        }
    }

    async fn send_message(&self, message: &Bytes) -> Result<Response, Status> {
        let operation = |connection: Arc<ManagedConnection>| async move {
            let stream = self.open(&connection).await.inspect_err(|failed| connection.note_outcome(failed.outcome))?;
            let attempt = self.exchange(stream, Body::new(Full::new(message.clone()))).await;
            connection.note_outcome(attempt.outcome);
            if attempt.outcome == CallOutcome::Succeeded { Ok(attempt) } else { Err(Box::new(attempt)) }
        };
        match self.client.execute_with_retry(Retry::WhenUnsent, operation).await {
            Ok(attempt) => attempt.result,
            Err(RetryError::Operation { source, .. }) => source.result,
            Err(RetryError::NoConnection { source, .. }) => Err(unconnected(&source)),
            Err(error @ RetryError::Deadline { .. }) => Err(Status::deadline_exceeded(error.to_string())),
            Err(error) => Err(Status::unknown(error.to_string())),
        }
    }

    async fn send_stream(&self, body: Peeked) -> Result<Response, Status> {
        let connection = self.client.get_connection().await.map_err(|error| unconnected(&error))?;
        let tracked = connection.track();
        let stream = match self.open(&connection).await {
            Ok(stream) => stream,
            Err(failed) => {
                tracked.finish(failed.outcome);
                return failed.result;
            }
        };
        // The body is dropped when all of it has been sent.
        let in_body = Arc::new(());
        let uploading = Arc::downgrade(&in_body);
        let body = body.map_frame(move |frame| {
            let _kept = &in_body;
            frame
        });
        let mut exchange = pin!(self.exchange(stream, Body::new(body)));
        let attempt = match tokio::time::timeout(UPLOAD_COUNTED_MAX, &mut exchange).await {
            Ok(attempt) => attempt,
            Err(_elapsed) if uploading.strong_count() == 0 => exchange.await,
            Err(_elapsed) => {
                let note_success = tracked.set_aside();
                drop(connection);
                let attempt = exchange.await;
                (attempt.outcome == CallOutcome::Succeeded).then(note_success);
                return attempt.result;
            }
        };
        tracked.finish(attempt.outcome);
        attempt.result
    }

    async fn open(&self, connection: &ManagedConnection) -> Result<LinkStream, Box<Attempt>> {
        let timeout = self.time_left().unwrap_or(CONNECT_TIMEOUT);
        let wait = connection.stream_limit_reached().map(|limit| format!("{}: {limit}", connection.node()));
        *self.stream_wait.lock() = wait;
        let opened = connection.open_stream(CHANNEL, self.headers.clone(), self.ends, timeout).await;
        opened.inspect(|_| *self.stream_wait.lock() = None).map_err(|error| {
            let (outcome, is_unsent) = (CallOutcome::of_error(&error), error.is_unsent());
            let status = match self.time_left() {
                Some(Duration::ZERO) => Status::deadline_exceeded(error.to_string()),
                _ => status::unopened(&MessageError::Peer(error)),
            };
            Box::new(Attempt { result: Err(status), outcome, is_unsent })
        })
    }

    async fn exchange(&self, stream: LinkStream, body: Body) -> Attempt {
        let began = Instant::now();
        match call(self.client.spawner(), stream, body, self.ends).await {
            Ok(response) => {
                let response = response.map(|body| Peeked::new(body, 1));
                let code = |map: &http::HeaderMap| Some(Code::from_bytes(map.get("grpc-status")?.as_bytes()));
                let code = code(response.headers()).or_else(|| code(response.body().only_trailers()?));
                let outcome = status::outcome_of_answer(code.unwrap_or(Code::Ok));
                Attempt { result: Ok(response.map(Body::new)), outcome, is_unsent: false }
            }
            Err(Unanswered { status, refused, outcome }) => {
                let outcome = match (outcome, status.code()) {
                    (CallOutcome::Failed, Code::DeadlineExceeded) => {
                        CallOutcome::TimedOut(self.timeout.unwrap_or_else(|| began.elapsed()))
                    }
                    _ => outcome,
                };
                Attempt { result: Err(status), outcome, is_unsent: refused }
            }
        }
    }

    /// Names the limit if a deadline has ended the wait for a stream. The timers of deadlines do not know the cause.
    fn explain(&self, status: Status) -> Status {
        match self.stream_wait.lock().take() {
            Some(wait) if status.code() == Code::DeadlineExceeded => {
                Status::deadline_exceeded(format!("the deadline passed while the call waited for a stream to {wait}"))
            }
            _ => status,
        }
    }

    fn time_left(&self) -> Option<Duration> {
        self.ends.map(|ends| ends.saturating_duration_since(Instant::now()))
    }
}

fn unconnected(error: &ClientError) -> Status {
    match error {
        ClientError::Deadline { .. } => Status::deadline_exceeded(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}
