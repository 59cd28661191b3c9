//! Assigns keys to members by rendezvous hashing (Thaler and Ravishankar, "Using name-based mappings to increase hit
//! rates", 1998).
//!
//! Every member draws a number for every key, and the members with the highest draws own the key. All nodes that know
//! the same members agree without exchanging messages. When a member comes or goes, only the keys that it gets or had
//! move. A member of weight 3 draws three times.
//!
//! A member may take the place of another one; it then draws with that member's name.
//!
//! The numbers are the first draws of a [`Seed`] that is derived from the name of the member's place, XORed with the
//! key's 64-bit FNV-1a hash.

use std::collections::BTreeSet;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use cluster_types::{NodeId, Seed};

/// The members among which keys are distributed, at one moment.
///
/// Keep weights small. Each lookup draws as many numbers as the sum of all weights, so a weight near `u32::MAX` blocks
/// its thread for seconds or longer.
///
/// ```
/// use cluster_manager::{NodeId, Placement};
///
/// let nodes: Vec<NodeId> = ["a", "b", "c"].map(|name| name.parse().unwrap()).into();
/// let placement: Placement = nodes.iter().map(|node| (node.clone(), String::new(), 1)).collect();
/// assert_eq!(placement.owners("a key", 2).len(), 2);
/// assert_eq!(placement.owner("a key"), placement.owners("a key", 2).first().copied());
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(alias = "rendezvous hashing", alias = "consistent hashing")]
pub struct Placement(Vec<Place>);

/// A hash of everything that decides the owners of keys: members, places, zones and weights.
///
/// ```
/// use cluster_manager::membership::PlacementId;
/// use cluster_manager::{NodeId, Placement};
///
/// let node: NodeId = "a".parse()?;
/// let id = |weight| -> PlacementId { Placement::from_iter([(node.clone(), String::new(), weight)]).id() };
/// assert!(id(1) == id(1) && id(1) != id(2));
/// assert_eq!(id(1).to_string().parse(), Ok(id(1)));
/// # Ok::<(), cluster_manager::types::IdError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PlacementId(u64);

impl fmt::Display for PlacementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Reads the hexadecimal digits that it is displayed as.
impl FromStr for PlacementId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    node: NodeId,
    zone: String,
    weight: u32,
    /// The seed of its draws.
    draws: Seed,
}

/// From members with their zones (empty for none) and weights. A member of weight 0 gets no keys.
impl FromIterator<(NodeId, String, u32)> for Placement {
    fn from_iter<I: IntoIterator<Item = (NodeId, String, u32)>>(members: I) -> Self {
        members.into_iter().map(|(node, zone, weight)| (node.to_string(), (node, zone, weight))).collect()
    }
}

/// The same, each with the name of its place.
impl FromIterator<(String, (NodeId, String, u32))> for Placement {
    fn from_iter<I: IntoIterator<Item = (String, (NodeId, String, u32))>>(members: I) -> Self {
        let members = members.into_iter().filter(|(_, (.., weight))| *weight > 0);
        let place = |(name, (node, zone, weight)): (String, (NodeId, String, u32))| Place {
            node,
            zone,
            weight,
            draws: Seed::new(0).derive(&name, 0),
        };
        Self(members.map(place).collect())
    }
}

impl Placement {
    /// Nodes whose placements have the same id give every key the same owners. Send it with a request, so that the
    /// receiver can tell whether the two agree.
    #[must_use]
    pub fn id(&self) -> PlacementId {
        let of = |place: &Place| place.draws.derive(place.node.as_str(), place.weight.into()).derive(&place.zone, 0);
        PlacementId(self.0.iter().map(|place| of(place).get()).fold(0, u64::wrapping_add))
    }

    /// The first owner of a key; `None` if there are no members.
    #[must_use]
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<&NodeId> {
        self.owners(key, 1).first().copied()
    }

    /// The owners of a key, the first one first: `count` members, or all if there are fewer. They are in different
    /// zones as long as there are zones without an owner.
    #[must_use]
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Vec<&NodeId> {
        let positions = self.owners_of_hash(Self::hash(key.as_ref()), count);
        positions.into_iter().map(|position| &self.0[position].node).collect()
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What `cluster-replicas` needs of [`Placement`].
pub trait PlacementInternals {
    /// All that decides the owners of a key: its 64-bit FNV-1a hash. The draws mix the result.
    #[must_use]
    fn hash(key: &[u8]) -> u64;

    /// As `owners`, but as positions among the members that have a weight, in the order given.
    #[must_use]
    fn owners_of_hash(&self, hash: u64, count: usize) -> Vec<usize>;

    /// The positions of the owners of a key for which the member at each position has drawn this number.
    #[must_use]
    fn owners_by_draw(&self, drawn: impl Fn(usize) -> u64, count: usize) -> Vec<usize>;
}

impl PlacementInternals for Placement {
    fn hash(key: &[u8]) -> u64 {
        key.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
    }

    fn owners_of_hash(&self, hash: u64, count: usize) -> Vec<usize> {
        let drawn = |position: usize| {
            let place = &self.0[position];
            let draws = Seed::new(place.draws.get() ^ hash);
            (0..place.weight.into()).map(|n| draws.draw(n)).fold(0, u64::max)
        };
        self.owners_by_draw(drawn, count)
    }

    fn owners_by_draw(&self, drawn: impl Fn(usize) -> u64, count: usize) -> Vec<usize> {
        let mut ranking: Vec<(u64, usize)> = (0..self.0.len()).map(|position| (drawn(position), position)).collect();
        // Equal draws are practically impossible, but their order must be the same everywhere.
        ranking.sort_by(|(a, one), (b, other)| b.cmp(a).then_with(|| self.0[*one].node.cmp(&self.0[*other].node)));
        let mut owners = Vec::with_capacity(count.min(ranking.len()));
        while owners.len() < count && !ranking.is_empty() {
            let mut zones = BTreeSet::new();
            ranking.retain(|(_, position)| {
                let zone = &*self.0[*position].zone;
                // A member without a zone counts as a zone of its own.
                let is_next = owners.len() < count && (zone.is_empty() || zones.insert(zone));
                if is_next {
                    owners.push(*position);
                }
                !is_next
            });
        }
        owners
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn members(count: usize, about: impl Fn(usize) -> (&'static str, u32)) -> Vec<(NodeId, String, u32)> {
        let member = |n| (format!("node-{n}").parse().unwrap(), about(n).0.to_owned(), about(n).1);
        (0..count).map(member).collect()
    }

    fn place(members: &[(NodeId, String, u32)]) -> Placement {
        members.iter().cloned().collect()
    }

    const KEYS: u32 = 20_000;

    #[test]
    fn each_has_its_share_by_weight() {
        let weights = [1, 1, 2, 4];
        let placement = place(&members(4, |n| ("", weights[n])));
        let mut counts = BTreeMap::new();
        for key in 0..KEYS {
            *counts.entry(placement.owner(key.to_le_bytes()).unwrap().as_str()).or_insert(0_u32) += 1;
        }
        for (n, weight) in weights.into_iter().enumerate() {
            let (count, fair) = (counts[&*format!("node-{n}")], KEYS * weight / 8);
            assert!(count.abs_diff(fair) < fair / 10, "node-{n}: {count}, fair is {fair}");
        }
    }

    /// When a member comes, only the keys that it gets move; when it goes, only those that it had. The same holds for a
    /// member whose weight grows.
    #[test]
    fn nothing_moves_that_need_not() {
        let all = members(10, |_| ("", 2));
        let (with, without) = (place(&all), place(&all[..9]));
        let heavier = place(&members(10, |n| ("", if n == 9 { 3 } else { 2 })));
        let (mut moved, mut moved_again) = (0, 0);
        for key in 0..KEYS {
            let key = key.to_le_bytes();
            let (before, after) = (without.owners(key, 3), with.owners(key, 3));
            let newcomer = after.iter().position(|owner| owner.as_str() == "node-9");
            let others: Vec<_> = after.iter().filter(|owner| owner.as_str() != "node-9").collect();
            assert!(before.iter().zip(others).all(|(a, b)| a == b), "{before:?} {after:?}");
            moved += u32::from(newcomer == Some(0));
            if heavier.owner(key) != with.owner(key) {
                assert_eq!(heavier.owner(key).unwrap().as_str(), "node-9");
                moved_again += 1;
            }
        }
        assert!(moved.abs_diff(KEYS / 10) < KEYS / 100, "{moved}");
        // From 2 of 20 to 3 of 21.
        assert!(moved_again < KEYS / 20, "{moved_again}");
    }

    #[test]
    fn copies_are_in_zones_of_their_own_as_long_as_there_are_some() {
        let zones = ["a", "a", "a", "b", "b", "c"];
        let placement = place(&members(6, |n| (zones[n], 1)));
        let zone_of = |node: &NodeId| zones[node.as_str().rsplit('-').next().unwrap().parse::<usize>().unwrap()];
        for key in 0..1_000_u32 {
            let owners = placement.owners(key.to_le_bytes(), 4);
            let mut first: Vec<_> = owners[..3].iter().map(|owner| zone_of(owner)).collect();
            first.sort_unstable();
            assert_eq!(first, ["a", "b", "c"]);
            assert!(zone_of(owners[3]) != "c", "it has one member");
            assert_eq!(placement.owners(key.to_le_bytes(), 9).len(), 6, "no more than there are");
        }
        assert_eq!(Placement::default().owner("x"), None);
        assert_eq!(place(&members(2, |_| ("", 0))).owner("x"), None);
    }

    #[test]
    fn the_id_changes_with_all_that_moves_keys_and_not_with_the_order() {
        let all = members(3, |_| ("z", 1));
        let replacing = all.iter().cloned().map(|member| (member.0.as_str().replace('2', "9"), member));
        let ids = [
            place(&all).id(),
            place(&all[..2]).id(),
            place(&members(3, |n| ("z", 1 + u32::from(n == 2)))).id(),
            place(&members(3, |n| (if n == 2 { "y" } else { "z" }, 1))).id(),
            replacing.collect::<Placement>().id(),
        ];
        assert_eq!(BTreeSet::from(ids).len(), ids.len());
        assert_eq!(all.iter().rev().cloned().collect::<Placement>().id(), ids[0]);
    }

    /// Nodes of two versions must agree, so this must never change. The expected values were computed by another
    /// program, from the description at the head of this file.
    #[test]
    fn a_key_stays_where_it_is_in_every_version() {
        let placement = place(&members(5, |n| ("", n as u32 + 1)));
        let owners = ["", "a", "user:1", "user:2", "ü"].map(|key| placement.owners(key, 2));
        let owners = owners.map(|owners| owners.iter().map(|owner| &owner.as_str()[5..]).collect::<String>());
        assert_eq!(owners, ["31", "32", "40", "32", "43"]);
    }
}
