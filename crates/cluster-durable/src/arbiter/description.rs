//! What a process says of itself in its row.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::format;

/// Stored as MessagePack with the names of its fields, so later versions can add some.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Description {
    pub(super) name: String,
    pub(super) life: u64,
    /// A process has a row for each handle of a store, since it cannot tell whether two lead to one database.
    pub(super) handle: u32,
    pub(super) addresses: Vec<String>,
    pub(super) cluster: String,
    /// The fingerprints of the tokens that it accepts, which let nobody join.
    pub(super) tokens: Vec<String>,
    pub(super) pause_budget_ms: u64,
    /// Whether it was admitted. A row never goes back: the process takes a new one.
    pub(super) is_server: bool,
    /// Those whose shards it may claim.
    pub(super) groups: BTreeSet<u32>,
    /// The lives of the processes that it cannot reach.
    pub(super) unreached: BTreeSet<u64>,
}

impl Description {
    pub(super) fn encode(&self) -> Bytes {
        format::encode("it", self, usize::MAX).expect("it is made of text and numbers")
    }

    /// One that cannot be read belongs to no cluster, and has no groups.
    pub(super) fn decode(body: &[u8]) -> Self {
        format::decode("it", body).unwrap_or_default()
    }

    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        let has_only_certificates = self.tokens.is_empty() || other.tokens.is_empty();
        let shares_a_token = self.tokens.iter().any(|token| other.tokens.contains(token));
        self.cluster == other.cluster && (has_only_certificates || shares_a_token)
    }

    pub(super) fn seeds(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().filter_map(|address| address.parse().ok())
    }
}
