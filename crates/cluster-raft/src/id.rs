//! A member's name as a `Copy` type, so that openraft's votes and log ids are `Copy` too.

use std::fmt;
use std::str::FromStr;

use cluster_manager::NodeId;
use cluster_manager::types::IdError;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum length of a name.
const LEN_MAX: usize = 64;

/// A member of a Raft group, identified by the name in its certificate. The default value stands for no member.
///
/// ```
/// use cluster_raft::RaftId;
///
/// let id: RaftId = "db-1".parse()?;
/// assert_eq!(id.to_string(), "db-1");
/// assert!("not a name".parse::<RaftId>().is_err());
/// # Ok::<(), cluster_manager::types::IdError>(())
/// ```
// The name is padded with zeros, so ordering by bytes is ordering by name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftId([u8; LEN_MAX]);

impl RaftId {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let len = self.0.iter().position(|byte| *byte == 0).unwrap_or(LEN_MAX);
        // The bytes come from a name, which is ASCII.
        std::str::from_utf8(&self.0[..len]).unwrap_or_default()
    }

    /// The name as a [`NodeId`]; `None` for the default value.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        self.as_str().parse().ok()
    }
}

impl Default for RaftId {
    fn default() -> Self {
        Self([0; LEN_MAX])
    }
}

impl From<&NodeId> for RaftId {
    fn from(node: &NodeId) -> Self {
        let (mut bytes, name) = ([0; LEN_MAX], node.as_str().as_bytes());
        bytes[..name.len()].copy_from_slice(name);
        Self(bytes)
    }
}

/// For nodes that are numbered from 1: the number becomes the name. 0 stands for no member, as in openraft's own
/// storage tests.
impl From<u64> for RaftId {
    fn from(number: u64) -> Self {
        let (mut bytes, name) = ([0; LEN_MAX], number.to_string());
        if number > 0 {
            bytes[..name.len()].copy_from_slice(name.as_bytes());
        }
        Self(bytes)
    }
}

impl FromStr for RaftId {
    type Err = IdError;

    fn from_str(name: &str) -> Result<Self, IdError> {
        Ok(Self::from(&name.parse::<NodeId>()?))
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Serialize for RaftId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for RaftId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Name)
    }
}

/// Takes a string whether or not the format can lend it.
struct Name;

impl de::Visitor<'_> for Name {
    type Value = RaftId;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a member")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<RaftId, E> {
        if name.is_empty() { Ok(RaftId::default()) } else { name.parse().map_err(E::custom) }
    }

    fn visit_bytes<E: de::Error>(self, name: &[u8]) -> Result<RaftId, E> {
        self.visit_str(std::str::from_utf8(name).map_err(E::custom)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_every_length_are_kept_and_ordered() {
        for name in ["a", &"n".repeat(LEN_MAX)] {
            let id: RaftId = name.parse().unwrap();
            assert_eq!((id.as_str(), id.node().unwrap().as_str()), (name, name));
            let bytes = postcard::to_vec(&id).unwrap();
            assert_eq!(bytes.len(), name.len() + 1, "no longer than the name");
            assert_eq!(postcard::from_bytes::<RaftId>(&bytes).unwrap(), id);
        }
        let ids = ["a", "a-1", "a1", "b"].map(|name| name.parse::<RaftId>().unwrap());
        assert!(ids.is_sorted());
        assert_eq!((RaftId::from(17).as_str(), RaftId::from(0)), ("17", RaftId::default()));
    }

    #[test]
    fn nobody_is_no_member_and_no_name_is_refused() {
        let nobody = RaftId::default();
        assert_eq!((nobody.as_str(), nobody.node()), ("", None));
        let bytes = postcard::to_vec(&nobody).unwrap();
        assert_eq!(postcard::from_bytes::<RaftId>(&bytes).unwrap(), nobody);
        let bytes = postcard::to_vec(&"n".repeat(LEN_MAX + 1)).unwrap();
        assert!(postcard::from_bytes::<RaftId>(&bytes).is_err());
    }
}
