//! The contents of a hello: what each side says about itself.
//!
//! The pool's owner provides the hello, and the pool sets `dial`, `draining`, `unpacks` and `offers_lifelines` for each
//! connection. Membership interprets `incarnation`, `meta_version` and `proof`.
//!
//! A capability that other members must learn, even without a link to the node, goes into `facts`. Members forward
//! those unchanged, and `proof` signs them. What matters only to the other end of the link is a field here, which
//! `codec` appends to the encoding. A peer of the previous release skips it and does not send it, so its absence must
//! have a meaning.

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
    /// The highest version of the protocol that it speaks.
    pub protocol: u16,
    /// The [compressed](crate::peer::Compression) bodies that it can read, one bit each. The pool sets this itself.
    pub unpacks: u8,
    /// Whether a client may hold a lifeline for each of its links. The pool sets this itself.
    pub offers_lifelines: bool,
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
            protocol: super::PROTOCOL_MAX,
            unpacks: 0,
            offers_lifelines: false,
        }
    }
}
