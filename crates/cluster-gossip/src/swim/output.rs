//! Inputs to the core other than messages, and its outputs.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_types::{Claim, EventKind, Facts, Incarnation, Life, NodeId};

use crate::registry::Statement;
use crate::seal::Proof;

/// The peer at the other end of a control link, as its hello described it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// Its name, from its certificate.
    pub node: NodeId,
    /// The run of its process.
    pub life: Life,
    /// Its incarnation when it said hello.
    pub incarnation: Incarnation,
    /// Its address.
    pub addr: SocketAddr,
    /// Version of its metadata when it said hello.
    pub meta_version: u32,
    /// Other facts that it states about itself.
    pub facts: Facts,
    /// Its signature of all of the above.
    pub proof: Option<Proof>,
}

impl PeerInfo {
    /// What the peer says about itself.
    #[must_use]
    pub fn claim(&self) -> Claim {
        let alive = Claim::alive(self.node.clone(), self.life, self.incarnation, self.addr);
        Claim { meta_version: self.meta_version, facts: self.facts.clone(), ..alive }
    }
}

impl From<&Claim> for PeerInfo {
    /// The hello of a node that makes this claim about itself.
    fn from(own: &Claim) -> Self {
        let Claim { node, life, incarnation, addr, meta_version, facts, .. } = own.clone();
        Self { node, life, incarnation, addr, meta_version, facts, proof: None }
    }
}

/// Matches an answer to its request.
///
/// ```
/// use cluster_gossip::{Output, RequestToken, Swim, SwimConfig};
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Metadata, NodeId, Seed};
/// use std::collections::BTreeMap;
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let (life, incarnation) = (Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms));
/// let own = Claim::alive("b".parse()?, life, incarnation, "10.0.0.2:4000".parse()?);
/// let mut swim = Swim::new(SwimConfig::lan(), &"demo".parse()?, own, Metadata::default(), boot_ms, Seed::new(1), now);
///
/// // The driver keeps the token of each request that it has sent.
/// let mut sent: BTreeMap<RequestToken, NodeId> = BTreeMap::new();
/// swim.join(&"a".parse()?);
/// while let Some(output) = swim.poll_output() {
///     if let Output::Request { to, token, .. } = output {
///         sent.insert(token, to);
///     }
/// }
///
/// // The link ends before the answer comes.
/// for (token, to) in sent {
///     swim.handle_answer(now, token, Err("the link is gone".to_owned()));
///     let failed = Output::JoinFailed { via: to, reason: "the link is gone".to_owned() };
///     assert_eq!(swim.poll_output(), Some(failed));
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub(super) u64);

/// What the driver has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Send a datagram over the control link to a peer, or drop it if there is no link.
    Datagram {
        /// The recipient.
        to: NodeId,
        /// The encoded datagram.
        bytes: Vec<u8>,
    },
    /// Send a request on a stream of the control link, and pass the outcome to
    /// [`Swim::handle_answer`](super::Swim::handle_answer).
    Request {
        /// The recipient.
        to: NodeId,
        /// To be passed on with the outcome.
        token: RequestToken,
        /// The frame's kind.
        kind: u16,
        /// The frame's body.
        body: Vec<u8>,
    },
    /// Dial a member once, although it is not among the wanted links: it is to help with a probe. The link may end when
    /// it is idle.
    Dial {
        /// The member.
        node: NodeId,
        /// Its address.
        addr: SocketAddr,
    },
    /// Close the control link to a peer. Either the peer was declared failed, or it answers other members but not this
    /// node. If it is alive, a new link will show it, possibly over another path.
    Disconnect {
        /// The peer.
        node: NodeId,
    },
    /// Write a statement to the registry.
    ///
    /// Pass it to [`SharedNodeRegistry::apply`](crate::SharedNodeRegistry::apply).
    Publish(Statement),
    /// Publish an event that changes no member.
    ///
    /// Pass it to [`SharedNodeRegistry::note`](crate::SharedNodeRegistry::note).
    Event(EventKind),
    /// Deliver a broadcast that a member sent to all others.
    Broadcast {
        /// The sender.
        from: NodeId,
        /// The message.
        payload: Arc<[u8]>,
    },
    /// Remove a member from the registry: it has been gone for long enough, or was forgotten on request.
    ///
    /// Pass it to [`SharedNodeRegistry::forget`](crate::SharedNodeRegistry::forget).
    Forget {
        /// The member.
        node: NodeId,
    },
    /// [`Swim::wanted_links`](super::Swim::wanted_links) has changed.
    LinksChanged,
    /// This node's own claim has changed. Use it in hellos from now on.
    OwnChanged {
        /// What this node says about itself.
        claim: Claim,
        /// Its signature of that claim; `None` when it is leaving.
        proof: Option<Proof>,
    },
    /// Find out which process answers at an address where another process with this node's name is said to run, and
    /// pass the result to [`Swim::handle_rival`](super::Swim::handle_rival).
    FindRival {
        /// The address.
        addr: SocketAddr,
    },
    /// Try to open a new connection to a member's process, and pass the result to
    /// [`Swim::handle_port_probe`](super::Swim::handle_port_probe). A driver without lifelines may ignore this.
    PortProbe {
        /// The member whose kernel is asked.
        node: NodeId,
        /// The run of its process.
        life: Life,
        /// Its address.
        addr: SocketAddr,
    },
    /// The join through a peer succeeded.
    Joined {
        /// The peer.
        via: NodeId,
    },
    /// The join through a peer failed. It may be tried again.
    JoinFailed {
        /// The peer.
        via: NodeId,
        /// The reason.
        reason: String,
    },
    /// Another live process has this node's name and was there first: this node must stop.
    NameLost {
        /// The address at which the other process answers.
        addr: SocketAddr,
    },
}

/// Counters since the start, mostly of what was rejected or dropped.
///
/// ```
/// use cluster_gossip::{Swim, SwimConfig, SwimStats};
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Metadata, Seed};
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let (life, incarnation) = (Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms));
/// let own = Claim::alive("a".parse()?, life, incarnation, "10.0.0.1:4000".parse()?);
/// let mut swim = Swim::new(SwimConfig::lan(), &"demo".parse()?, own, Metadata::default(), boot_ms, Seed::new(1), now);
///
/// // Bytes that are no datagram are counted, and nothing else happens.
/// swim.handle_datagram(now, &"b".parse()?, b"");
/// let SwimStats { malformed, forged, .. } = swim.stats();
/// assert_eq!((malformed, forged), (1, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct SwimStats {
    /// Datagrams, requests or answers that could not be decoded.
    pub malformed: u64,
    /// Messages, and updates in messages, of a kind that this version does not know. They were skipped, and the sender
    /// is not at fault.
    pub unknown: u64,
    /// Claims with an impossible incarnation.
    pub implausible: u64,
    /// Claims and accusations with a wrong signature.
    pub forged: u64,
    /// Unsigned claims and accusations that did not come from their author.
    pub unproven: u64,
    /// Claims that were ignored because their sender keeps sending impossible ones.
    pub muted: u64,
    /// Claims dropped because too many are waiting for certificates.
    pub parked_over_limit: u64,
    /// Members that were not added because the view is full.
    pub over_limit: u64,
    /// Probes that this node sent on schedule.
    pub probes: u64,
    /// Probe rounds without an answer.
    pub unanswered: u64,
    /// Lifelines that ended although the member had not said that it was leaving.
    pub lifelines_ended: u64,
    /// How often a member was heard after all, after its lifeline had ended or its kernel had been asked.
    pub deaths_refuted: u64,
    /// Suspicions of this node that it refuted.
    pub refuted: u64,
    /// Votes that were dropped because their subject already has the maximum number of accusers.
    pub votes_over_limit: u64,
    /// Broadcasts that were rejected because too many are in flight, or replaced by newer ones before all their rounds
    /// were over.
    pub broadcasts_over_limit: u64,
    /// Claims to this node's name that were not followed up because there are too many others.
    pub rivals_over_limit: u64,
    /// Tombstones that were dropped early to make room for newer ones.
    pub tombstones_over_limit: u64,
}
