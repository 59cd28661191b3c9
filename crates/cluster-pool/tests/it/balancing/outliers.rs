//! A server that fails some of its calls is avoided, although it serves the others.

use cluster_pool::ConnectionManager;
use cluster_pool::client::{AvoidReason, Policy, Retry};
use cluster_types::Seed;
use outside_tools::sized;

use super::rig::{ASK, MS, PLAIN, Query, Rig, S, SOUND, STUCK, WAYS, Way, Work, failed, load, shares};

/// A read, which every server serves.
const READ: Query = Query(Some(SOUND));

/// Calls at this rate a second, of which one in `writes_one_in` gets the server's own work.
async fn mix(way: Way, client: &ConnectionManager, seconds: u32, rate: u32, writes_one_in: u64) -> Vec<Option<usize>> {
    let query = |number: u32| if Seed::new(1).below(number.into(), writes_one_in) == 0 { PLAIN } else { READ };
    load(seconds * rate, S / rate, async |number| way.call(client, query(number), S).await).await
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_hide_a_server_whose_writes_fail() {
    for way in WAYS {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        rig.set([0], Work::Fails);
        let seconds = sized(4, 30);
        let failed = failed(&mix(way, &client, seconds, 300, 3).await);
        // Sixteen show the fault, and the shortest avoidance lasts a second.
        assert!(failed <= 16 + seconds as usize, "{way:?}: {failed}");
        let reasons = Vec::from_iter(client.hosts().iter().map(|host| host.avoided_because));
        assert_eq!(reasons[1..], [None, None], "{way:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rare_writes_that_fail_and_two_such_servers_are_noticed_too() {
    for (servers, faulty, writes_one_in) in [(3, 1, 10), (2, 1, 3), (3, 2, 3)] {
        let mut rig = Rig::in_memory(servers);
        let client = rig.connected(|_| {}).await;
        rig.set(0..faulty, Work::Fails);
        let failed = failed(&mix(ASK, &client, 10, 100, writes_one_in).await);
        assert!(failed <= faulty * (16 + 10), "{faulty} of {servers}, one in {writes_one_in}: {failed}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_hide_a_server_whose_writes_hang() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|config| config.policy = Policy::RoundRobin).await;
    rig.set([0], STUCK);
    let answers = mix(ASK, &client, 10, 100, 3).await;
    // Sixteen timeouts take 2.5 s. After that, the server has one call at a time.
    assert!(failed(&answers[400..]) <= 6, "{}", failed(&answers[400..]));
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_writes_failed_is_reported_and_has_its_share_ten_seconds_after_the_fault() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    rig.set([0], Work::Fails);
    mix(ASK, &client, 20, 50, 3).await;
    let host = client.hosts().remove(0);
    assert!(host.avoided_because == Some(AvoidReason::Errors) && host.failures > 0, "{host:?}");
    rig.set([0], SOUND);
    let shares = shares(&mix(ASK, &client, 13, 50, 3).await[500..]);
    assert!(shares[0] >= 150 / 6, "{shares:?}");
    assert_eq!(client.hosts()[0].avoided_because, None);
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_writes_fail_keeps_serving_reads_that_the_other_has_no_room_for() {
    let mut rig = Rig::in_memory(2);
    let client = rig.connected(|_| {}).await;
    rig.set([0], Work::Fails);
    // The reads alone need 1.35 servers.
    let query = |number: u32| Query((!number.is_multiple_of(10)).then_some(Work::Queues(15 * MS)));
    let answers = load(1_000, 10 * MS, async |n| Way::Ask(Retry::Always).call(&client, query(n), 500 * MS).await).await;
    assert_eq!(failed(&answers), 0);
}

#[tokio::test(start_paused = true)]
async fn random_errors_on_all_servers_take_none_out() {
    for one_in in [20, 100] {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        rig.set(0..3, Work::Fails);
        for shares in mix(ASK, &client, sized(5, 100), 200, one_in).await.chunks(100).map(shares) {
            assert!(!shares.contains(&0), "one in {one_in}: {shares:?} in 500 ms");
        }
    }
}
