//! Changes of the layout under writes and crashes.

use std::collections::BTreeMap;

use cluster_manager::Placement;
use rustix::process::Signal;

use crate::fleet::{Fleet, WAIT};
use crate::load::{Caller, KEYS, Load};

const ALL: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

fn zone_of(name: &str) -> &'static str {
    ["north", "south", "west"][ALL.iter().position(|other| *other == name).unwrap() % 3]
}

/// A layout of three stores, with keys that are written once.
fn three_stores(fleet: &mut Fleet) -> Caller {
    fleet.start(&ALL[..3]);
    fleet.run("layout create a b c");
    let mut cold = Caller::new(0..KEYS);
    cold.write_all(fleet.port("a"));
    cold
}

#[test]
fn stores_grow_from_one_to_seven_replace_a_disk_and_shrink_to_five_under_writes_and_kills() {
    let Some(mut fleet) = Fleet::new() else { return };
    for name in ALL {
        fleet.set_metadata(name, format!("zone={}", zone_of(name)));
    }
    fleet.start(&ALL);
    fleet.run("layout create a --replicas 3");
    let mut cold = Caller::new(0..KEYS);
    cold.write_all(fleet.port("a"));
    let load = Load::start(Caller::new(KEYS..KEYS + 20), ALL.map(|name| fleet.port(name)).into());

    // The victims are a store that sends keys and one that gains some.
    let steps = [
        ("--add b,c", ["a", "b"], "abc"),
        ("--add d,e,f,g", ["c", "g"], "abcdefg"),
        ("--replace e", ["a", "e"], "abcdefg"),
        ("--remove a,d", ["d", "g"], "bcefg"),
    ];
    let mut interrupted = 0;
    for (change, victims, ring) in steps {
        if change == "--replace e" {
            fleet.lose_disk("e");
            fleet.start(&["e"]);
            cold.check_all(fleet.port("e"));
        }
        load.until_progress();
        fleet.run(&format!("layout apply {change}"));
        fleet.kill(&victims);
        interrupted += usize::from(fleet.status()["layout"]["phase"] != "stable");
        fleet.start(&victims);
        fleet.run(&format!("layout {WAIT}"));
        assert_eq!(fleet.ring(), ring);
        cold.check_all(fleet.port("f"));
    }
    assert!(interrupted > 0, "every change had ended before its stores were killed");

    // The removed stores may be turned off, and one of the ring may fail.
    fleet.kill(&["a", "d", "g"]);
    load.until_progress();
    load.stop().check_all(fleet.port("b"));
    cold.check_all(fleet.port("c"));

    fleet.kill_all();
    let store = |name: &str| (name.parse().unwrap(), zone_of(name).to_owned(), 1);
    let placement = Placement::from_iter(["b", "c", "e", "f", "g"].map(store));
    let mut copies: BTreeMap<String, usize> = BTreeMap::new();
    for name in ALL {
        for key in fleet.entries(name).into_keys() {
            assert!(placement.owners(&key, 3).iter().any(|owner| owner.as_str() == name), "{name} has kept {key}");
            *copies.entry(key).or_default() += 1;
        }
    }
    assert!((0..KEYS).all(|key| copies[&format!("key-{key}")] >= 2), "{copies:?}");
}

#[test]
fn no_request_fails_during_a_change_even_while_a_store_that_gains_nothing_is_down() {
    let Some(mut fleet) = Fleet::new() else { return };
    let cold = three_stores(&mut fleet);
    fleet.start(&["d", "e"]);
    let load = Load::start(Caller::new(KEYS..KEYS + 20), vec![fleet.port("a"), fleet.port("b")]);
    load.until_progress();

    // The newcomer is among three of a key's four candidates.
    let printed = fleet.run(&format!("layout apply --add d {WAIT}"));
    let share: u32 = printed.strip_prefix("about ").unwrap().split('%').next().unwrap().parse().unwrap();
    assert!(share.abs_diff(75) <= 3 && printed.ends_with("the change is complete\n"), "{printed}");

    fleet.kill(&["c"]);
    fleet.run(&format!("layout apply --add e {WAIT}"));
    assert_eq!(fleet.ring(), "abcde");
    load.until_progress();
    let hot = load.stop();
    assert_eq!(hot.failures, [""; 0]);
    hot.check_all(fleet.port("e"));
    cold.check_all(fleet.port("d"));
}

#[test]
fn a_change_whose_newcomer_dies_names_it_and_can_be_abandoned() {
    let Some(mut fleet) = Fleet::new() else { return };
    let cold = three_stores(&mut fleet);
    fleet.start(&["d", "e"]);
    fleet.signal("d", Signal::STOP);
    fleet.run("layout apply --add d");
    fleet.kill(&["d"]);
    let stalled = fleet.try_run("layout --wait 3s").unwrap_err();
    assert!(
        stalled.contains("is still copying") && stalled.split([' ', ',', ':']).any(|word| word == "d"),
        "{stalled}"
    );
    assert!(fleet.try_run("layout apply --add e").unwrap_err().contains("another change is copying"));

    assert!(fleet.try_run("layout abandon --if-version 1").unwrap_err().contains("another version is copying"));
    fleet.run(&format!("layout abandon --if-version 2 {WAIT}"));
    assert_eq!(fleet.ring(), "abc");
    fleet.run(&format!("layout apply --replace c=e {WAIT}"));
    assert_eq!(fleet.ring(), "abe");
    fleet.kill(&["a", "c"]);
    assert_eq!(fleet.entries("c").len(), 0, "the wait includes the deletion");
    cold.check_all(fleet.port("e"));

    fleet.start(&["d"]);
    let printed = fleet.run(&format!("layout apply --replace a=d {WAIT}"));
    assert!(printed.contains("of a is down or broken, and has not deleted its data"), "{printed}");
}
