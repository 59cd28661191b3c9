//! Covers, and the rings that changes produce.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{first, name, ring, slot};
use crate::protocol::change::{Candidate, Candidates, Change, FirstLayout, NewStore, Plan};
use crate::protocol::id::{DiskId, LayoutId};
use crate::protocol::layout::Layout;
use crate::protocol::ring::{Ring, Slot};

/// Ten stores that are up, with the disks that [`slot`] gives them.
fn candidates() -> Candidates {
    (0..10).map(|number| (name(number), Candidate { disk: slot(number).disk, zone: None, place: None })).collect()
}

fn changed(layout: &Layout, change: &Change) -> Layout {
    change.resolve(layout, &candidates()).unwrap().advanced().unwrap().advanced().unwrap()
}

fn owners_of_200_keys(layout: &Layout) -> Vec<String> {
    let names =
        |key: u32| Vec::from_iter(layout.owners(key.to_le_bytes()).iter().map(|owner| owner.name.as_str())).join(" ");
    (0..200).map(names).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Five stores have 120 rankings, so 1,500 keys meet each of them, except once in 2,000 cases.
    #[test]
    fn a_set_is_a_cover_exactly_if_it_has_a_quorum_of_every_key(
        stores in prop::collection::vec((prop::sample::select(vec!["", "x", "y", "z"]), any::<bool>()), 1..=5),
        replicas in 1..=5_u8,
    ) {
        let slots = stores.iter().enumerate().map(|(number, (zone, _))| Slot { zone: (*zone).to_owned(), ..slot(number) });
        let ring = Ring::try_from(Vec::from_iter(slots)).unwrap();
        let includes = |store: &Slot| stores[store.disk.get() as usize].1;
        let has_majority = |hash| {
            let owners = Vec::from_iter(ring.owners(hash, replicas));
            2 * owners.iter().filter(|owner| includes(owner)).count() > owners.len()
        };
        prop_assert_eq!(ring.is_cover(replicas, includes), (0..1_500).all(has_majority));
    }
}

#[test]
fn a_replacement_inherits_exactly_its_predecessors_keys_also_if_it_is_replaced_or_the_old_name_returns() {
    let original = first(&[0, 1, 2, 3, 4]);
    let renamed = |to| Vec::from_iter(owners_of_200_keys(&original).iter().map(|owners| owners.replace("s2", to)));
    let once = changed(&original, &Change::new().replacing(name(2), name(5)));
    assert_eq!(owners_of_200_keys(&once), renamed("s5"));
    let twice = changed(&once, &Change::new().replacing(name(5), name(6)));
    assert_eq!(owners_of_200_keys(&twice), renamed("s6"));

    // The returning name is a newcomer like any other: it pushes out last owners, and takes nobody's place.
    let returned = changed(&twice, &Change::new().adding(name(2)));
    for (before, after) in owners_of_200_keys(&twice).iter().zip(owners_of_200_keys(&returned)) {
        let others = Vec::from_iter(after.split(' ').filter(|owner| *owner != "s2")).join(" ");
        assert!(before.starts_with(&others), "{before} became {after}");
    }
}

/// The id and the owners were printed by the source of 0.9.0's `Placement`, for the keys 0 to 47.
#[test]
fn a_first_layout_has_the_owners_that_0_9_0_gave_its_stores() {
    let seats = [
        ("s0", 0, "x", 1),
        ("old", 1, "y", 3),
        ("s2", 2, "x", 2),
        ("s3", 3, "", 1),
        ("s4", 4, "y", 1),
        ("s5", 5, "z", 1),
    ];
    let id = "e9c5b9a15c843843".parse().unwrap();
    let recorded = "103 213 152 234 510 150 132 045 045 213 425 105 125 152 105 213 503 430 531 513 132 251 132 325 \
                    051 213 051 423 015 213 513 453 150 342 321 512 125 213 253 425 150 432 123 245 015 123 015 312";
    let mut candidates = candidates();
    for (place, number, zone, _) in seats {
        let metadata = candidates.get_mut(&name(number)).unwrap();
        metadata.place = Some(place.to_owned()).filter(|place| place == "old");
        metadata.zone = Some(zone.to_owned());
    }
    let weighted = seats.map(|(_, number, _, weight)| NewStore::new(name(number)).with_weight(weight));
    let layout = FirstLayout::new(weighted, 3).expecting(id).resolve(LayoutId::new(1), &candidates).unwrap();
    let owners = Vec::from_iter(owners_of_200_keys(&layout)[..48].iter().map(|names| names.replace(['s', ' '], "")));
    assert_eq!(owners.join(" "), recorded);
    let unweighted = FirstLayout::new((0..6).map(name), 3).expecting(id);
    assert!(unweighted.resolve(LayoutId::new(1), &candidates).unwrap_err().contains("check their names"));
}

#[test]
fn an_invalid_change_is_refused_with_its_reason() {
    let layout = first(&[0, 1, 2]);
    let adding = |store: NewStore| Change::new().adding(store);
    let cases = [
        (Change::new(), "leaves the ring as it is"),
        (Change::new().removing(name(2)), "would fall from 3 to 2"),
        (Change::new().removing(name(3)), "s3 is not in the layout"),
        (Change::new().adding(name(11)), "s11 is not a store that is up"),
        (Change::new().adding(name(1)), "s1 would be in the layout twice"),
        (Change::new().replacing(name(1), name(1)), "nothing to replace"),
        (Change::new().replacing(name(1), name(2)), "s2 would be in the layout twice"),
        (Change::new().with_weight(name(1), 0), "has the weight 0"),
        (Change::new().with_weight(name(1), 1_001), "has the weight 1001"),
        (adding(NewStore::new(name(3)).with_place("s1")), "s3 shares the place \"s1\""),
        (adding(NewStore::new(name(3)).with_zone("a\nb")), "printable text"),
        (adding(NewStore::new(name(3)).with_place("p".repeat(129))), "128 bytes"),
    ];
    for (change, reason) in cases {
        let error = change.resolve(&layout, &candidates()).unwrap_err();
        assert!(error.contains(reason), "{change:?}: {error}");
    }
    let renamed = Ring::try_from(vec![slot(0), slot(1), Slot { disk: DiskId::new(2), ..slot(3) }]).unwrap();
    assert!(layout.copying_to(renamed).unwrap_err().contains("cannot take another name"));
    assert!(Layout::first(LayoutId::new(1), 0, ring(&[0])).unwrap_err().contains("at least one replica"));
}

#[test]
fn a_plan_has_the_share_of_the_keys_that_gain_an_owner() {
    // A newcomer among n equal stores is one of the three owners of 3/n of the keys.
    for (before, share) in [(&[0][..], 1.0), (&[0, 1, 2], 0.75), (&[0, 1, 2, 3, 4, 5, 6, 7, 8], 0.3)] {
        let plan = Plan::of(&Change::new().adding(name(9)).resolve(&first(before), &candidates()).unwrap());
        assert!((plan.moved - share).abs() < 0.025, "{} instead of {share}", plan.moved);
        assert_eq!(BTreeSet::from_iter(plan.ring.stores().iter().map(|store| store.disk)).len(), before.len() + 1);
    }
}
