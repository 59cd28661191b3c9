//! What a layout costs on the network, at rest and in a change.
#![expect(clippy::print_stderr, reason = "it reports its figures")]

use cluster_replicas::Change;
use tokio::time::sleep;

use crate::db::S;
use crate::fleet::{Fleet, id};

async fn bytes_during(fleet: &Fleet, work: impl Future) -> u64 {
    let before = fleet.net.net().stats().sent_bytes;
    work.await;
    fleet.net.net().stats().sent_bytes - before
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn idle_stores_send_no_more_than_idle_members() {
    let names = ["a", "b", "c", "d", "e"];
    let at_rest = async |fleet: Fleet| {
        // Until then, the links that carried the votes are still open.
        sleep(900 * S).await;
        bytes_during(&fleet, async { sleep(600 * S).await }).await
    };
    let mut members = Fleet::default();
    for name in names {
        members.join(name, |builder| builder);
    }
    let without = at_rest(members).await;
    let with = at_rest(Fleet::of(&names).await).await;
    eprintln!("in ten idle minutes: {without} bytes without a layout, {with} with one");
    assert!(with <= without + without / 50, "{with} bytes instead of {without}");
}

/// The bytes that it takes to replace one of these stores, each of which has this many keys.
async fn cost_of_replacing(stores: usize, keys_each: u64) -> u64 {
    let names = Vec::from_iter((0..stores).map(|number| &*format!("s{number}").leak()));
    let mut fleet = Fleet::of(&names).await;
    fleet.start("new").await;
    let layout = fleet.settled().await;
    for key in 0..keys_each * stores as u64 / 3 {
        for owner in layout.owners(key.to_le_bytes()) {
            let name = names.iter().find(|name| id(name) == owner.name).unwrap();
            fleet.db(name).entries.lock().insert(key, 1);
        }
    }
    bytes_during(&fleet, fleet.change("s1", Change::new().replacing(id("s0"), id("new")))).await
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn ten_times_the_keys_or_the_stores_cost_at_most_about_ten_times_the_traffic() {
    let small = cost_of_replacing(4, 1_000).await;
    let more_keys = cost_of_replacing(4, 10_000).await;
    let more_stores = cost_of_replacing(40, 1_000).await;
    eprintln!(
        "a replacement: {small} bytes, {more_keys} with ten times the keys, {more_stores} with ten times the stores"
    );
    assert!(more_keys.max(more_stores) <= 12 * small, "{small}, {more_keys}, {more_stores}");
}
