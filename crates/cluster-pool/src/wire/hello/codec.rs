//! Encodes hellos and refusals, in postcard. That format has no field names, so the order of the fields here is the
//! wire format. Later versions add their fields at the end, and must accept a hello without them.
//!
//! Postcard cannot skip a missing field. So a new one does not go into [`WireHello`], but is appended by hand after it,
//! as `unpacks` is in `Hello::encode` and [`read`]. It goes after `unpacks`, which is left out while it is 0 and must
//! be written whenever anything follows it. `read` must give the new field a default, and ignore any bytes after it.

use std::net::SocketAddr;

use cluster_transport::transport::{CloseCode, Connection, ConnectionError, LinkClass};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use super::{ConnectionLimit, Hello, HelloError, PROTOCOL_MAX, PROTOCOL_MIN, Refusal};
use crate::wire::frame::{FrameError, decode_body, decode_front, encode_body};

/// The first fields of every hello, in all versions, so that incompatible versions can read them, too.
#[derive(Debug, Serialize, Deserialize)]
struct Range {
    protocol_min: u16,
    protocol_max: u16,
}

/// A hello as it is sent, before it is checked against the certificate. [`Hello`] describes the fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WireHello {
    range: Range,
    pub(super) cluster: String,
    pub(super) node: String,
    pub(super) client: bool,
    pub(super) life: u64,
    pub(super) incarnation: u64,
    pub(super) addr: SocketAddr,
    pub(super) draining: bool,
    pub(super) dial: u64,
    /// 0 control, 1 data, 2 private, 3 bulk; unknown values are treated as data. The server's hello always has 0.
    class: u8,
    pub(super) facts: Vec<u8>,
    pub(super) meta_version: u32,
    pub(super) proof: Vec<u8>,
}

impl WireHello {
    pub(super) const fn link_class(&self) -> LinkClass {
        match self.class {
            0 => LinkClass::Control,
            2 => LinkClass::Private,
            3 => LinkClass::Bulk,
            _ => LinkClass::Data,
        }
    }
}

/// Reads a hello, starting with the range of versions: if it has none in common with this side, the rest may have any
/// format. The second result is `Hello::unpacks`, or 0 if the hello ends before it.
pub(super) fn read(body: &[u8]) -> Result<(WireHello, u8), HelloError> {
    let Range { protocol_min, protocol_max } = decode_body("hello", body)?;
    if protocol_min > PROTOCOL_MAX || protocol_max < PROTOCOL_MIN {
        return Err(HelloError::Incompatible { theirs_min: protocol_min, theirs_max: protocol_max });
    }
    // Version 0.1 has the same range but another format, with a zero where the length of the cluster's name is now. It
    // is reported as protocol 0, which `incompatibility` recognises.
    if body.starts_with(&[1, 1, 0]) {
        return Err(HelloError::Incompatible { theirs_min: 0, theirs_max: 0 });
    }
    let (decoded, later) = decode_front("hello", body)?;
    Ok((decoded, later.first().copied().unwrap_or_default()))
}

/// Why two sides without a common protocol version cannot talk.
pub(super) fn incompatibility(theirs_min: u16, theirs_max: u16) -> String {
    if theirs_max == 0 {
        return "the peer runs version 0.1, which cannot talk to later ones: upgrade all of its cluster at once".into();
    }
    format!("the peer speaks protocol {theirs_min} to {theirs_max}, this node {PROTOCOL_MIN} to {PROTOCOL_MAX}")
}

/// Replaces the error of a hello that did not come, if the caller's close code gives a better reason. The server speaks
/// first, so a caller of another version cannot say which one it runs: it only hangs up.
pub(super) fn why_unanswered(error: HelloError, connection: &dyn Connection) -> HelloError {
    match connection.closed().now_or_never() {
        Some(ConnectionError::ClosedByPeer { code: CloseCode::PROTOCOL }) => HelloError::Refused {
            reason: "the caller cannot read this node's hello: it runs version 0.1, or shares no protocol".into(),
        },
        // The caller has only asked who is here, or wanted another node.
        Some(ended @ ConnectionError::ClosedByPeer { code: CloseCode::DONE | CloseCode::REFUSED }) => ended.into(),
        _ => error,
    }
}

impl Hello {
    pub(super) fn encode(&self, class: LinkClass) -> Vec<u8> {
        let mut bytes = encode_body(&WireHello {
            range: Range { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX },
            cluster: self.cluster.to_string(),
            node: self.node.to_string(),
            client: self.client,
            life: self.life.get(),
            incarnation: self.incarnation.get(),
            addr: self.addr,
            draining: self.draining,
            dial: self.dial,
            class: match class {
                LinkClass::Control => 0,
                LinkClass::Data => 1,
                LinkClass::Private => 2,
                LinkClass::Bulk => 3,
            },
            facts: self.facts.encode(),
            meta_version: self.meta_version,
            proof: self.proof.clone(),
        });
        bytes.extend((self.unpacks > 0).then_some(self.unpacks));
        bytes
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct WireRefusal {
    /// 0 text only, 1 draining, 2 name taken, 3 full, 4 the clocks disagree. Unknown codes are treated as text only.
    code: u8,
    reason: String,
    /// The address of the node that holds the name.
    holder: Option<SocketAddr>,
}

impl ConnectionLimit {
    /// A refusal as full, whose text is the name of this limit's setting. `Refusal::decode` ignores the text with this
    /// code, so it reads a plain `Full`.
    pub(super) fn encode(self) -> Vec<u8> {
        encode_body(&WireRefusal { code: 3, reason: self.setting().to_owned(), holder: None })
    }

    /// The limit that a refusal names, if it is one as full and its text is exactly the name of a known setting.
    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        let wire: WireRefusal = decode_body("refusal", body).ok()?;
        Self::of_setting(&wire.reason).filter(|_| wire.code == 3)
    }
}

impl Refusal {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (code, reason, holder) = match self {
            Self::Draining => (1, "it is shutting down".to_owned(), None),
            Self::NameTaken { holder } => (2, format!("the name is held by {holder}"), Some(*holder)),
            Self::Full => (3, "it has all the connections it may have".to_owned(), None),
            Self::Clock(reason) => (4, reason.clone(), None),
            Self::Other(reason) => (0, reason.clone(), None),
        };
        encode_body(&WireRefusal { code, reason, holder })
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let wire: WireRefusal = decode_body("refusal", body)?;
        Ok(match (wire.code, wire.holder) {
            (1, _) => Self::Draining,
            (2, Some(holder)) => Self::NameTaken { holder },
            (3, _) => Self::Full,
            (4, _) => Self::Clock(wire.reason),
            _ => Self::Other(wire.reason),
        })
    }
}
