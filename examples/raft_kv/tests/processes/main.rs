//! The store as users run it: processes with their own addresses, disks and networks. They are killed, stopped,
//! isolated, and run out of disk space while clients use them. The clients' results are checked as in the simulated
//! world.
//!
//! The tests run only in network namespaces created for them, where they can damage nothing: use `cargo xtask
//! integration raft`.

#![expect(clippy::disallowed_methods, reason = "what is real here is bounded by the real clock")]

#[path = "../campaigns/history.rs"]
mod history;
mod roll;
mod store;
mod users;

use std::time::{Duration, Instant};

use outside_tools::stage::checked;
use store::Store;
use users::Users;

const S: Duration = Duration::from_secs(1);

/// How soon another node must lead, and everything must work again; generous, for a loaded machine.
const SOON: Duration = Duration::from_secs(10);

/// Five nodes with active clients.
async fn five() -> (Store, Users) {
    let store = Store::start(5).await;
    let users = Users::start(&store).await;
    users.write_for(2 * S).await;
    (store, users)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs networks of its own: cargo xtask integration raft"]
async fn leaders_that_are_killed_cost_a_moment_and_no_write() {
    let (mut store, users) = five().await;
    let mut pauses = Vec::new();
    for _ in 0..4 {
        let leader = users.leader().await;
        store.kill(leader);
        users.write_for(3 * S).await;
        pauses.push(users.pause());
        store.run(leader).await;
        users.write_for(S).await;
    }
    let report = users.end(SOON).await;
    checked(5, &format!("four leaders killed, nothing written for {pauses:.1?}: {report}"));
}

/// The leader is stopped, another one is elected, and the first continues as if it still led.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs networks of its own: cargo xtask integration raft"]
async fn a_leader_that_stood_still_says_nothing_old() {
    let (store, users) = five().await;
    let mut pauses = Vec::new();
    for _ in 0..3 {
        let leader = users.leader().await;
        store.pause(leader);
        users.write_for(4 * S).await;
        pauses.push(users.pause());
        store.resume(leader);
        users.write_for(2 * S).await;
    }
    let report = users.end(SOON).await;
    checked(5, &format!("three leaders stopped for 4 s, nothing written for {pauses:.1?}: {report}"));
}

/// The leader and one other node are on one side of a partition, together with the clients; the other three are on the
/// other side.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs networks of its own: cargo xtask integration raft"]
async fn the_smaller_side_of_a_partition_says_nothing() {
    let (store, users) = five().await;
    let leader = users.leader().await;
    let others: Vec<usize> = (1..=5).filter(|node| *node != leader).skip(1).collect();
    others.iter().for_each(|node| store.lan.switch(*node, 1));
    let before = users.written();
    users.write_for(5 * S).await;
    let during = users.written() - before;
    others.iter().for_each(|node| store.lan.switch(*node, 0));
    let healed = Instant::now();
    let report = users.end(SOON).await;
    // Writes that were in flight when the network was split may still have been acknowledged.
    assert!(during <= users::USERS, "{during} writes were acknowledged by two of five");
    let after = healed.elapsed();
    checked(5, &format!("cut off with the smaller side for 5 s, written {after:.1?} after: {report}"));
}

/// One leader after the other is mute, deaf, or unplugged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs networks of its own: cargo xtask integration raft"]
async fn the_group_carries_on_without_a_node_that_is_isolated_deaf_or_mute() {
    let (store, users) = five().await;
    let mut pauses = Vec::new();
    for way in 0..3 {
        let leader = users.leader().await;
        match way {
            0 => store.lan.mute(leader),
            1 => store.lan.deafen(leader),
            _ => store.lan.cable(leader, false),
        }
        users.write_for(4 * S).await;
        pauses.push(users.pause());
        store.lan.mend();
        store.lan.cable(leader, true);
        users.write_for(2 * S).await;
    }
    let report = users.end(SOON).await;
    // Each took as long to replace as a dead leader, and no longer.
    assert!(
        pauses.iter().all(|pause| *pause < 4 * S),
        "nothing was written while the leader was cut off: {pauses:.1?}"
    );
    checked(5, &format!("leaders muted, deafened, unplugged for 4 s, nothing written for {pauses:.1?}: {report}"));
}

/// The leader's disk is full: the node exits with an error, and continues where it stopped once there is room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs networks of its own: cargo xtask integration raft"]
async fn a_full_disk_costs_one_node_until_there_is_room() {
    let (mut store, users) = five().await;
    let leader = users.leader().await;
    store.fill_disk(leader);
    let words = store.ended(leader).await;
    assert!(words.contains("No space left"), "{words}");
    users.write_for(2 * S).await;
    let pause = users.pause();
    store.make_room(leader);
    store.run(leader).await;
    users.write_for(2 * S).await;
    let report = users.end(SOON).await;
    checked(5, &format!("a leader's disk full, nothing written for {pause:.1?}: {report}"));
}
