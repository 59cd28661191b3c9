//! Converts quinn's errors to ours: which side is at fault, and what is wrong with whose certificate.

use std::net::SocketAddr;

use cluster_identity::internal::{TOKEN_SHOWN, date};
use quinn::{ApplicationClose, ConnectionClose};

use crate::transport::{CertificateFault, CloseCode, ConnectError, ConnectionError, Side};

/// TLS alerts travel in QUIC as 0x100 + alert (RFC 9001, 4.8).
const CRYPTO: u64 = 0x100;

/// Sent by a side that gives up a connection before it is established, when it may not say why yet (RFC 9000, 10.2.3).
const GIVEN_UP: u64 = 0xc;

/// Why not even a first packet was sent.
pub(super) fn undialled(own: SocketAddr, addr: SocketAddr, error: &quinn::ConnectError) -> ConnectError {
    match error {
        quinn::ConnectError::EndpointStopping => ConnectError::ShuttingDown,
        quinn::ConnectError::InvalidRemoteAddress(_) if own.is_ipv4() && addr.is_ipv6() => {
            ConnectError::NoCommonFamily { addr, own }
        }
        other => ConnectError::BadAddress { addr, reason: other.to_string() },
    }
}

pub(super) fn connect_error(addr: SocketAddr, error: quinn::ConnectionError) -> ConnectError {
    match connection_error(error) {
        ConnectionError::TimedOut => ConnectError::NoAnswer { addr },
        ConnectionError::ClosedHere { .. } => ConnectError::ShuttingDown,
        source => ConnectError::Handshake { addr, source },
    }
}

pub(super) fn connection_error(error: quinn::ConnectionError) -> ConnectionError {
    use quinn::ConnectionError as Quinn;
    match error {
        Quinn::LocallyClosed => ConnectionError::ClosedHere { code: CloseCode::DONE },
        Quinn::ApplicationClosed(ApplicationClose { error_code, .. }) => {
            let code = u32::try_from(error_code.into_inner()).unwrap_or(u32::MAX);
            ConnectionError::ClosedByPeer { code: CloseCode(code) }
        }
        Quinn::Reset => ConnectionError::Reset,
        Quinn::TimedOut => ConnectionError::TimedOut,
        Quinn::TransportError(e) => transport_error(Side::Here, e.code, e.reason),
        Quinn::ConnectionClosed(ConnectionClose { error_code, reason, .. }) => {
            transport_error(Side::Peer, error_code, String::from_utf8_lossy(&reason).into_owned())
        }
        other @ (Quinn::VersionMismatch | Quinn::CidsExhausted) => {
            ConnectionError::Incompatible { detail: other.to_string() }
        }
    }
}

/// Makes rustls' messages readable. rustls wraps the text of a foreign verifier error in its own type names, and prints
/// times as seconds since 1970.
fn readable(detail: &str) -> String {
    let inner = detail.split_once("Other(OtherError(").and_then(|(_, rest)| rest.strip_suffix("))"));
    let words: Vec<&str> = inner.unwrap_or(detail).split(' ').filter(|word| !word.starts_with("(UNIX)")).collect();
    let dated = words.iter().enumerate().map(|(at, word)| {
        let is_time = at > 0 && ["time", "after", "before"].contains(&words[at - 1]);
        word.parse().ok().filter(|_| is_time).map_or_else(|| (*word).to_owned(), date)
    });
    dated.collect::<Vec<_>>().join(" ")
}

fn transport_error(side: Side, transport_code: quinn::TransportErrorCode, detail: String) -> ConnectionError {
    let code = u64::from(transport_code);
    let Some(alert) = code.checked_sub(CRYPTO).and_then(|a| u8::try_from(a).ok()) else {
        return match (side, code) {
            (Side::Peer, GIVEN_UP | REFUSED) => ConnectionError::GivenUp,
            _ if detail.is_empty() => ConnectionError::Transport { detail: transport_code.to_string() },
            _ => ConnectionError::Transport { detail: format!("{transport_code}: {detail}") },
        };
    };
    let detail = readable(&detail);
    if side == Side::Peer && alert == ACCESS_DENIED && detail.contains("no server certificate") {
        // rustls ends a handshake this way if it has no certificate to present: it is the peer's that is missing, not
        // this node's.
        return ConnectionError::Certificate { side: Side::Here, fault: CertificateFault::Missing, detail };
    }
    match certificate_fault(alert, &detail) {
        Some(fault) => ConnectionError::Certificate { side, fault, detail },
        None if alert == NO_APPLICATION_PROTOCOL => ConnectionError::Incompatible { detail },
        None => ConnectionError::Transport { detail: format!("{detail} (TLS alert {alert})") },
    }
}

/// QUIC's `CONNECTION_REFUSED`.
const REFUSED: u64 = 2;

const ACCESS_DENIED: u8 = 49;
const NO_APPLICATION_PROTOCOL: u8 = 120;

/// Alerts by number: RFC 8446, 6.2.
fn certificate_fault(alert: u8, detail: &str) -> Option<CertificateFault> {
    Some(match alert {
        // rustls uses the same alert for "not valid yet" and "expired"; the text tells them apart.
        45 if detail.contains("NotValidYet") || detail.contains("not valid yet") => CertificateFault::NotYetValid,
        45 => CertificateFault::Expired,
        48 => CertificateFault::OtherAuthority,
        // The authority has the same name but another key: it belongs to another cluster of that name.
        51 if detail.contains("BadSignature") => CertificateFault::OtherAuthority,
        116 => CertificateFault::Missing,
        44 => CertificateFault::Revoked,
        46 if detail.contains(TOKEN_SHOWN) => CertificateFault::OtherToken,
        46 | 49 => CertificateFault::WrongIdentity,
        42 | 43 | 51 => CertificateFault::Invalid,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::UnixTime;
    use rustls::{CertificateError, Error};

    use super::*;

    fn at(unix_s: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(unix_s))
    }

    #[test]
    fn certificate_errors_show_times_as_dates() {
        let (time, other) = (at(1_767_225_600), at(1_767_222_000));
        let over = Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after: other });
        let to_come = Error::InvalidCertificate(CertificateError::NotValidYetContext { time: other, not_before: time });
        for error in [over, to_come] {
            let text = readable(&error.to_string());
            assert!(text.contains("2026-01-01T00:00:00Z") && text.contains("2025-12-31T23:00:00Z"), "{text}");
            assert!(!text.contains("UNIX") && !text.contains("17672"), "{text}");
        }
    }

    #[test]
    fn a_transport_error_without_a_reason_gets_a_readable_description() {
        let said = |code: quinn::TransportErrorCode| transport_error(Side::Peer, code, String::new());
        assert_eq!(said(quinn::TransportErrorCode::APPLICATION_ERROR), ConnectionError::GivenUp);
        assert_eq!(said(quinn::TransportErrorCode::CONNECTION_REFUSED), ConnectionError::GivenUp);
        let token = said(quinn::TransportErrorCode::INVALID_TOKEN).to_string();
        assert_eq!(token, format!("the transport failed: {}", quinn::TransportErrorCode::INVALID_TOKEN));
    }

    #[test]
    fn an_alert_names_its_fault_and_the_side_that_refused() {
        use CertificateFault::{Invalid, Missing, OtherAuthority, WrongIdentity};
        let error =
            |side, alert, detail: &str| transport_error(side, quinn::TransportErrorCode::crypto(alert), detail.into());
        for (from, alert, detail, side, fault) in [
            (Side::Peer, 49, "no server certificate", Side::Here, Missing),
            (Side::Here, 49, "no server certificate", Side::Here, WrongIdentity),
            (Side::Peer, 42, "no server certificate", Side::Peer, Invalid),
            (Side::Peer, 49, "denied", Side::Peer, WrongIdentity),
            (Side::Here, 51, "BadSignature", Side::Here, OtherAuthority),
            (Side::Here, 51, "garbled", Side::Here, Invalid),
        ] {
            assert_eq!(error(from, alert, detail), ConnectionError::Certificate { side, fault, detail: detail.into() });
        }
        assert_eq!(error(Side::Peer, 120, "h3"), ConnectionError::Incompatible { detail: "h3".into() });
        assert_eq!(error(Side::Peer, 80, "oops"), ConnectionError::Transport { detail: "oops (TLS alert 80)".into() });
        let violation = transport_error(Side::Peer, quinn::TransportErrorCode::PROTOCOL_VIOLATION, "why".into());
        assert!(violation.to_string().ends_with(": why"), "{violation}");
    }
}
