//! Maps the errors of membership and links to gRPC status codes: <https://grpc.io/docs/guides/status-codes/>.

use std::io;

use cluster_manager::pool::client::CallOutcome;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::{self, CloseCode};
use cluster_manager::{Fate, MessageError};
use tonic::{Code, Status};
use tower::BoxError;
use tower::load_shed::error::Overloaded;
use tower::timeout::error::Elapsed;

/// The status of a call that a layer around its service has ended.
pub(crate) fn of_layer(error: impl Into<BoxError>) -> Status {
    match error.into() {
        error if error.is::<Elapsed>() => Status::deadline_exceeded(error.to_string()),
        error if error.is::<Overloaded>() => Status::resource_exhausted(error.to_string()),
        error => Status::from_error(error),
    }
}

/// The status of a response that a layer has made with only an HTTP status, by gRPC's table:
/// <https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md>.
pub(crate) fn of_http(status: http::StatusCode) -> Status {
    let code = match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Status::new(code, format!("the server answered with the HTTP status {status}"))
}

/// What a service reads from a request that ended before it was complete. It is never `CANCELLED`: tonic would turn
/// that into the regular end of the stream, and the service would take half an upload for a whole one.
pub(crate) fn of_request(error: &io::Error) -> Status {
    match transport::stream_code(error) {
        Some(CloseCode::CANCELLED) => Status::unavailable("the caller has given up the call"),
        _ => cut_short(error),
    }
}

/// The status of a call for which no stream could be opened. Unless it is `Unknown`, nothing was handled, and another
/// member may be tried.
pub(crate) fn unopened(error: &MessageError) -> Status {
    let code = match error {
        MessageError::Peer(PeerError::Busy { .. } | PeerError::TooLong { .. } | PeerError::HeadersTooLong { .. }) => {
            Code::ResourceExhausted
        }
        MessageError::Peer(PeerError::Config(_)) => Code::Internal,
        other if other.fate() == Fate::MaybeDelivered => Code::Unknown,
        _ => Code::Unavailable,
    };
    Status::new(code, error.to_string())
}

/// The status of a call whose stream ended before its trailers arrived.
pub(crate) fn cut_short(error: &io::Error) -> Status {
    if error.kind() == io::ErrorKind::QuotaExceeded {
        return Status::resource_exhausted(error.to_string());
    }
    let Some(code) = transport::stream_code(error) else {
        return Status::unavailable(format!("the link ended before the call did: {}", display_chain(error)));
    };
    let (status, words) = match code {
        // Like a port on which nothing listens yet.
        CloseCode::UNSUPPORTED => (Code::Unavailable, "the peer does not serve gRPC"),
        // A caller that cancels does not wait for a status: here the member has given the call up, to stop.
        CloseCode::DRAINING | CloseCode::SHUTDOWN | CloseCode::CANCELLED => {
            (Code::Unavailable, "the peer is shutting down")
        }
        CloseCode::DEADLINE => (Code::DeadlineExceeded, "the call's deadline expired on the peer"),
        CloseCode::OVERLOADED => (Code::ResourceExhausted, "the peer is overloaded"),
        _ => return Status::internal(format!("the stream of the call was ended: {code}")),
    };
    Status::new(status, words)
}

pub(crate) fn late() -> Status {
    Status::deadline_exceeded("there was no answer by the deadline of the call")
}

/// What a service's status shows about its host. The other codes are about the request, which was served.
pub(crate) const fn outcome_of_answer(code: Code) -> CallOutcome {
    match code {
        Code::Unknown
        | Code::DeadlineExceeded
        | Code::ResourceExhausted
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss => CallOutcome::Failed,
        _ => CallOutcome::Succeeded,
    }
}

/// What a stream that was cut short shows about its host. A local limit and a drain show nothing, as for a request.
pub(crate) fn outcome_of_end(error: &io::Error) -> CallOutcome {
    match transport::stream_code(error) {
        _ if error.kind() == io::ErrorKind::QuotaExceeded => CallOutcome::Inconclusive,
        Some(CloseCode::DRAINING) => CallOutcome::Inconclusive,
        Some(_) => CallOutcome::Failed,
        None => CallOutcome::LinkLost,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_manager::NodeId;
    use cluster_manager::pool::PeerConfig;

    use super::*;

    #[test]
    fn a_call_that_was_not_opened_is_never_an_invalid_argument() {
        let (node, timeout) = (|| "b".parse::<NodeId>().unwrap(), Duration::from_secs(1));
        let invalid = PeerConfig::default().with_queue(0, 0).check().unwrap_err();
        for (error, code) in [
            (PeerError::Config(invalid), Code::Internal),
            (PeerError::TooLong { node: node(), len: 2, max: 1 }, Code::ResourceExhausted),
            (PeerError::Busy { node: node(), timeout, max: 1 }, Code::ResourceExhausted),
            (PeerError::Closed { node: node() }, Code::Unavailable),
            (PeerError::Timeout { node: node(), timeout }, Code::Unknown),
        ] {
            let status = unopened(&MessageError::Peer(error));
            assert_eq!(status.code(), code, "{status}");
        }
    }

    #[test]
    fn the_end_of_a_stream_is_a_status_by_its_code() {
        for (ended, code) in [
            (CloseCode::UNSUPPORTED, Code::Unavailable),
            (CloseCode::DRAINING, Code::Unavailable),
            (CloseCode::SHUTDOWN, Code::Unavailable),
            (CloseCode::CANCELLED, Code::Unavailable),
            (CloseCode::DEADLINE, Code::DeadlineExceeded),
            (CloseCode::OVERLOADED, Code::ResourceExhausted),
            (CloseCode::FAILED, Code::Internal),
            (CloseCode::PROTOCOL, Code::Internal),
        ] {
            let error = transport::StreamEnded(ended).into();
            assert_eq!((cut_short(&error).code(), of_request(&error).code()), (code, code), "{ended}");
        }
        let given_up = of_request(&transport::StreamEnded(CloseCode::CANCELLED).into());
        assert_eq!(given_up.message(), "the caller has given up the call");
        assert_eq!(cut_short(&io::ErrorKind::NotConnected.into()).code(), Code::Unavailable);
    }
}
