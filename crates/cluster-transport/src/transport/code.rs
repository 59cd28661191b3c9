//! The codes that say why a connection or stream was ended.

use std::fmt;

/// Why a connection or a stream was ended, as a number that the other side sees. Codes below 65,536 belong to the
/// protocol; applications make theirs with [`application`](Self::application).
///
/// ```
/// use cluster_transport::{stream_code, CloseCode, StreamEnded};
///
/// const SOLD_OUT: CloseCode = CloseCode::application(7);
///
/// // The error that a reader gets when the other side resets the stream with this code.
/// let error = std::io::Error::from(StreamEnded(SOLD_OUT));
/// assert_eq!(stream_code(&error), Some(SOLD_OUT));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct CloseCode(pub u32);

impl CloseCode {
    /// An application's own code, which means nothing to the protocol.
    #[must_use]
    pub const fn application(code: u16) -> Self {
        Self(0x1_0000 | code as u32)
    }

    /// No particular reason: idle, or no longer needed.
    pub const DONE: Self = Self(0);
    /// This side is shutting down and has announced it.
    pub const SHUTDOWN: Self = Self(1);
    /// There are two connections between the same lives, and this one is not kept.
    pub const DUPLICATE: Self = Self(2);
    /// The hello was refused; the reason was sent before, as text.
    pub const REFUSED: Self = Self(3);
    /// The other side broke the protocol.
    pub const PROTOCOL: Self = Self(4);
    /// The operation was cancelled by its caller: what was received is not complete.
    pub const CANCELLED: Self = Self(5);
    /// A limit was reached.
    pub const OVERLOADED: Self = Self(6);
    /// This side does not serve such requests or streams.
    pub const UNSUPPORTED: Self = Self(7);
    /// The life on the other side was superseded by a newer one.
    pub const SUPERSEDED: Self = Self(8);
    /// The other side's certificate was revoked.
    pub const REVOKED: Self = Self(9);
    /// The deadline has passed: what was received is not complete.
    pub const DEADLINE: Self = Self(10);
    /// The message is longer than this side accepts.
    pub const TOO_LARGE: Self = Self(11);
    /// The handler failed.
    pub const FAILED: Self = Self(12);
    /// This side is about to shut down and accepts nothing new.
    pub const DRAINING: Self = Self(13);
    /// The owner of this side asked for a new connection.
    pub const RECONNECT: Self = Self(14);
    /// Nothing was received from the other side for too long.
    pub const SILENT: Self = Self(15);
    /// The request was handled, but the reply is longer than allowed.
    pub const REPLY_TOO_LARGE: Self = Self(16);
    /// A certificate of the connection has expired, or its authority is no longer trusted.
    pub const EXPIRED: Self = Self(17);
    /// The handler expects another type, or another version of it. Nothing was done, and sending it again does not help.
    pub const MISMATCH: Self = Self(18);
    /// This side has declared the other one failed.
    pub const DECLARED_FAILED: Self = Self(19);
    /// A client has opened a stream to a handler that is only for members. Nothing was done.
    pub const ONLY_MEMBERS: Self = Self(20);
}

impl fmt::Debug for CloseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match *self {
            Self::DONE => "DONE",
            Self::SHUTDOWN => "SHUTDOWN",
            Self::DUPLICATE => "DUPLICATE",
            Self::REFUSED => "REFUSED",
            Self::PROTOCOL => "PROTOCOL",
            Self::CANCELLED => "CANCELLED",
            Self::OVERLOADED => "OVERLOADED",
            Self::UNSUPPORTED => "UNSUPPORTED",
            Self::SUPERSEDED => "SUPERSEDED",
            Self::REVOKED => "REVOKED",
            Self::DEADLINE => "DEADLINE",
            Self::TOO_LARGE => "TOO_LARGE",
            Self::FAILED => "FAILED",
            Self::DRAINING => "DRAINING",
            Self::RECONNECT => "RECONNECT",
            Self::SILENT => "SILENT",
            Self::REPLY_TOO_LARGE => "REPLY_TOO_LARGE",
            Self::EXPIRED => "EXPIRED",
            Self::MISMATCH => "MISMATCH",
            Self::DECLARED_FAILED => "DECLARED_FAILED",
            Self::ONLY_MEMBERS => "ONLY_MEMBERS",
            Self(code @ 0x1_0000..=0x1_ffff) => return write!(f, "CloseCode::application({})", code & 0xffff),
            Self(code) => return write!(f, "CloseCode({code})"),
        };
        write!(f, "CloseCode::{name}")
    }
}

impl fmt::Display for CloseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::DONE => "no longer needed",
            Self::SHUTDOWN => "shut down",
            Self::DUPLICATE => "duplicate",
            Self::REFUSED => "refused",
            Self::PROTOCOL => "protocol violated",
            Self::CANCELLED => "cancelled",
            Self::OVERLOADED => "overloaded",
            Self::UNSUPPORTED => "unsupported",
            Self::SUPERSEDED => "superseded by a restarted process",
            Self::REVOKED => "certificate revoked",
            Self::DEADLINE => "deadline exceeded",
            Self::TOO_LARGE => "too large",
            Self::FAILED => "failed",
            Self::DRAINING => "draining",
            Self::RECONNECT => "reconnected",
            Self::SILENT => "silent for too long",
            Self::REPLY_TOO_LARGE => "reply too large",
            Self::EXPIRED => "certificate no longer valid",
            Self::MISMATCH => "type mismatch",
            Self::DECLARED_FAILED => "the member was declared failed",
            Self::ONLY_MEMBERS => "only members may call this channel: the server needs `Router::open_to_clients`",
            Self(code) => return write!(f, "code {code}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_have_the_numbers_of_0_9_0() {
        let from_zero = "DONE SHUTDOWN DUPLICATE REFUSED PROTOCOL CANCELLED OVERLOADED UNSUPPORTED SUPERSEDED REVOKED \
                         DEADLINE TOO_LARGE FAILED DRAINING RECONNECT SILENT REPLY_TOO_LARGE EXPIRED MISMATCH \
                         DECLARED_FAILED";
        for (number, name) in (0..).zip(from_zero.split(' ')) {
            assert_eq!(format!("{:?}", CloseCode(number)), format!("CloseCode::{name}"));
        }
        assert_eq!(CloseCode::application(7), CloseCode(0x1_0007));
    }
}
