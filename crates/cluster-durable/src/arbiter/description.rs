//! What a process says of itself in the body of its row in the store's membership table.
//!
//! The body is MessagePack with the names of the fields, and other releases read it. So a field may be added if its
//! default suits older rows, but no field may be renamed.
//!
//! `ArbiterContext::new` fills in the fields that never change, the heartbeat loop sets `tokens` and `departed`, and
//! `Registration` sets the rest.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::format;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Description {
    pub(super) name: String,
    /// The id of this run of the process, as membership knows it.
    pub(super) life: u64,
    /// A process has a row for each handle of a store, since it cannot tell whether two lead to one database.
    pub(super) handle: u32,
    /// Where the other members reach the process, each as `ip:port`.
    pub(super) addresses: Vec<String>,
    /// Equal for two processes only if they cannot run at once, because they bind one port. Empty if that is unknown.
    pub(super) socket: String,
    /// Set by every process, and read only by 0.9.0, which asks no other server to dial it.
    pub(super) dials_back: bool,
    /// The process that is about to start, if this row only reserves its name. The row itself belongs to no cluster.
    pub(super) reserved_for: Option<Box<Self>>,
    pub(super) cluster: String,
    /// The fingerprints of the join tokens that the process accepts. A fingerprint lets nobody join.
    pub(super) tokens: Vec<String>,
    /// For how long the row's heartbeat may stand still before the others delete the row.
    pub(super) pause_budget_ms: u64,
    /// Whether the process was admitted to own shards. A row never goes back to waiting: the process takes a new one.
    pub(super) is_server: bool,
    /// The ids of the groups whose shards the process may claim.
    pub(super) groups: BTreeSet<u32>,
    /// The lives of the processes that this process cannot reach.
    pub(super) unreached: BTreeSet<u64>,
    /// Set by every process, and read only by 0.9.0, which would otherwise choose other `sides` than this version.
    pub(super) spares_last_servers: bool,
    /// The lives of failed members whose rows have gone, for the processes that came too late to see that.
    pub(super) departed: BTreeSet<u64>,
}

impl Description {
    pub(super) fn encode(&self) -> Bytes {
        format::encode("it", self, usize::MAX).expect("it is made of text and numbers")
    }

    /// A body that cannot be read describes a process of no cluster, without groups.
    pub(super) fn decode(body: &[u8]) -> Self {
        format::decode("it", body).unwrap_or_default()
    }

    /// Whether the two processes could join each other. One common token suffices, as during a rotation.
    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        let has_only_certificates = self.tokens.is_empty() || other.tokens.is_empty();
        let shares_a_token = self.tokens.iter().any(|token| other.tokens.contains(token));
        self.cluster == other.cluster && (has_only_certificates || shares_a_token)
    }

    pub(super) fn has_same_socket(&self, other: &Self) -> bool {
        !self.socket.is_empty() && self.socket == other.socket
    }

    /// The addresses through which another process can join this one.
    pub(super) fn seeds(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().filter_map(|address| address.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::of_0_9_0::{RESERVATION_ROW, SERVER_ROW};

    /// A field that is renamed or dropped would get its default in silence, and so be missing when it is encoded again.
    #[test]
    fn the_rows_of_0_9_0_are_read_whole_and_written_alike() {
        let server = Description::decode(SERVER_ROW);
        assert_eq!((&*server.name, server.is_server, &server.groups), ("killed", true, &[1, 2].into()));
        assert_eq!(server.encode(), SERVER_ROW);
        let reservation = Description::decode(RESERVATION_ROW);
        assert_eq!(reservation.encode(), RESERVATION_ROW);
        assert!(!reservation.is_same_cluster(&server) && reservation.reserved_for.unwrap().is_same_cluster(&server));
    }
}
