//! The calling side of a client, which is not a member: calls through a [`ConnectionManager`].
//!
//! A call counts towards the load and health of its host until its response begins. A stream may then stay open for
//! hours, and would keep all other calls away from a sound host if it still counted as load. What it shows about
//! its host later is reported by its body, in `judged`.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::ManagedConnection;
use cluster_manager::pool::client::{CallOutcome, ClientError, MaybeUnsent, RetryError, TrackedCall};
use cluster_manager::pool::internal::{
    ClientInternals, LateOutcome, LinkInternals, execute_stream, late_outcome, take_tracked_call,
};
use cluster_manager::pool::link::LinkStream;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{ConnectionManager, Headers, MessageError, Retry};
use http_body_util::{BodyExt, Full};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use crate::call::{Unanswered, call};
use crate::client::{head, timeout};
use crate::judged::Judged;
use crate::opening::CONNECT_TIMEOUT;
use crate::peeked::Peeked;
use crate::replay::Replay;
use crate::{CHANNEL, status};

/// A call whose requests still stream after this time stops counting, because its host owes no answer yet. The client
/// holds no shorter silence against a host.
const UPLOAD_COUNTED_MAX: Duration = Duration::from_millis(250);

type Response = http::Response<Body>;

/// The last attempt of a call, or why there was none.
type Sent = Result<Attempt, RetryError<Box<Attempt>>>;

/// Sends each call of a generated client to the host that a [`ConnectionManager`] chooses. Cheap to clone, and always ready.
#[derive(Debug, Clone)]
pub struct ClientChannel {
    client: ConnectionManager,
    /// What the caller has chosen with `with_retry`.
    retry: Option<Retry>,
}

/// A channel for a client of the cluster: `GreeterClient::new(client_channel(&client))`. The servers must
/// [open the service to clients](crate::Services::open_to_clients). The calls have the options of `client`, which may
/// [prefer a node](ConnectionManager::preferring) or have [its own deadline](ConnectionManager::with_deadline).
///
/// A request that consists of one message when the call begins is retried as with [`Retry::WhenUnsent`]: only if no
/// service has seen it. Any other request is a stream, and is sent once. [`ClientChannel::with_retry`] changes both.
///
/// | | the request is one message | the request is a stream |
/// |---|---|---|
/// | `Request::set_timeout` covers | the whole call | the whole call |
/// | the client's deadline covers | everything until the response begins | connecting, and the start of a retry |
///
/// The service is told only the timeout of `set_timeout`, because a stream may outlast the client's deadline.
///
/// # Load and health
/// A call counts towards its server's load until the response begins, or for only 250 ms if its requests are still
/// streaming then. So a long stream keeps no calls away from its server.
///
/// Each call takes one of the 100 streams of a connection until it ends, also a unary one. It goes to a server that has
/// one free, or else waits for one. A call that prefers a node waits for one of that node's streams.
///
/// `UNKNOWN`, `INTERNAL`, `UNAVAILABLE`, `UNIMPLEMENTED`, `RESOURCE_EXHAUSTED`, `DEADLINE_EXCEEDED` and `DATA_LOSS`
/// from a service count as errors of its server, and in [`ConnectionManager::metrics`]. So does a response that is cut
/// short. Any other status, such as `NOT_FOUND`, counts as a served call, and so does the first message of a response.
/// A stream's outcome counts when you read it. Once a call is no longer load, its timeout says nothing about the server.
#[must_use]
pub fn client_channel(client: &ConnectionManager) -> ClientChannel {
    ClientChannel { client: client.clone(), retry: None }
}

impl ClientChannel {
    /// Chooses which calls of this channel are retried, within the client's `max_retries`, deadline and retry budget.
    ///
    /// With either rule, a streamed request that no service has seen is sent to another server, as when its server is
    /// restarting. For that, up to 4 MiB of each request are kept in memory until its response begins. A streamed
    /// request that a service may have seen is never retried.
    ///
    /// [`Retry::Always`] is for a channel whose methods are all idempotent. A request of one message is then also
    /// retried after a lost connection or an [error of its server](client_channel#load-and-health), unless the channel
    /// has already returned the beginning of the response. A server forbids that with a negative
    /// `grpc-retry-pushback-ms`. A positive one does not change the client's delay.
    #[must_use]
    pub const fn with_retry(mut self, retry: Retry) -> Self {
        self.retry = Some(retry);
        self
    }
}

impl Service<http::Request<Body>> for ClientChannel {
    type Response = Response;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Status>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Self { client, retry } = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let timeout = timeout(&parts.headers)?;
            let ends = timeout.map(|span| Instant::now() + span);
            if ends.is_some_and(|ends| ends <= Instant::now()) {
                // No server could answer in time, so none is chosen and blamed.
                return Err(status::late());
            }
            let call = Call { client, retry, headers: head(&parts)?, timeout, ends, stream_wait: Mutex::default() };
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
    retry: Option<Retry>,
    headers: Headers,
    timeout: Option<Duration>,
    ends: Option<Instant>,
    /// The server and the limit on streams that the last attempt has waited for, unless it then got its stream.
    stream_wait: Mutex<Option<String>>,
}

/// How one attempt has ended, for its caller and for its host.
struct Attempt {
    result: Result<Response, Status>,
    /// `None` if only the headers of the response have arrived.
    outcome: Option<CallOutcome>,
    repeat: Repeat,
}

/// Whether a failed attempt may be repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeat {
    /// No service has seen it.
    Safely,
    IfIdempotent,
    /// The server has forbidden it.
    Never,
}

impl Repeat {
    const fn of(is_unsent: bool) -> Self {
        if is_unsent { Self::Safely } else { Self::IfIdempotent }
    }
}

impl Attempt {
    /// Ends the attempt's share in the load of its host, and judges the host.
    fn report(self, tracked: TrackedCall) -> Self {
        tracked.finish(self.outcome.unwrap_or(CallOutcome::Inconclusive));
        self
    }

    /// The attempt as the retry loop takes it.
    fn into_result(self) -> Result<Self, Box<Self>> {
        match self.outcome {
            None | Some(CallOutcome::Succeeded) => Ok(self),
            Some(_) => Err(Box::new(self)),
        }
    }
}

impl MaybeUnsent for Box<Attempt> {
    fn is_unsent(&self) -> bool {
        self.repeat == Repeat::Safely
    }

    /// The retry loop makes no further attempt after such an error. The timeout covers all attempts.
    fn is_callers_fault(&self) -> bool {
        self.repeat == Repeat::Never
            || self.result.as_ref().is_err_and(|status| status.code() == Code::DeadlineExceeded)
    }
}

impl Call {
    async fn send(&self, body: Body) -> Result<Response, Status> {
        // One poll finds the message, and a second the end.
        let body = Peeked::new(body, 2);
        let sent = match body.only_message() {
            Some(message) => self.send_message(&message).await,
            None if self.retry.is_some() => self.send_stream_with_retries(Body::new(body)).await,
            None => self.send_stream_once(Body::new(body)).await,
        };
        match sent {
            Ok(attempt) => attempt.result,
            Err(RetryError::Operation { source, .. }) => source.result,
            Err(RetryError::NoConnection { source, .. }) => Err(unconnected(&source)),
            Err(error @ RetryError::Deadline { .. }) => Err(Status::deadline_exceeded(error.to_string())),
            Err(error) => Err(Status::unknown(error.to_string())),
        }
    }

    async fn send_message(&self, message: &Bytes) -> Sent {
        let operation = |connection: Arc<ManagedConnection>| async move {
            let tracked = take_tracked_call(&connection);
            let attempt = match self.open(&connection).await {
                Ok(stream) => {
                    let body = Body::new(Full::new(message.clone()));
                    self.exchange(stream, body, late_outcome(&self.client, &tracked)).await
                }
                Err(failed) => *failed,
            };
            attempt.report(tracked).into_result()
        };
        self.client.execute_with_retry(self.retry.unwrap_or(Retry::WhenUnsent), operation).await
    }

    async fn send_stream_once(&self, mut body: Body) -> Sent {
        let operation = |connection| self.attempt_stream(connection, std::mem::take(&mut body));
        execute_stream(&self.client, false, operation).await
    }

    async fn send_stream_with_retries(&self, body: Body) -> Sent {
        let replay = &Replay::new(body);
        let operation = |connection| async move {
            let Some(body) = replay.again() else {
                let status =
                    Status::unavailable("the server has refused the call, and its requests are no longer kept");
                return Err(Box::new(Attempt { result: Err(status), outcome: None, repeat: Repeat::IfIdempotent }));
            };
            self.attempt_stream(connection, body).await.map_err(|mut failed| {
                failed.repeat = Repeat::of(failed.is_unsent() && replay.is_kept());
                failed
            })
        };
        execute_stream(&self.client, true, operation).await
    }

    async fn attempt_stream(&self, connection: ManagedConnection, body: Body) -> Result<Attempt, Box<Attempt>> {
        let tracked = connection.track();
        let stream = match self.open(&connection).await {
            Ok(stream) => stream,
            Err(failed) => return failed.report(tracked).into_result(),
        };
        // The body is dropped when all of it has been sent.
        let in_body = Arc::new(());
        let uploading = Arc::downgrade(&in_body);
        let body = body.map_frame(move |frame| {
            let _kept = &in_body;
            frame
        });
        let mut exchange = pin!(self.exchange(stream, Body::new(body), late_outcome(&self.client, &tracked)));
        let attempt = match tokio::time::timeout(UPLOAD_COUNTED_MAX, &mut exchange).await {
            Ok(attempt) => attempt.report(tracked),
            Err(_elapsed) if uploading.strong_count() == 0 => exchange.await.report(tracked),
            Err(_elapsed) => {
                let late = late_outcome(&self.client, &tracked);
                tracked.finish(CallOutcome::Inconclusive);
                drop(connection);
                let attempt = exchange.await;
                match attempt.outcome {
                    // The upload itself may have used up the time.
                    None | Some(CallOutcome::TimedOut(_)) => {}
                    Some(outcome) => late.judge_host(outcome),
                }
                attempt
            }
        };
        attempt.into_result()
    }

    async fn open(&self, connection: &ManagedConnection) -> Result<LinkStream, Box<Attempt>> {
        let timeout = self.time_left().unwrap_or(CONNECT_TIMEOUT);
        let wait = connection.stream_limit_reached().map(|limit| format!("{}: {limit}", connection.node()));
        *self.stream_wait.lock() = wait;
        let opened = connection.open_stream(CHANNEL, self.headers.clone(), self.ends, timeout).await;
        opened.inspect(|_| *self.stream_wait.lock() = None).map_err(|error| {
            let (outcome, repeat) = (Some(CallOutcome::of_error(&error)), Repeat::of(error.is_unsent()));
            let status = match self.time_left() {
                Some(Duration::ZERO) => Status::deadline_exceeded(error.to_string()),
                _ => status::unopened(&MessageError::Peer(error)),
            };
            Box::new(Attempt { result: Err(status), outcome, repeat })
        })
    }

    async fn exchange(&self, stream: LinkStream, body: Body, late: LateOutcome) -> Attempt {
        let began = Instant::now();
        match call(&**self.client.spawner(), stream, body, self.ends).await {
            Ok(response) => {
                let (response, outcome) = Judged::wrap(response, late);
                let repeat = if Judged::forbids_retry(&response) { Repeat::Never } else { Repeat::IfIdempotent };
                Attempt { result: Ok(response.map(Body::new)), outcome, repeat }
            }
            Err(Unanswered { status, refused, outcome }) => {
                let outcome = match (outcome, status.code()) {
                    (CallOutcome::Failed, Code::DeadlineExceeded) => {
                        CallOutcome::TimedOut(self.timeout.unwrap_or_else(|| began.elapsed()))
                    }
                    _ => outcome,
                };
                Attempt { result: Err(status), outcome: Some(outcome), repeat: Repeat::of(refused) }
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
