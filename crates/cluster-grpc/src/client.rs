//! The calling side: a channel for the clients that tonic generates.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_manager::internal::ClusterInternals;
use cluster_manager::{Cluster, Headers, MemberInfo, NodeId};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use crate::call::{Unanswered, call, call_without_request};
use crate::opening::open;
use crate::peeked::Peeked;
use crate::replay::Replay;
use crate::{CHANNEL, metadata};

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

/// A channel to a member, by name: `GreeterClient::new(channel(&cluster, &node))`. The member may be this node.
///
/// As with tonic's transport, dropping a response does not cancel a call whose requests are still streaming. The call
/// ends with its requests, and the replies are discarded. To cancel at once, use `Request::cancellation_handle`. That
/// acts only while requests can be sent: not after their end, and not while the service has no room for more.
#[must_use]
pub fn channel(cluster: &Cluster, node: &NodeId) -> MemberChannel {
    MemberChannel { cluster: cluster.clone(), to: To::One(node.clone()) }
}

/// A channel to any other live member that `filter` accepts. Each call goes to the next of these members, or to another
/// one if that member cannot be reached, does not serve gRPC yet, or is shutting down. No call is handled twice.
/// A call is not sent again once more than 4 MiB of its request have been sent.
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

    async fn call(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        let (parts, mut body) = request.into_parts();
        let ends = timeout(&parts.headers)?.map(|span| Instant::now() + span);
        let headers = head(&parts)?;
        let mut members = self.members()?;
        // Without a link the request stays unread, so that it can still be cancelled during the dial.
        let only_message = || {
            // One poll finds the message, and a second the end.
            let peeked = Peeked::new(std::mem::take(&mut body), 2);
            let message = peeked.only_message();
            body = Body::new(peeked);
            message
        };
        if let Some(recv) = self.cluster.stream_on_lane(&members[0], CHANNEL, headers.clone(), ends, only_message) {
            match call_without_request(recv, ends).await {
                Err(Unanswered { refused: true, .. }) => {}
                Err(Unanswered { status, .. }) => return Err(status),
                Ok(response) => return Ok(response.map(Body::new)),
            }
        }
        let (mut body, replay) = match members.len() {
            1 => (Some(body), None),
            _ => {
                let replay = Replay::new(body);
                (replay.again(), Some(replay))
            }
        };
        let mut last = Status::unavailable("no member was tried");
        while let Some(request) = body.filter(|_| !members.is_empty()) {
            let stream = open(&self.cluster, &mut members, &headers, ends).await?;
            match call(&*self.cluster.spawner(), stream, request, ends).await {
                Err(Unanswered { status, refused: true, .. }) => last = status,
                Err(Unanswered { status, .. }) => return Err(status),
                Ok(response) => return Ok(response.map(Body::new)),
            }
            body = replay.as_ref().and_then(Replay::again);
        }
        Err(last)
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

/// The headers of a call's stream.
pub(crate) fn head(parts: &http::request::Parts) -> Result<Headers, Status> {
    let mut headers = Headers::new();
    let path = headers.append(metadata::PATH, parts.uri.path());
    path.map_err(|e| Status::resource_exhausted(format!("the name of the method cannot be sent: {e}")))?;
    metadata::write(&mut headers, &parts.headers)?;
    Ok(headers)
}

/// Reads the header `grpc-timeout`: at most eight digits and a unit.
pub(crate) fn timeout(headers: &http::HeaderMap) -> Result<Option<Duration>, Status> {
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
    span.map(Some).ok_or_else(|| Status::internal(format!("{value:?} is not a valid grpc-timeout")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_read_as_grpc_has_it() {
        let read = |text: &str| {
            let value = http::HeaderValue::from_bytes(text.as_bytes()).unwrap();
            timeout(&http::HeaderMap::from_iter([(http::HeaderName::from_static("grpc-timeout"), value)]))
        };
        let spans = [("2H", 7_200_000_000_000), ("3M", 180_000_000_000), ("4S", 4_000_000_000), ("5m", 5_000_000)];
        for (text, nanos) in spans.into_iter().chain([("6u", 6_000), ("7n", 7), ("99999999n", 99_999_999)]) {
            assert_eq!(read(text).unwrap(), Some(Duration::from_nanos(nanos)), "{text}");
        }
        for wrong in ["", "5", "m", "5x", "-5m", "999999999n", "5ü"] {
            assert_eq!(read(wrong).unwrap_err().code(), tonic::Code::Internal, "{wrong}");
        }
        assert_eq!(timeout(&http::HeaderMap::new()).unwrap(), None);
    }
}
