//! Dials are paced, and a small pool keeps to a subset without losing the other hosts.

use cluster_pool::PoolConfig;
use cluster_pool::client::Policy;
use cluster_testkit::Wire;
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use tokio::time::sleep;

use super::rig::{ASK, MS, PLAIN, Rig, S, SOUND, WAYS, Work, failed, load};

#[tokio::test(start_paused = true)]
async fn a_full_server_gets_four_dials_a_second_however_many_calls_wait() {
    for way in WAYS {
        let mut config = PoolConfig::new();
        config.max_per_client = 1;
        let mut rig = Rig::new(Wire::simulated(1, LinkModel::lan()), 1, &config);
        let first = rig.connected(|_| {}).await;
        let client = rig.client(|_| {}).await;
        assert_eq!(failed(&load(200, 20 * MS, async |_| way.call(&client, PLAIN, S).await).await), 200);
        // Four seconds of calls, two of retries, and three shorter pauses at the start.
        let dials = client.stats().total.dials;
        assert!(dials <= 4 * 6 + 3, "{way:?}: {dials}");
        first.close(S).await;
        assert_eq!(way.call(&client, PLAIN, S).await, Some(0), "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_to_fifty_of_eighty_addresses() {
    for way in WAYS {
        let mut rig = Rig::in_memory(80);
        let client = rig.client(|_| {}).await;
        let answers = load(1_000, 40 * MS, async |_| way.call(&client, PLAIN, S).await).await;
        assert_eq!((failed(&answers), rig.total(TestNode::connections)), (0, 50), "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pool_of_one_place_moves_to_whichever_server_accepts() {
    let mut rig = Rig::on_lan(2);
    let client = rig.client(|config| config.pool.max_total = 1).await;
    for sound in [0, 1, 0, 1] {
        rig.set(0..2, Work::Rejects);
        rig.set([sound], SOUND);
        assert_eq!(load(10, 2 * S, async |_| ASK.call(&client, PLAIN, S).await).await, [Some(sound); 10]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pool_of_one_place_moves_to_whichever_server_runs() {
    let mut rig = Rig::on_lan(2);
    let client = rig.client(|config| config.pool.max_total = 1).await;
    for down in [0, 1, 0, 1] {
        let stopped = rig.stop(down).await;
        for _ in 0..10 {
            assert_eq!(ASK.call(&client, PLAIN, S).await, Some(1 - down));
            sleep(S).await;
        }
        rig.restart(down, stopped);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_pool_is_not_held_against_a_host() {
    let mut rig = Rig::on_lan(3);
    let client = rig.client(|config| (config.pool.max_total, config.policy) = (2, Policy::RoundRobin)).await;
    let held = [client.get_connection().await.unwrap(), client.get_connection().await.unwrap()];
    let third = client.hosts().iter().position(|host| host.node.is_none()).unwrap();
    assert_ne!(rig.prefer(&client, third, PLAIN, S).await.unwrap(), third);
    drop(held);
    sleep(2 * S).await;
    assert_eq!(load(10, S, async |_| rig.prefer(&client, third, PLAIN, S).await).await, [Some(third); 10]);
}
