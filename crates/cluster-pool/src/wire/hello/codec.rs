//! Encodes hellos and refusals, in postcard. That format has no field names, so the order of the fields here is the
//! wire format. Later versions add their fields at the end, and must accept a hello without them.
//!
//! Postcard cannot skip a missing field. So a new one is appended by hand, as `flags` is in [`WireHello::encode`] and
//! [`read`]. `read` must give it a default, and ignore any bytes after it.

use std::net::SocketAddr;

use cluster_transport::{CloseCode, Connection, ConnectionError, LinkClass};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use super::{ConnectionLimit, Hello, HelloError, PROTOCOL_MAX, PROTOCOL_MIN, Refusal, TOO_OLD_NOTICE};
use crate::wire::frame::{FrameError, decode_body, decode_front, encode_body};

/// A bit of a hello's flags: the node lets a client hold a lifeline for each of its links.
const OFFERS_LIFELINES: u8 = 1;

/// The bits of the compression formats, of which those from 8 up are free.
const UNPACKS: u8 = 0b0011_1110;

/// The node answers a client's `admission`. Every hello of 0.9.0 has this bit, and no older one. It is always sent,
/// because 0.9.0 holds back its requests to a server without it.
const ADMITS_REQUESTS: u8 = 1 << 6;

/// The node limits requests by bytes, and reads stamps. It is always sent, because 0.9.0 keeps to narrow lanes with a
/// member without it.
const COUNTS_BYTES: u8 = 1 << 7;

/// How a hello of version 0.1 begins. It has another format, with a further zero after the range.
const FRONT_OF_0_1: [u8; 3] = [1, 1, 0];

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
    /// 0 if the hello ends before it.
    #[serde(skip)]
    flags: u8,
}

impl WireHello {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = encode_body(self);
        bytes.push(self.flags);
        bytes
    }

    /// 0.9.0 has the same range as the versions before it, so only a flag tells them apart.
    pub(super) const fn is_too_old(&self) -> bool {
        self.range.protocol_max == 1 && self.flags & ADMITS_REQUESTS == 0
    }

    pub(super) const fn protocol_max(&self) -> u16 {
        self.range.protocol_max
    }

    pub(super) const fn unpacks(&self) -> u8 {
        self.flags & UNPACKS
    }

    pub(super) const fn offers_lifelines(&self) -> bool {
        self.flags & OFFERS_LIFELINES != 0
    }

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
/// format.
pub(super) fn read(body: &[u8]) -> Result<WireHello, HelloError> {
    let Range { protocol_min, protocol_max } = decode_body("hello", body)?;
    if protocol_min > PROTOCOL_MAX || protocol_max < PROTOCOL_MIN {
        return Err(HelloError::Incompatible { theirs_min: protocol_min, theirs_max: protocol_max });
    }
    if body.starts_with(&FRONT_OF_0_1) {
        return Err(HelloError::TooOld);
    }
    let (decoded, later) = decode_front("hello", body)?;
    Ok(WireHello { flags: later.first().copied().unwrap_or_default(), ..decoded })
}

/// Replaces the error of a hello that did not come, if the caller's close code gives a better reason. The server speaks
/// first, so a caller of another version cannot say which one it runs: it only hangs up.
pub(super) fn why_unanswered(error: HelloError, connection: &dyn Connection) -> HelloError {
    match connection.closed().now_or_never() {
        Some(ConnectionError::ClosedByPeer { code: CloseCode::PROTOCOL }) => HelloError::Refused {
            reason: "the caller cannot read this node's hello: it shares no protocol with this node, or runs version \
                     0.1 and must be upgraded to 0.9.0 first"
                .into(),
        },
        // The caller has only asked who is here, or wanted another node.
        Some(ended @ ConnectionError::ClosedByPeer { code: CloseCode::DONE | CloseCode::REFUSED }) => ended.into(),
        _ => error,
    }
}

impl Hello {
    pub(super) fn encode(&self, class: LinkClass) -> Vec<u8> {
        self.to_wire(class).encode()
    }

    /// What a server older than 0.9.0 gets in answer to its hello, `theirs`. It reads no refusal and no reason of a
    /// close, but it logs a name that differs from the certificate's. So the notice goes into the name.
    pub(super) fn encode_notice(&self, theirs: &[u8]) -> Vec<u8> {
        let node = format!("{} ({TOO_OLD_NOTICE})", self.node);
        let mut bytes = WireHello { node, ..self.to_wire(LinkClass::Data) }.encode();
        if theirs.starts_with(&FRONT_OF_0_1) {
            bytes.insert(2, 0);
        }
        bytes
    }

    fn to_wire(&self, class: LinkClass) -> WireHello {
        let lifelines = if self.offers_lifelines { OFFERS_LIFELINES } else { 0 };
        WireHello {
            range: Range { protocol_min: PROTOCOL_MIN, protocol_max: self.protocol },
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
            flags: COUNTS_BYTES | ADMITS_REQUESTS | (self.unpacks & UNPACKS) | lifelines,
        }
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

impl Refusal {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (code, reason, holder) = match self {
            Self::Draining => (1, "it is shutting down".to_owned(), None),
            Self::NameTaken { holder } => (2, format!("the name is held by {holder}"), Some(*holder)),
            Self::Full { limit: Some(limit) } => (3, limit.setting().to_owned(), None),
            Self::Full { limit: None } => (3, "it has all the connections it may have".to_owned(), None),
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
            (3, _) => Self::Full { limit: ConnectionLimit::of_setting(&wire.reason) },
            (4, _) => Self::Clock(wire.reason),
            _ => Self::Other(wire.reason),
        })
    }
}
