//! The contents of a hello: what each side says about itself.
//!
//! The pool's owner provides the hello, and the pool sets `dial`, `draining` and `unpacks` for each connection.
//! Membership interprets `incarnation`, `meta_version` and `proof`.
//!
//! # Announcing something new
//!
//! [`Hello`] is released, and programs may build it with a struct literal, so a new field would break them. Use one of
//! these instead:
//!
//! - A capability that other members must learn, even without a link to the node, goes into `facts`. Members forward
//!   those unchanged, and `proof` signs them.
//! - A capability that matters only to the other end of the link can be a bit of `unpacks`. The values 1
//!   (`wire::OFFERS_LIFELINES`), 2 (LZ4), 4 (Zstandard), 64 (`wire::ADMITS_REQUESTS`) and 128 (`wire::COUNTS_BYTES`)
//!   are taken, and new compression methods draw on 8 to 32 too. Released versions ignore the bits that they do not
//!   know. The pool's `Shared::hello` overwrites the whole byte, so a new bit is set there. `proof` does not sign it.
//! - Any other value is appended to the encoding in `codec`, and passed beside the struct. It goes after `unpacks`,
//!   which `encode` now leaves out if it is 0. Older versions skip the value and do not send it, so its absence must
//!   have a meaning. `proof` does not sign it, but TLS protects the whole hello on its link.

use std::net::SocketAddr;

use cluster_identity::{Identity, Role};
use cluster_types::{ClusterName, Facts, Incarnation, Life, NodeId};

/// What one side of a connection says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The node's name, which must match its certificate.
    pub node: NodeId,
    /// Whether it is a client. Clients are not members, whatever their name.
    pub client: bool,
    /// The name of its cluster.
    pub cluster: ClusterName,
    /// The life of its process.
    pub life: Life,
    /// Its current incarnation.
    pub incarnation: Incarnation,
    /// The address at which it wants to be dialled.
    pub addr: SocketAddr,
    /// On the dialling side, the number of the dial, which grows with each dial. On the other side, 0.
    pub dial: u64,
    /// Whether it is about to shut down: it finishes what is in flight and accepts nothing new.
    pub draining: bool,
    /// The features it supports.
    pub facts: Facts,
    /// Version of its metadata, its key-value pairs.
    pub meta_version: u32,
    /// Its signature over its name, life, incarnation, address, facts and metadata version, as made by membership;
    /// empty for none.
    pub proof: Vec<u8>,
    /// The [compressed](crate::Compression) bodies that it can read, one bit each. The highest bit says instead that it
    /// limits requests by bytes, the next that it tells clients when it has room for their requests, and the lowest that
    /// clients may hold lifelines to it. The pool sets this itself.
    pub unpacks: u8,
}

impl Hello {
    /// The hello of a node or client with this identity, with all optional fields empty.
    #[must_use]
    pub fn of(identity: &Identity, life: Life, incarnation: Incarnation, addr: SocketAddr) -> Self {
        let (Role::Node(node) | Role::Client(node)) = &identity.role;
        Self {
            node: node.clone(),
            client: matches!(identity.role, Role::Client(_)),
            cluster: identity.cluster.clone(),
            life,
            incarnation,
            addr,
            dial: 0,
            draining: false,
            facts: Facts::NONE,
            meta_version: 0,
            proof: Vec::new(),
            unpacks: 0,
        }
    }
}
