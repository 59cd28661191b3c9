//! The voters by name, and what counts as a majority of them.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use cluster_types::{IdError, NodeId};

/// The most voters. A set of them is the bits of a `u16`.
const VOTERS_MAX: usize = 15;

/// The most bytes in the names of a roster, so that two rosters fit into a datagram.
const NAMES_LEN_MAX: usize = 480;

/// The most characters of a bad name that an error repeats.
const QUOTED_MAX: usize = 128;

/// The names of the nodes that vote on leases. Their order does not matter. Cheap to clone.
///
/// ```
/// use cluster_lease::{Roster, RosterError};
///
/// let roster: Roster = "db-2,db-1,db-3".parse()?;
/// assert_eq!(roster, Roster::new(["db-1", "db-2", "db-3"])?);
/// assert_eq!(roster.majority(), 2);
/// assert_eq!("".parse::<Roster>(), Err(RosterError::Empty));
/// # Ok::<(), RosterError>(())
/// ```
#[derive(Debug, Clone, Eq)]
#[doc(alias = "voters", alias = "voter set")]
pub struct Roster(Arc<[NodeId]>);

/// Why names are not a roster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RosterError {
    /// There are no names.
    #[error("the roster is empty: name the nodes that vote, usually three or five")]
    Empty,
    /// One of them cannot be the name of a node.
    #[error("the roster names {name:?}, which is not a valid node name")]
    Name {
        /// The name.
        name: String,
        /// What is wrong with it.
        source: IdError,
    },
    /// A name is there twice, probably in place of another one.
    #[error("the roster names {0} twice: name each voter once")]
    Twice(NodeId),
    /// There are too many names, or they are too long.
    #[error(
        "the roster has {voters} voters with {len} bytes in their names: at most {VOTERS_MAX} and {NAMES_LEN_MAX} are \
         possible; three or five voters are enough for a cluster of any size"
    )]
    TooLarge {
        /// The number of names.
        voters: usize,
        /// Their total length.
        len: usize,
    },
}

impl Roster {
    /// A roster of these nodes.
    ///
    /// # Errors
    /// See [`RosterError`].
    pub fn new(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, RosterError> {
        let node = |name: &str| {
            NodeId::new(name)
                .map_err(|source| RosterError::Name { name: name.chars().take(QUOTED_MAX).collect(), source })
        };
        let mut voters = names.into_iter().map(|name| node(name.as_ref())).collect::<Result<Vec<_>, _>>()?;
        voters.sort_unstable();
        let len = voters.iter().map(|voter| voter.as_str().len()).sum();
        if let Some(pair) = voters.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(RosterError::Twice(pair[0].clone()));
        }
        match voters.len() {
            0 => Err(RosterError::Empty),
            count if count > VOTERS_MAX || len > NAMES_LEN_MAX => Err(RosterError::TooLarge { voters: count, len }),
            _ => Ok(Self(voters.into())),
        }
    }

    /// The voters, ordered by name.
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.0
    }

    /// Whether a node is a voter.
    #[must_use]
    pub fn contains(&self, node: &NodeId) -> bool {
        self.0.contains(node)
    }

    /// The smallest number of voters that is more than half.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }

    /// The voters for which `is_in` holds, one bit each.
    pub(crate) fn bits(&self, is_in: impl Fn(&NodeId) -> bool) -> u16 {
        self.0.iter().enumerate().fold(0, |bits, (place, voter)| bits | u16::from(is_in(voter)) << place)
    }
}

impl PartialEq for Roster {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Hash for Roster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// From names with commas between them.
impl FromStr for Roster {
    type Err = RosterError;

    fn from_str(text: &str) -> Result<Self, RosterError> {
        Self::new(text.split(',').map(str::trim).filter(|name| !name.is_empty()))
    }
}

impl fmt::Display for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(NodeId::as_str).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_roster_is_refused_with_its_reason() {
        let error = |text: &str| text.parse::<Roster>().unwrap_err();
        assert_eq!(error(" , "), RosterError::Empty);
        assert_eq!(error("a,b,a"), RosterError::Twice("a".parse().unwrap()));
        assert!(matches!(error("a,b c"), RosterError::Name { name, .. } if name == "b c"));
        let names = |count, len| Roster::new((0..count).map(|n| format!("{n:0len$}")));
        assert!(names(15, 32).is_ok());
        assert_eq!(names(16, 2), Err(RosterError::TooLarge { voters: 16, len: 32 }));
        assert_eq!(names(8, 61), Err(RosterError::TooLarge { voters: 8, len: 488 }));
    }
}
