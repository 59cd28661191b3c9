//! A replica or a former primary answers reads, in simulated worlds.

use cluster_durable::store::Tables;
use cluster_testkit::storage::StaleServer;

use crate::fleet::{Fleet, S, Step, append};

const STALE: [StaleServer; 3] =
    [StaleServer::Replica { one_in: 1 }, StaleServer::Replica { one_in: 2 }, StaleServer::FormerPrimary { one_in: 2 }];

#[test]
fn no_request_builds_on_an_old_state_or_misses_its_id() {
    for stale in STALE {
        let mut fleet = Fleet::with(|settings| settings.cache_bytes = 0);
        fleet.ask("k", &[append("a")]).unwrap();
        fleet.store.set_stale(Some(stale));
        let reply = fleet.spawn(|caller| async move {
            let mut lengths = Vec::new();
            for id in ["b", "c", "b", "d", "c", "d", "b", "c", "d", "b"] {
                lengths.push(caller.ask_with_id("k", Some(id), vec![append(id)], 60 * S).await.unwrap());
            }
            lengths
        });
        fleet.world.run_for(15 * S);
        assert!(fleet.problem(1, "durable_store_stale").is_some(), "{stale:?}");
        fleet.store.set_stale(None);
        assert_eq!(fleet.world.block_on(reply).unwrap(), [2, 3, 2, 4, 3, 4, 2, 3, 4, 2], "{stale:?}");
        assert_eq!(fleet.text("k"), "abcd", "{stale:?}");
    }
}

#[test]
fn no_revision_recurs_after_a_restore() {
    let mut fleet = Fleet::new();
    let revision_after = |fleet: &mut Fleet, text: &str| {
        fleet.ask("k", &[append(text)]).unwrap();
        fleet.world.block_on(fleet.caller.read("k", None, 30 * S)).unwrap().revision
    };
    revision_after(&mut fleet, "kept");
    let backup = fleet.store.inspect(Tables::clone);
    let lost = (0..20).map(|_| revision_after(&mut fleet, "lost")).max().unwrap();
    fleet.world.crash(1);
    fleet.world.block_on(fleet.store.query(|tables| *tables = backup)).unwrap();
    fleet.start(2);
    assert!(revision_after(&mut fleet, "new") > lost);
}

#[test]
fn no_timer_is_applied_again() {
    for stale in STALE {
        let mut fleet = Fleet::new();
        let timers = Vec::from_iter((0..20).map(|n| Step::Send("k".into(), vec![append("x")], 2 * S + n * S / 10)));
        fleet.ask("k", &timers).unwrap();
        fleet.store.set_stale(Some(stale));
        fleet.world.run_for(15 * S);
        fleet.store.set_stale(None);
        fleet.world.run_for(15 * S);
        assert_eq!((fleet.text("k").len(), fleet.store.inspect(Tables::pending_messages)), (20, 0), "{stale:?}");
    }
}
