//! The calling side: a channel for the clients that tonic generates.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::transport::{CloseCode, SendHalf};
use cluster_manager::{Cluster, Headers, MemberInfo, NodeId};
use futures_util::future::{AbortHandle, Abortable};
use http_body::Frame;
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use crate::receiving::{Received, Receiving};
use crate::sending::{self, Unsent};
use crate::{CHANNEL, metadata, status};

/// How long a call without a deadline waits for a link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Selects the members that may be called.
type Filter = Arc<dyn Fn(&MemberInfo) -> bool + Send + Sync>;

#[derive(Clone)]
enum To {
    One(NodeId),
    /// Any member that the filter accepts, in rotation.
    Any(Filter, Arc<AtomicUsize>),
}

/// Where a generated client sends its calls: to one member, or to any of several. Cheap to clone. Links are dialled
/// when needed and re-established after a failure, so the channel is always ready.
#[derive(Clone)]
pub struct MemberChannel {
    cluster: Cluster,
    to: To,
}

/// A channel to a member, by name: `GreeterClient::new(channel(&cluster, &node))`.
#[must_use]
pub fn channel(cluster: &Cluster, node: &NodeId) -> MemberChannel {
    MemberChannel { cluster: cluster.clone(), to: To::One(node.clone()) }
}

/// A channel to any other live member that `filter` accepts. Each call goes to the next of these members, or to another
/// one if no link to it can be opened.
#[must_use]
pub fn channel_to_any(
    cluster: &Cluster,
    filter: impl Fn(&MemberInfo) -> bool + Send + Sync + 'static,
) -> MemberChannel {
    MemberChannel { cluster: cluster.clone(), to: To::Any(Arc::new(filter), Arc::default()) }
}

impl fmt::Debug for MemberChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.to {
            To::One(node) => write!(f, "MemberChannel({node})"),
            To::Any(..) => f.write_str("MemberChannel(any)"),
        }
    }
}

impl MemberChannel {
    /// The members to try, in order.
    fn members(&self) -> Result<Vec<NodeId>, Status> {
        let (filter, turn) = match &self.to {
            To::One(node) => return Ok(vec![node.clone()]),
            To::Any(filter, turn) => (filter, turn.fetch_add(1, Ordering::Relaxed)),
        };
        let members = self.cluster.members().into_iter();
        let others = members.filter(|member| member.state.is_live() && member.node != *self.cluster.node());
        let mut chosen: Vec<NodeId> = others.filter(|member| filter(member)).map(|member| member.node).collect();
        if chosen.is_empty() {
            return Err(Status::unavailable("no live member serves this"));
        }
        let first = turn % chosen.len();
        chosen.rotate_left(first);
        Ok(chosen)
    }

    /// Opens a stream for a call. A member that cannot be reached has not seen the call, so the next one is tried.
    async fn open(&self, headers: &Headers, ends: Option<Instant>) -> Result<LinkStream, Status> {
        let mut last = Status::unavailable("no member was tried");
        let members = self.members()?;
        for (tried, node) in members.iter().enumerate() {
            // Divide the remaining time equally between the remaining members, so that an unreachable one does not use
            // up the time of the next.
            let left = u32::try_from(members.len() - tried).unwrap_or(u32::MAX);
            let share = |ends: Instant| ends.saturating_duration_since(Instant::now()) / left;
            let timeout = ends.map_or(CONNECT_TIMEOUT, share);
            match self.cluster.open_stream_with(node, CHANNEL, headers.clone(), ends, timeout).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = status::unopened(&error),
            }
        }
        if ends.is_some_and(|ends| ends <= Instant::now()) {
            return Err(Status::deadline_exceeded(last.message()));
        }
        Err(last)
    }

    async fn call(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        let (parts, body) = request.into_parts();
        let ends = timeout(&parts.headers)?.map(|span| Instant::now() + span);
        let mut headers = Headers::new();
        let path = headers.append(metadata::PATH, parts.uri.path());
        path.map_err(|e| Status::invalid_argument(e.to_string()))?;
        metadata::write(&mut headers, &parts.headers)?;
        let LinkStream { send, recv } = self.open(&headers, ends).await?;

        let fault = Arc::new(OnceLock::new());
        let mut sending: Sending = Box::pin(send_body(send, body, Arc::clone(&fault)));
        // Most requests have been sent completely by now. The rest of a longer one is sent while the response arrives,
        // whether or not it is being read, and stops with it.
        let (rest, registration) = AbortHandle::new_pair();
        if poll_fn(|cx| Poll::Ready(sending.as_mut().poll(cx))).await.is_pending() {
            let sending = Abortable::new(sending, registration);
            self.cluster.spawner().spawn(Box::pin(async move { _ = sending.await }));
        }
        let sleep = ends.map(|ends| Box::pin(tokio::time::sleep_until(ends)));
        let mut answer = Answer { receiving: Receiving::new(recv), ends: sleep, fault, sending: rest, over: false };
        match poll_fn(|cx| answer.poll_received(cx)).await? {
            Received::Metadata(metadata::HEADERS, headers) => {
                let mut response = http::Response::new(Body::new(answer));
                *response.headers_mut() = headers;
                Ok(response)
            }
            other => Err(Status::internal(format!("a response begins with {other:?}"))),
        }
    }
}

/// A request that is being sent.
type Sending = Pin<Box<dyn Future<Output = ()> + Send>>;

async fn send_body(mut send: Box<dyn SendHalf>, body: Body, fault: Arc<OnceLock<Status>>) {
    let mut out = BytesMut::new();
    let sent = sending::send(&mut *send, &mut out, body).await;
    let flushed = match sent {
        // A request has no trailers.
        Ok(_) => sending::flush(&mut *send, &mut out).await.map_err(Unsent::from),
        Err(unsent) => Err(unsent),
    };
    match flushed {
        Ok(()) => send.finish(),
        Err(Unsent::Failed(status)) => {
            // Only the first error is kept.
            let _ = fault.set(status);
            send.reset(CloseCode::CANCELLED);
        }
        // The response says why, or it arrived before the whole request was read.
        Err(Unsent::Unread(_)) => {}
    }
}

impl Service<http::Request<Body>> for MemberChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.clone().call(request))
    }
}

/// The response to a call. Dropping it before its end cancels the call on the server.
struct Answer {
    receiving: Receiving,
    ends: Option<Pin<Box<Sleep>>>,
    /// Why the request could not be sent completely.
    fault: Arc<OnceLock<Status>>,
    /// Stops sending the rest of the request when the response is dropped.
    sending: AbortHandle,
    /// The trailers have arrived, or the call has failed.
    over: bool,
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.sending.abort();
    }
}

impl Answer {
    fn poll_received(&mut self, cx: &mut Context<'_>) -> Poll<Result<Received, Status>> {
        if let Poll::Ready(received) = self.receiving.poll_next(cx) {
            return Poll::Ready(received.map_err(|status| self.fault.get().cloned().unwrap_or(status)));
        }
        match &mut self.ends {
            Some(ends) => {
                ready!(ends.as_mut().poll(cx));
                Poll::Ready(Err(Status::deadline_exceeded("there was no answer by the deadline of the call")))
            }
            None => Poll::Pending,
        }
    }
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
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

    fn is_end_stream(&self) -> bool {
        self.over
    }
}

/// Reads the header `grpc-timeout`: at most eight digits and a unit.
fn timeout(headers: &http::HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let span = value.to_str().ok().and_then(|text| {
        let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
        Some(match unit {
            "H" => Duration::from_secs(count * 3_600),
            "M" => Duration::from_secs(count * 60),
            "S" => Duration::from_secs(count),
            "m" => Duration::from_millis(count),
            "u" => Duration::from_micros(count),
            "n" => Duration::from_nanos(count),
            _ => return None,
        })
    });
    span.map(Some).ok_or_else(|| Status::invalid_argument(format!("{value:?} is not a valid grpc-timeout")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_read_as_grpc_has_it() {
        let read = |text: &str| {
            let value = http::HeaderValue::from_str(text).unwrap();
            timeout(&http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-timeout"), value)]))
        };
        let spans = [("2H", 7_200_000_000_000), ("3M", 180_000_000_000), ("4S", 4_000_000_000), ("5m", 5_000_000)];
        for (text, nanos) in spans.into_iter().chain([("6u", 6_000), ("7n", 7), ("99999999n", 99_999_999)]) {
            assert_eq!(read(text).unwrap(), Some(Duration::from_nanos(nanos)), "{text}");
        }
        for wrong in ["", "5", "m", "5x", "-5m", "999999999n", "5ü"] {
            assert_eq!(read(wrong).unwrap_err().code(), tonic::Code::InvalidArgument, "{wrong}");
        }
        assert_eq!(timeout(&http::HeaderMap::new()).unwrap(), None);
    }
}
