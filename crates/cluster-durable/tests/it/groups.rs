//! Messages and timers for another group.

use std::sync::Arc;

use cluster_durable::store::{Store, Tables};
use cluster_durable::{Durable, DurableError};
use cluster_testkit::{SimStore, StoreFault};

use crate::fleet::{Copies, Fleet, LATENCY, S, SHARDS, Step, Texts, append};

/// Another number than that of the texts.
const COPY_SHARDS: u32 = 3;

pub(crate) fn copy(key: &str, steps: &[Step]) -> Step {
    Step::Copy(key.into(), steps.to_vec(), None)
}

impl Fleet {
    pub(crate) fn copies(&mut self, i: usize, shards: u32) -> Durable<Copies> {
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(async { Durable::new(&cluster, "copies", shards) }).unwrap()
    }

    pub(crate) fn serve_copies(&mut self, i: usize, store: Arc<dyn Store>) {
        let copies = self.copies(i, COPY_SHARDS);
        self.world.block_on(copies.serve(Copies, store, self.settings.clone())).unwrap();
    }

    pub(crate) fn copied(&mut self, key: &str) -> String {
        let copies = self.copies(0, COPY_SHARDS);
        self.world.block_on(copies.read(key, None, 30 * S)).unwrap().state
    }

    fn failure_of_copy(&mut self) -> String {
        let error = self.ask("k", &[append("x"), copy("c", &[append("x")])]).unwrap_err();
        assert!(matches!(error, DurableError::Failed(_) | DurableError::Unavailable(_)), "{error}");
        assert_eq!((self.text("k"), self.pending()), (String::new(), 0));
        error.to_string()
    }
}

#[test]
fn groups_on_different_nodes_answer_each_other_at_once_and_in_order() {
    let mut fleet = Fleet::new();
    fleet.world.start(2, &[0]);
    fleet.serve_copies(2, Arc::new(fleet.store.pool(4)));
    let cluster = fleet.world.cluster(2).clone();
    let _handles = (
        fleet.copies(1, COPY_SHARDS),
        fleet.world.block_on(async { Durable::<Texts>::new(&cluster, "texts", SHARDS) }),
    );
    fleet.world.run_for(9 * S);
    let there_and_back = |letter: &str| copy("c", &[append(letter), Step::Original("k".into(), vec![append(letter)])]);
    for letters in [["a", "b", "c"], ["d", "e", "f"], ["g", "h", "i"]] {
        fleet.ask("k", &letters.map(there_and_back)).unwrap();
        // Each way takes a read of the message and a commit, and the first also reads a state and finds a group.
        assert!(fleet.drain_to(0, S) <= 10 * LATENCY);
    }
    assert_eq!([fleet.text("k"), fleet.copied("c"), fleet.text("c")], ["abcdefghi", "abcdefghi", ""]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_timer_for_another_group_outlasts_both_nodes_and_lost_replies() {
    let mut fleet = Fleet::new();
    fleet.serve_copies(1, Arc::new(fleet.store.pool(4)));
    fleet.store.set_fault(Some(StoreFault::LostReplies { one_in: 3 }));
    for _ in 0..10 {
        fleet.ask("k", &[Step::Copy("c".into(), vec![append("x")], Some(300 * S))]).unwrap();
    }
    fleet.store.set_fault(None);
    fleet.world.crash(1);
    fleet.world.start(2, &[0]);
    fleet.serve_copies(2, Arc::new(fleet.store.pool(4)));
    assert_eq!((fleet.copied("c"), fleet.pending()), (String::new(), 10));
    fleet.drain_to(0, 310 * S);
    assert_eq!(fleet.copied("c").len(), 10);
}

#[test]
fn a_group_that_is_unknown_unserved_or_miscounted_fails_the_run_until_that_is_mended() {
    let mut fleet = Fleet::new();
    assert!(fleet.failure_of_copy().contains("make a `Durable<it::fleet::Copies>`"));
    let miscounted = fleet.copies(1, COPY_SHARDS + 1);
    assert!(fleet.failure_of_copy().contains("\"copies\", which is not in the store"));
    assert!(fleet.problem(1, "durable_key_fails").unwrap().contains("let a node serve it"));
    fleet.world.block_on(fleet.store.open("copies", COPY_SHARDS, 7)).unwrap();
    assert!(fleet.failure_of_copy().contains("has 3 shards in the store, and 4 on this node"));
    drop(miscounted);
    let cluster = fleet.world.cluster(1).clone();
    let twins =
        ["copies", "twins"].map(|name| fleet.world.block_on(async { Durable::<Copies>::new(&cluster, name, 3) }));
    assert!(fleet.failure_of_copy().contains("\"copies\" or \"twins\""));
    drop(twins);
    fleet.serve_copies(1, Arc::new(fleet.store.pool(4)));
    fleet.ask("k", &[copy("c", &[append("x")])]).unwrap();
    fleet.drain_to(0, 20 * S);
    assert_eq!(fleet.copied("c"), "x");
}

#[test]
fn a_group_in_another_database_fails_the_run_even_if_this_one_has_its_name() {
    for has_namesake in [false, true] {
        let mut fleet = Fleet::new();
        if has_namesake {
            fleet.world.block_on(fleet.store.open("copies", COPY_SHARDS, 7)).unwrap();
        }
        fleet.serve_copies(1, Arc::new(SimStore::new(Tables::default(), LATENCY, 4)));
        assert!(fleet.failure_of_copy().contains("served from another database"));
    }
}

#[test]
fn a_group_that_a_restore_has_removed_gets_no_message_under_its_old_number() {
    let mut fleet = Fleet::new();
    let backup = fleet.store.inspect(Tables::clone);
    let _copies = fleet.copies(1, COPY_SHARDS);
    fleet.world.block_on(fleet.store.open("copies", COPY_SHARDS, 7)).unwrap();
    fleet.ask("other", &[copy("c", &[])]).unwrap();
    fleet.world.block_on(fleet.store.query(|tables| *tables = backup)).unwrap();
    fleet.world.block_on(fleet.store.open("strangers", COPY_SHARDS, 8)).unwrap();
    fleet.world.run_for(20 * S);
    assert!(fleet.ask("k", &[copy("c", &[append("x")])]).unwrap_err().to_string().contains("not in the store"));
    assert_eq!(fleet.pending(), 0);
}
