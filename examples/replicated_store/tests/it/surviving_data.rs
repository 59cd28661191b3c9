//! The manual's two recipes that create a layout over data that is already there.

use std::collections::BTreeMap;
use std::fs;

use cluster_manager::Placement;
use cluster_replicas::LAYOUT_FILE;

use crate::fleet::{Entries, Fleet, WAIT, http, until};
use crate::load::{Caller, KEYS};

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

fn repair(fleet: &Fleet, names: &[&str]) {
    for name in names {
        assert_eq!(http(fleet.port(name), "POST", "/repair", "").unwrap(), (200, String::new()), "{name}");
    }
}

#[test]
fn adoption_keeps_the_owners_of_a_placement_and_deletes_nothing() {
    let Some(mut fleet) = Fleet::new() else { return };
    // `e` has replaced a store that was called `old`.
    let stores = [("a", "a", "x", 2), ("b", "b", "y", 1), ("c", "c", "z", 1), ("d", "d", "y", 1), ("e", "old", "z", 1)];
    let places =
        stores.map(|(name, place, zone, weight)| (place.to_owned(), (name.parse().unwrap(), zone.into(), weight)));
    let placement = Placement::from_iter(places);
    let mut disks: BTreeMap<&str, Entries> = BTreeMap::new();
    for key in (0..KEYS).map(|key| format!("key-{key}")) {
        for owner in placement.owners(&key, 3).into_iter().skip(1) {
            disks.entry(owner.as_str()).or_default().insert(key.clone(), (1, Some(key.clone())));
        }
    }
    // Its only copy is on a store that does not own it.
    let stranger = FIVE.into_iter().find(|name| placement.owners("stray", 3).iter().all(|it| it.as_str() != *name));
    disks.get_mut(stranger.unwrap()).unwrap().insert("stray".into(), (1, Some("stray".into())));
    for (name, place, zone, _) in stores {
        fleet.set_metadata(name, format!("role=store,place={place},zone={zone}"));
        fleet.fill_disk(name, &disks[name]);
    }
    fleet.start(&FIVE);

    let create = format!("layout create --from-members role=store --expect {}", placement.id());
    let refusal = fleet.try_run(&create).unwrap_err();
    assert!(refusal.contains(&placement.id().to_string()), "{refusal}");
    assert!(fleet.status()["layout"].is_null());
    fleet.run(&format!("{create} --weight a=2"));
    fleet.until_settled();
    let check = |fleet: &Fleet, key: &str| {
        assert_eq!(http(fleet.port("b"), "GET", &format!("/keys/{key}"), "").unwrap(), (200, key.to_owned()));
    };
    (0..KEYS).for_each(|key| check(&fleet, &format!("key-{key}")));

    // Nor does a restart delete anything.
    fleet.kill(&FIVE);
    fleet.start(&FIVE);
    fleet.until_settled();
    fleet.kill(&FIVE);
    assert_eq!(BTreeMap::from(FIVE.map(|name| (name, fleet.entries(name)))), disks);

    fleet.start(&FIVE);
    until(|| fleet.try_run("doctor"));
    repair(&fleet, &FIVE);
    fleet.run(&format!("layout apply --remove {} {WAIT}", stranger.unwrap()));
    check(&fleet, "stray");
}

#[test]
fn recovery_from_two_lost_disks_keeps_every_surviving_entry() {
    let Some(mut fleet) = Fleet::new() else { return };
    fleet.start(&FIVE);
    fleet.run("layout create a b c d e");
    let mut caller = Caller::new(0..KEYS);
    caller.write_all(fleet.port("a"));
    // Now every owner has every key, so each has a surviving copy.
    repair(&fleet, &FIVE);
    for name in ["d", "e"] {
        fleet.lose_disk(name);
    }
    fleet.start(&["d", "e"]);
    assert!((1..KEYS).contains(&caller.unreadable(fleet.port("a"))));
    fleet.try_run("layout apply --replace d,e --wait 2s").unwrap_err();

    fleet.kill_all();
    let survivors = FIVE.map(|name| fleet.entries(name));
    for name in FIVE {
        fs::remove_file(fleet.disk(name).join(LAYOUT_FILE)).unwrap();
    }
    fleet.start_agent();
    // Another set of stores, so that some copies are on disks that no longer own them.
    let six = ["a", "b", "c", "d", "e", "f"];
    fleet.start(&six);
    fleet.run("layout create a b c d e f");
    fleet.until_settled();
    repair(&fleet, &six);
    caller.check_all(fleet.port("f"));

    fleet.kill_all();
    for (name, before) in FIVE.into_iter().zip(survivors) {
        let after = fleet.entries(name);
        assert!(before.iter().all(|(key, held)| after.get(key) == Some(held)), "{name} has deleted an entry");
    }
}
