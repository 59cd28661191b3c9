//! Why a seed did not accept a node: a kind for programs, and a sentence for people.

use std::fmt;

use cluster_pool::hello::HelloError;
use cluster_pool::pool::DialError;
use cluster_pool::transport::{CertificateFault, ConnectError, ConnectionError, Silence};
use cluster_types::JoinFailure;

/// Why a join through one seed failed. Its `Display` is the reason in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedFailure {
    /// The kind of failure.
    pub failure: JoinFailure,
    /// What happened, and what to do about it.
    pub reason: String,
}

impl fmt::Display for SeedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// A reason without a known kind.
impl From<&str> for SeedFailure {
    fn from(reason: &str) -> Self {
        Self { failure: JoinFailure::Other, reason: reason.to_owned() }
    }
}

impl From<&DialError> for SeedFailure {
    fn from(error: &DialError) -> Self {
        Self { failure: kind(error), reason: error.chain() }
    }
}

fn kind(error: &DialError) -> JoinFailure {
    match error {
        DialError::Timeout { silence, .. } => match silence {
            Some(Silence::NobodyListens) => JoinFailure::NobodyListens,
            Some(Silence::TcpOnly) => JoinFailure::UdpBlocked,
            Some(Silence::Narrow { .. }) => JoinFailure::PathTooNarrow,
            Some(Silence::Busy) => JoinFailure::Busy,
            _ => JoinFailure::Silent,
        },
        DialError::Connect(ConnectError::NoAnswer { .. }) => JoinFailure::Silent,
        DialError::Connect(ConnectError::NoCommonFamily { .. }) => JoinFailure::NoCommonFamily,
        DialError::Connect(ConnectError::Handshake { source, .. })
        | DialError::Hello(HelloError::Connection(source)) => match source {
            ConnectionError::Certificate { fault, .. } => match fault {
                CertificateFault::OtherAuthority | CertificateFault::OtherToken | CertificateFault::WrongIdentity => {
                    JoinFailure::OtherCluster
                }
                CertificateFault::NotYetValid => JoinFailure::Clock,
                _ => JoinFailure::Certificate,
            },
            ConnectionError::GivenUp => JoinFailure::Busy,
            _ => JoinFailure::Other,
        },
        DialError::Hello(HelloError::NotItself { .. }) => JoinFailure::OtherCluster,
        DialError::Hello(HelloError::Clock { .. }) => JoinFailure::Clock,
        DialError::Hello(HelloError::TooOld | HelloError::Incompatible { .. }) => JoinFailure::Version,
        DialError::Hello(HelloError::Silent) => JoinFailure::Busy,
        DialError::Hello(HelloError::Draining | HelloError::Full { .. } | HelloError::Refused { .. }) => {
            JoinFailure::Refused
        }
        DialError::Full { .. } => JoinFailure::Busy,
        _ => JoinFailure::Other,
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_reason_is_of_a_kind() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 7_000));
        let timeout = |silence| DialError::Timeout { addr, timeout: Duration::from_secs(5), silence };
        let hello = |error: HelloError| DialError::Hello(error);
        let cases = [
            (timeout(None), JoinFailure::Silent),
            (timeout(Some(Silence::Complete)), JoinFailure::Silent),
            (timeout(Some(Silence::Busy)), JoinFailure::Busy),
            (timeout(Some(Silence::NobodyListens)), JoinFailure::NobodyListens),
            (timeout(Some(Silence::TcpOnly)), JoinFailure::UdpBlocked),
            (timeout(Some(Silence::Narrow { carries: 1_000 })), JoinFailure::PathTooNarrow),
            (ConnectError::NoCommonFamily { addr, own: addr }.into(), JoinFailure::NoCommonFamily),
            (hello(HelloError::NotItself { claimed: "a".into(), certified: "b".into() }), JoinFailure::OtherCluster),
            (hello(HelloError::Clock { reason: "two days ahead".into() }), JoinFailure::Clock),
            (ConnectError::NoAnswer { addr }.into(), JoinFailure::Silent),
            (DialError::Full { current: 9, max: 9 }, JoinFailure::Busy),
            (hello(HelloError::Draining), JoinFailure::Refused),
            (hello(HelloError::Full { limit: None }), JoinFailure::Refused),
            (hello(HelloError::Refused { reason: "not today".into() }), JoinFailure::Refused),
            (hello(HelloError::Silent), JoinFailure::Busy),
            (hello(HelloError::Incompatible { theirs_min: 7, theirs_max: 9 }), JoinFailure::Version),
            (hello(HelloError::TooOld), JoinFailure::Version),
            (DialError::Closing, JoinFailure::Other),
        ];
        for (error, kind) in cases {
            assert_eq!(SeedFailure::from(&error), SeedFailure { failure: kind, reason: error.chain() });
        }
    }
}
