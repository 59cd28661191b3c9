//! Finds metadata that misplaces keys without any error: a place with several members, and zones that only some have.

use std::collections::BTreeMap;

use cluster_manager::MemberInfo;
use cluster_manager::gossip::internal::ZONE_KEY;
use cluster_manager::internal::PLACE_KEY;

use super::findings::{Finding, Level, some};

pub(super) fn findings(members: &[MemberInfo]) -> Vec<Finding> {
    let placed = members.iter().filter(|member| member.state.keeps_its_place() && member.metadata_arrived);
    let placed = Vec::from_iter(placed);
    let mut found = shared_places(&placed);
    found.extend(missing_zones(&placed));
    found
}

fn shared_places(members: &[&MemberInfo]) -> Vec<Finding> {
    let mut by_place: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in members {
        let place = member.metadata.value(PLACE_KEY).unwrap_or(member.node.as_str());
        by_place.entry(place).or_default().push(member.node.to_string());
    }
    let finding = |(place, nodes): (&str, Vec<String>)| {
        // A replacement may run beside its predecessor for a while.
        let is_replacement = nodes.len() == 2 && nodes.iter().any(|node| node == place);
        Finding {
            kind: "place_claimed_twice".into(),
            level: if is_replacement { Level::Note } else { Level::Problem },
            nodes,
            what: format!("they all claim the place {place:?}, so `placement` gives keys to only one of them"),
            remedy: "the metadata `place` names the member that a node replaces: stop that member, or remove the key"
                .into(),
        }
    };
    by_place.into_iter().filter(|(_, nodes)| nodes.len() > 1).map(finding).collect()
}

/// Only a note, because the members without a zone may own no keys.
fn missing_zones(members: &[&MemberInfo]) -> Option<Finding> {
    let has_zone = |member: &MemberInfo| member.metadata.value(ZONE_KEY).is_some_and(|zone| !zone.is_empty());
    let (with, without): (Vec<&MemberInfo>, Vec<&MemberInfo>) = members.iter().partition(|member| has_zone(member));
    let names = |members: &[&MemberInfo]| Vec::from_iter(members.iter().map(|member| member.node.to_string()));
    (!with.is_empty() && !without.is_empty()).then(|| Finding {
        kind: "zone_missing".into(),
        level: Level::Note,
        nodes: names(&without),
        what: format!("it has no zone, unlike {}, so two copies of a key may share a zone", some(&names(&with))),
        remedy: "give --zone to every member that owns keys, or to none".into(),
    })
}

#[cfg(test)]
mod tests {
    use cluster_manager::{Metadata, State};

    use super::*;

    fn member(name: &str, pair: Option<(&str, &str)>) -> MemberInfo {
        let mut member = MemberInfo::new(name.parse().unwrap(), "10.0.0.1:1".parse().unwrap());
        member.metadata = Metadata::new(pair.map(|(key, value)| (key.to_owned(), value.to_owned()))).unwrap();
        member
    }

    fn found(members: &[MemberInfo]) -> Vec<String> {
        let words = |finding: Finding| format!("{:?} {} {}", finding.level, finding.kind, finding.nodes.join(","));
        findings(members).into_iter().map(words).collect()
    }

    #[test]
    fn a_place_with_several_members_is_reported() {
        let in_basel = ["a", "b", "c"].map(|name| member(name, Some(("place", "basel"))));
        assert_eq!(found(&in_basel), ["Problem place_claimed_twice a,b,c"]);
        let mut replaced = [member("b", None), member("c", None), member("c2", Some(("place", "c")))];
        assert_eq!(found(&replaced), ["Note place_claimed_twice c,c2"]);
        replaced[1].state = State::Failed;
        assert_eq!(found(&replaced), [""; 0]);
    }

    #[test]
    fn a_member_without_a_zone_is_reported_if_others_have_one() {
        let mut members = [member("a", Some(("zone", "north"))), member("b", None), member("c", Some(("zone", "")))];
        assert_eq!(found(&members), ["Note zone_missing b,c"]);
        assert_eq!((found(&members[..1]), found(&members[1..])), (vec![], vec![]));
        members[1].metadata_arrived = false;
        assert_eq!(found(&members), ["Note zone_missing c"]);
    }
}
