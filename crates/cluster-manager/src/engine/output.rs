//! The outputs of an engine, and the dial failures that it is told of.

use std::net::SocketAddr;

use cluster_gossip::{Proof, RequestToken, Statement};
use cluster_pool::pool::DialTarget;
use cluster_types::{Claim, EventKind, JoinFailure, Life, NodeId};

use crate::joining::join::{JoinReport, SeedFailure};

/// An action for the driver.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// Send a datagram on the control link to a peer.
    Datagram {
        /// The peer.
        to: NodeId,
        /// The datagram.
        bytes: Vec<u8>,
    },
    /// Send a request on a stream of the control link; the outcome goes to
    /// [`Engine::handle_answer`](super::Engine::handle_answer).
    Request {
        /// The peer.
        to: NodeId,
        /// To be returned with the outcome.
        token: RequestToken,
        /// The kind of the frame.
        kind: u16,
        /// The body of the frame.
        body: Vec<u8>,
    },
    /// Look up a name; the outcome goes to [`Engine::handle_resolved`](super::Engine::handle_resolved).
    Resolve {
        /// The name, with its port.
        name: String,
    },
    /// Dial a control link; the outcome goes to [`Engine::handle_dialled`](super::Engine::handle_dialled).
    Dial(DialTarget),
    /// Close the control link to a peer.
    Disconnect {
        /// The peer.
        node: NodeId,
    },
    /// Apply a statement to the registry.
    Publish(Statement),
    /// Publish an event that changes no member.
    Event(EventKind),
    /// Remove a member from the registry.
    Forget {
        /// The member.
        node: NodeId,
    },
    /// This node's own claim has changed: use it in hellos from now on.
    OwnChanged {
        /// The new claim.
        claim: Claim,
        /// This node's signature of the claim.
        proof: Option<Proof>,
    },
    /// Find out which process answers at an address under this node's name; the outcome goes to
    /// [`Engine::handle_rival`](super::Engine::handle_rival).
    FindRival {
        /// The address.
        addr: SocketAddr,
    },
    /// Try a new connection to the address at which a life of a member listens, if lifelines are in use; the outcome
    /// goes to [`Engine::handle_port_probe`](super::Engine::handle_port_probe).
    PortProbe {
        /// The member whose kernel is asked.
        node: NodeId,
        /// The life of the member.
        life: Life,
        /// The address.
        addr: SocketAddr,
    },
    /// A round of the join failed, and another one follows.
    RoundFailed(JoinReport),
    /// The join is over.
    JoinDone(JoinReport),
    /// Another live process has this node's name and had it first.
    NameLost {
        /// The address at which it answers.
        addr: SocketAddr,
    },
}

/// Why a dial failed, as far as the engine needs to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialFailure {
    /// Any other reason.
    Reason(SeedFailure),
    /// Another live process has this node's name.
    NameTaken {
        /// The address at which it answers.
        holder: SocketAddr,
    },
    /// This node itself answered.
    Myself,
}

impl DialFailure {
    pub(crate) fn into_failure(self) -> SeedFailure {
        match self {
            Self::Reason(failure) => failure,
            Self::NameTaken { holder } => SeedFailure {
                failure: JoinFailure::NameTaken,
                reason: format!("it says that a live process at {holder} has this node's name"),
            },
            Self::Myself => {
                SeedFailure { failure: JoinFailure::Myself, reason: "it is this node's own address".into() }
            }
        }
    }
}
