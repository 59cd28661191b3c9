//! Which member has which place when keys are assigned: its own, or that of a member that it replaces.

use std::collections::BTreeMap;

use cluster_gossip::internal::ZONE_KEY;

use super::MemberInfo;
use crate::services::placement::Placement;

/// The metadata key with which a member takes the place of another one; its value is the other's name. When that member
/// leaves, the new one gets its keys, and no other keys move. While both are there, the older process has the place.
/// Without this key, a member's place has the member's own name.
///
/// ```
/// use cluster_manager::internal::PLACE_KEY;
/// use cluster_manager::{Cluster, Placement};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("db-4", &Cluster::local_authority("demo")?).start().await?;
/// cluster.change_metadata([(PLACE_KEY.to_owned(), Some("db-1".to_owned()))]).await?;
///
/// // db-1 is gone: db-4 keeps its keys.
/// let seat = ("db-1".to_owned(), (cluster.node().clone(), String::new(), 1));
/// let expected: Placement = [seat].into_iter().collect();
/// assert_eq!(cluster.placement(|_member| 1), expected);
/// # Ok(())
/// # }
/// ```
pub const PLACE_KEY: &str = "place";

pub(super) fn placement_of(places: BTreeMap<String, MemberInfo>, weight: impl Fn(&MemberInfo) -> u32) -> Placement {
    let place = |(place, member): (String, MemberInfo)| {
        let (zone, weight) = (member.metadata.value(ZONE_KEY).unwrap_or_default().to_owned(), weight(&member));
        (place, (member.node, zone, weight))
    };
    places.into_iter().map(place).collect()
}

/// The member in each place, by the name of the place. Of several, a live one goes before one that is away, and then the
/// oldest process has it.
pub(super) fn by_place(members: impl IntoIterator<Item = MemberInfo>) -> BTreeMap<String, MemberInfo> {
    let rank = |member: &MemberInfo| (!member.state.is_live(), member.life);
    let mut places: BTreeMap<String, MemberInfo> = BTreeMap::new();
    for member in members.into_iter().filter(|member| member.state.keeps_its_place()) {
        if places.get(place_of(&member)).is_none_or(|held| rank(&member) < rank(held)) {
            places.insert(place_of(&member).to_owned(), member);
        }
    }
    places
}

fn place_of(member: &MemberInfo) -> &str {
    member.metadata.value(PLACE_KEY).unwrap_or(member.node.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Features, Incarnation, Life, Metadata, State};

    /// A new machine replaces an old one: nothing moves while both are there, and then the new one gets all keys of the
    /// old one.
    #[test]
    fn a_replacement_member_inherits_the_keys_of_its_predecessor() {
        let member = |name: &str, state, life, place: Option<&str>| MemberInfo {
            node: name.parse().unwrap(),
            life: Life::new(1, life),
            addr: "10.0.0.1:1".parse().unwrap(),
            also_at: None,
            state,
            state_for: None,
            incarnation: Incarnation::from_raw(1),
            rtt: None,
            metadata: Metadata::new(place.map(|place| (PLACE_KEY.to_owned(), place.to_owned()))).unwrap(),
            metadata_arrived: true,
            metadata_version: 0,
            features: Features::NONE,
            is_proven: true,
        };
        let owners = |old: State| {
            let others = [member("a", State::Alive, 1, None), member("b", State::Alive, 2, None)];
            let replaced = [member("old", old, 3, None), member("new", State::Alive, 4, Some("old"))];
            let seats = by_place(others.into_iter().chain(replaced));
            let placement: Placement =
                seats.into_iter().map(|(place, m)| (place, (m.node, String::new(), 1))).collect();
            let owner = |key: u32| placement.owner(key.to_le_bytes()).unwrap().to_string();
            (0..300).map(owner).collect::<Vec<_>>()
        };
        let before = owners(State::Alive);
        assert!(before.contains(&"old".to_owned()) && !before.contains(&"new".to_owned()));
        let after: Vec<String> = before.iter().map(|owner| owner.replace("old", "new")).collect();
        for gone in [State::Away, State::Failed, State::Left] {
            assert_eq!(owners(gone), after, "{gone}");
        }
    }
}
