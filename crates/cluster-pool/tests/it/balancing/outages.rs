//! Servers that are down cost the callers little, and are used again when they are back.

use cluster_pool::PoolConfig;
use cluster_testkit::Wire;
use cluster_testkit::net::{Group, Latency, LinkModel};
use outside_tools::sized;
use tokio::time::{sleep, timeout};

use super::rig::{ASK, MS, PLAIN, Rig, S, WAYS, failed, load, shares};

#[tokio::test(start_paused = true)]
async fn no_call_of_500_ms_fails_while_one_server_is_down() {
    for (pause, was_connected) in [(2 * S, true), (2 * S, false), (10 * S, true), (20 * MS, true)] {
        for way in WAYS {
            let mut rig = Rig::on_lan(3);
            let client = if was_connected { rig.connected(|_| {}).await } else { rig.client(|_| {}).await };
            rig.stop(0).await;
            let call = async |_| timeout(500 * MS, way.call(&client, PLAIN, 200 * MS)).await.ok()?;
            assert_eq!(failed(&load(sized(20, 300), pause, call).await), 0, "{way:?}, every {pause:?}");
            sleep(PoolConfig::new().dial_timeout).await;
            assert!(client.hosts()[0].failures > 0, "{way:?}, every {pause:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_server_has_its_share_ten_seconds_after_a_rolling_restart() {
    let rate = 50;
    for way in WAYS {
        let mut rig = Rig::on_lan(3);
        let client = rig.connected(|_| {}).await;
        let restarts = async {
            for server in 0..3 {
                sleep(7 * S + 13 * MS).await;
                let stopped = rig.stop(server).await;
                sleep(8 * S).await;
                rig.restart(server, stopped);
            }
        };
        let (answers, ()) =
            tokio::join!(load(60 * rate, S / rate, async |_| way.call(&client, PLAIN, S).await), restarts);
        let last = &answers[55 * rate as usize..];
        assert!(shares(last).iter().all(|share| *share >= last.len() / 6), "{way:?}: {:?}", shares(last));
        // Without retries, a request that crosses a server's goodbye is refused.
        assert!(failed(&answers) <= if way == ASK { 0 } else { 3 }, "{way:?}: {}", failed(&answers));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_has_its_share_ten_seconds_after_a_long_partition() {
    let mut rig = Rig::on_lan(3);
    let client = rig.connected(|_| {}).await;
    let Wire::Simulated(net, _) = rig.cluster.wire() else { unreachable!() };
    let cut = net.cut_one_way(Group::of([1]), Group::All);
    let call = async |_| ASK.call(&client, PLAIN, S).await;
    assert_eq!(shares(&load(200, 500 * MS, call).await)[0], 0);
    drop(cut);
    let shares = shares(&load(160, 100 * MS, call).await[100..]);
    assert!(shares.iter().all(|share| *share >= 10), "{shares:?}");
}

#[tokio::test(start_paused = true)]
async fn a_quiet_client_finds_its_preferred_node_as_soon_as_it_is_back() {
    let mut rig = Rig::on_lan(2);
    let client = rig.connected(|_| {}).await;
    let stopped = rig.stop(0).await;
    assert_eq!(ASK.call(&client, PLAIN, S).await, Some(1));
    sleep(6 * S).await;
    rig.restart(0, stopped);
    sleep(8 * S).await;
    assert_eq!(rig.prefer(&client, 0, PLAIN, S).await, Some(0));
}

#[tokio::test(start_paused = true)]
async fn all_servers_are_used_over_paths_of_300_ms() {
    for way in WAYS {
        let far = LinkModel::lan().with_latency(Latency::Uniform(150 * MS, 151 * MS));
        let mut rig = Rig::new(Wire::simulated(1, far), 3, &PoolConfig::new());
        let client = rig.client(|_| {}).await;
        let answers = load(120, 50 * MS, async |_| way.call(&client, PLAIN, S).await).await;
        assert_eq!((failed(&answers), client.stats().total.dials), (0, 3), "{way:?}");
        assert!(shares(&answers).iter().all(|share| *share >= 20), "{way:?}: {:?}", shares(&answers));
        let preferred = load(60, 50 * MS, async |_| rig.prefer(&client, 0, PLAIN, S).await).await;
        assert_eq!(shares(&preferred[10..]), [50, 0, 0]);
    }
}
