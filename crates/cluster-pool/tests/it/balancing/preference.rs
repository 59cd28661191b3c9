//! Calls that prefer a sound node reach it, although they are slow or fail by design.

use std::collections::BTreeSet;

use cluster_pool::client::Policy;

use super::rig::{ASK, MS, PLAIN, Query, Rig, S, SOUND, STUCK, Work, failed, load, shares};

#[tokio::test(start_paused = true)]
async fn a_preferred_node_whose_calls_are_known_to_be_slow_does_not_look_stuck() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    rig.set(0..3, Work::Takes(2 * S));
    let write = async |_| rig.prefer(&client, 0, PLAIN, 5 * S).await;
    // Until its first answer, nothing tells the node from one that is stuck.
    let first = load(500, 100 * MS, write).await;
    assert_eq!(shares(&first[21..]), [479, 0, 0]);
    assert_eq!(shares(&load(50, 20 * MS, write).await), [50, 0, 0], "a later burst");
    rig.set([0], STUCK);
    rig.set(1..3, SOUND);
    let answers = load(50, 100 * MS, write).await;
    assert!(failed(&answers[23..]) <= 3, "it gets one call a second once it is overdue: {answers:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_calls_return_to_the_preferred_node_if_the_others_reject_them() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    rig.set([0], Work::Takes(2 * S));
    rig.set(1..3, Work::Rejects);
    let answers = load(100, 50 * MS, async |_| rig.prefer(&client, 0, PLAIN, 5 * S).await).await;
    assert!(failed(&answers) <= 3, "{}", failed(&answers));
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_does_not_keep_other_writes_from_their_leader() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    rig.set(1..3, Work::Rejects);
    load(5, 10 * MS, async |_| rig.prefer(&client, 0, Query(Some(Work::Fails)), S).await).await;
    // The reads keep the followers from being avoided in their turn.
    let reads = load(200, 5 * MS, async |_| ASK.call(&client, Query(Some(SOUND)), S).await);
    let (writes, _) = tokio::join!(load(50, 20 * MS, async |_| rig.prefer(&client, 0, PLAIN, S).await), reads);
    // Three writes show that no other server takes them.
    assert_eq!(shares(&writes[3..]), [47, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_stay_away_from_a_failing_preferred_node_if_the_others_serve_them() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    rig.set([0], Work::Fails);
    let query = |number: u32| Query(number.is_multiple_of(10).then_some(Work::Fails));
    load(500, 10 * MS, async |number| rig.prefer(&client, 0, query(number), S).await).await;
    // Five in a row, and a trial after one and after three seconds.
    assert_eq!(client.hosts()[0].failures, 3);
}

#[tokio::test(start_paused = true)]
async fn new_clients_begin_their_round_robin_at_different_hosts() {
    let mut rig = Rig::in_memory(3);
    let mut firsts = Vec::new();
    for _ in 0..30 {
        let client = rig.client(|config| config.policy = Policy::RoundRobin).await;
        let answers = load(3, 10 * MS, async |_| ASK.call(&client, PLAIN, S).await).await;
        assert_eq!(BTreeSet::from_iter(&answers).len(), 3, "{answers:?}");
        firsts.push(answers[0]);
    }
    assert!(shares(&firsts).iter().all(|share| (3..=20).contains(share)), "{:?}", shares(&firsts));
}
