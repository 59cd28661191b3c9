//! A statement about a node ([`Claim`]), what is known about a node ([`Member`]), and the merge rule for claims.
//!
//! The rule is a total order, and merging takes the maximum. Merging is therefore commutative, associative and
//! idempotent, and the order in which gossip arrives does not matter.
//!
//! | compared first to last | higher wins |
//! |---|---|
//! | incarnation | only the node itself raises it |
//! | state | Left > Failed > Away > Suspect > Alive |
//! | metadata version | the newer metadata |
//! | address bytes | arbitrary, but the same everywhere |
//! | life | arbitrary, but the same everywhere |
//! | facts | arbitrary, but the same everywhere; any facts win over none |

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::blame::{Blame, Blamed};
use crate::facts::Facts;
use crate::id::NodeId;
use crate::incarnation::{Incarnation, Life};
use crate::limits::METADATA_LEN_MAX;
use crate::time::Instant;

/// The state of a node. At equal incarnation, the later state in this order wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The member answers.
    Alive,
    /// The member is suspected of having failed, and can refute that until its deadline.
    Suspect,
    /// The node announced that it will be back shortly. If it is not, it is declared failed.
    Away,
    /// The node was declared failed. Members remember it and keep trying to reconnect; only a higher incarnation
    /// revives it.
    Failed,
    /// The node left on its own.
    Left,
}

impl State {
    /// Every state, in order of precedence.
    pub const ALL: [Self; 5] = [Self::Alive, Self::Suspect, Self::Away, Self::Failed, Self::Left];

    /// Whether the node takes part in the cluster: it is probed, gossiped to and counted.
    #[must_use]
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }

    /// Whether the node keeps its place: it takes part, or will again shortly. Its work is not moved to other nodes.
    #[must_use]
    pub const fn keeps_its_place(self) -> bool {
        self.is_live() || matches!(self, Self::Away)
    }

    /// Whether the node itself announces this state. Suspect and failed are declared by others.
    #[must_use]
    pub const fn is_self_declared(self) -> bool {
        matches!(self, Self::Alive | Self::Away | Self::Left)
    }

    /// Whether the node has left, for good or temporarily.
    #[must_use]
    pub const fn is_leave(self) -> bool {
        matches!(self, Self::Away | Self::Left)
    }

    /// The name used in events, JSON and tables.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Away => "away",
            Self::Failed => "failed",
            Self::Left => "left",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// One statement about one node. Claims are the unit of gossip.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[doc(alias = "membership update")]
pub struct Claim {
    /// The subject.
    pub node: NodeId,
    /// The process under that name that the claim is about.
    pub life: Life,
    /// How recent the claim is.
    pub incarnation: Incarnation,
    /// The state that the claim assigns to the subject.
    pub state: State,
    /// Version of the subject's metadata: counted from 1 in each life, 0 if it has none.
    pub meta_version: u32,
    /// The subject's address.
    pub addr: SocketAddr,
    /// What else the subject announces about itself. Constant for a whole life, except that a node that leaves
    /// temporarily adds when it will be back.
    pub facts: Facts,
}

type MergeKey<'a> = (Incarnation, State, u32, u8, [u8; 16], u16, Life, &'a Facts);

impl Claim {
    /// The claim of a node that has just started.
    #[must_use]
    pub const fn alive(node: NodeId, life: Life, incarnation: Incarnation, addr: SocketAddr) -> Self {
        Self { node, life, incarnation, state: State::Alive, meta_version: 0, addr, facts: Facts::NONE }
    }

    /// Whether this claim replaces `known`, a claim about the same node. Equal claims do not replace each other.
    #[must_use]
    pub fn supersedes(&self, known: &Self) -> bool {
        debug_assert_eq!(self.node, known.node, "claims about different nodes are not comparable");
        self.merge_key() > known.merge_key()
    }

    fn merge_key(&self) -> MergeKey<'_> {
        let (family, octets) = match self.addr.ip() {
            IpAddr::V4(ip) => (4, ip.to_ipv6_mapped().octets()),
            IpAddr::V6(ip) => (6, ip.octets()),
        };
        (self.incarnation, self.state, self.meta_version, family, octets, self.addr.port(), self.life, &self.facts)
    }
}

/// Why metadata is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// Keys and values together are too long.
    #[error("the metadata is {len} bytes long: at most {METADATA_LEN_MAX} are allowed")]
    TooLong {
        /// Sum of the lengths of all keys and values.
        len: usize,
    },
    /// A key is empty.
    #[error("a metadata key must not be empty")]
    EmptyKey,
}

impl Blamed for MetadataError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// What a node announces about itself beyond its address: zone, role, version. Cheap to clone, ordered by key, at most
/// 64 KiB.
///
/// ```
/// use cluster_types::{Metadata, MetadataError};
///
/// let own = |text: &str| text.to_owned();
/// let follower = Metadata::new([("zone", "a"), ("role", "follower")])?;
/// let leader = follower.with([(own("role"), Some(own("leader")))])?;
/// assert_eq!(leader.iter().collect::<Vec<_>>(), [("role", "leader"), ("zone", "a")]);
///
/// let too_much = leader.with([(own("report"), Some("x".repeat(64 * 1_024)))]);
/// assert!(matches!(too_much, Err(MetadataError::TooLong { .. })), "the whole is 64 KiB at most");
/// # Ok::<(), MetadataError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Metadata(Option<Arc<[Pair]>>);

/// A key and its value. Pairs are kept in a sorted slice: even the smallest tree takes 544 bytes.
type Pair = (Box<str>, Box<str>);

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Metadata").field(&BTreeMap::from_iter(self.iter())).finish()
    }
}

impl Metadata {
    /// Checks and stores the pairs. If a key is repeated, its last value is kept.
    ///
    /// # Errors
    /// If a key is empty, or the total is more than 64 KiB.
    pub fn new<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, MetadataError> {
        let map: BTreeMap<String, String> = pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        if map.contains_key("") {
            return Err(MetadataError::EmptyKey);
        }
        let metadata =
            Self((!map.is_empty()).then(|| map.into_iter().map(|(key, value)| (key.into(), value.into())).collect()));
        match metadata.len() {
            len if len > METADATA_LEN_MAX => Err(MetadataError::TooLong { len }),
            _ => Ok(metadata),
        }
    }

    /// A copy with these changes: a value sets the key, `None` removes it. All other keys are kept.
    ///
    /// # Errors
    /// The same as for [`new`](Self::new).
    pub fn with(&self, changes: impl IntoIterator<Item = (String, Option<String>)>) -> Result<Self, MetadataError> {
        let mut pairs = BTreeMap::from_iter(self.iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
        for (key, value) in changes {
            match value {
                Some(value) => drop(pairs.insert(key, value)),
                None => drop(pairs.remove(&key)),
            }
        }
        Self::new(pairs)
    }

    /// The value of a key.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        let pairs = self.0.as_deref()?;
        pairs.binary_search_by_key(&key, |(key, _)| key).ok().map(|at| &*pairs[at].1)
    }

    /// Total length of all keys and values, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// All pairs, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.as_deref().unwrap_or_default().iter().map(|(key, value)| (&**key, &**value))
    }

    /// Whether there are no pairs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

/// What is known about a node: the claim that won the merge, and the metadata.
///
/// Events carry one. To test your own code that reads events, construct one by hand:
///
/// ```
/// use cluster_types::{Claim, Incarnation, Instant, Life, Member, Metadata, State};
///
/// fn is_free(member: &Member) -> bool {
///     member.state() == State::Alive && member.metadata.value("busy").is_none()
/// }
///
/// let (life, incarnation) = (Life::new(1, 7), Incarnation::from_unix_ms(1));
/// let claim = Claim::alive("worker-1".parse()?, life, incarnation, "10.0.0.1:7946".parse()?);
/// let worker = Member::new(claim, Instant::START).with_metadata(Metadata::new([("disk", "ssd")])?);
/// assert!(is_free(&worker));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The claim that won the merge.
    pub claim: Claim,
    /// The node's metadata, as far as it has [arrived](Self::metadata_arrived).
    pub metadata: Metadata,
    /// Whether `metadata` has the version that the claim names. If not, it is still being fetched, and `metadata` holds
    /// the previous version or is empty.
    pub metadata_arrived: bool,
    /// Whether this node has proof that the member exists. It is false only for a failed member that is known by
    /// hearsay: any member could have made that one up.
    pub is_proven: bool,
    /// When the state last changed on this node.
    pub since: Instant,
}

impl Member {
    /// A member of which only the claim is known. If the claim says that the node has no metadata, none is missing.
    #[must_use]
    pub fn new(claim: Claim, since: Instant) -> Self {
        let metadata_arrived = claim.meta_version == 0;
        Self { claim, metadata: Metadata::default(), metadata_arrived, is_proven: true, since }
    }

    /// The same member with its metadata.
    #[must_use]
    pub fn with_metadata(self, metadata: Metadata) -> Self {
        Self { metadata, metadata_arrived: true, ..self }
    }

    /// The node's name.
    #[must_use]
    pub const fn node(&self) -> &NodeId {
        &self.claim.node
    }

    /// The node's current state.
    #[must_use]
    pub const fn state(&self) -> State {
        self.claim.state
    }
}

#[cfg(test)]
mod tests;
