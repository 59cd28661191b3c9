//! Bad servers get few calls, and sound ones stay in use.

use cluster_pool::client::{Policy, Retry};
use outside_tools::sized;
use tokio::time::{sleep, timeout};

use super::rig::{ASK, HOUR, MS, PLAIN, Query, Rig, S, STUCK, WAYS, Way, Work, failed, load, shares};

#[tokio::test(start_paused = true)]
async fn goodput_returns_after_all_servers_have_failed_at_two_thirds_of_their_capacity() {
    for way in [ASK, Way::Connection, Way::Ask(Retry::Always)] {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        let answers = load(200 * sized(10, 600), 5 * MS, async |number| {
            rig.set(0..3, if number < 200 { Work::Fails } else { Work::Queues(10 * MS) });
            way.call(&client, PLAIN, 500 * MS).await
        })
        .await;
        let by_second = Vec::from_iter(answers.chunks(200).map(failed));
        assert!(by_second[6..].iter().all(|failed| *failed == 0), "{way:?}: {by_second:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_fails_at_once_gets_few_calls() {
    for way in WAYS {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        rig.set([0], Work::Fails);
        rig.set([1, 2], Work::Takes(50 * MS));
        let failed = failed(&load(600, 10 * MS, async |_| way.call(&client, PLAIN, S).await).await);
        // Five in a row, and a trial after one and after three seconds.
        assert!(failed <= 7, "{way:?}: {failed}");
        assert!(client.hosts()[0].failures > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_server_is_avoided_although_its_callers_give_up_first() {
    for way in WAYS {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        rig.set([0], STUCK);
        let answers = load(300, S, async |_| timeout(S, way.call(&client, PLAIN, 2 * S)).await.ok()?).await;
        // Five in a row, six trials while the time doubles, and then one a minute.
        assert!(failed(&answers) <= 5 + 6 + 4, "{way:?}: {}", failed(&answers));
        assert!(client.hosts()[0].failures > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_server_gets_few_calls_before_the_first_timeout_even_if_load_is_ignored() {
    for is_preferred in [false, true] {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|config| config.policy = Policy::RoundRobin).await;
        rig.set([0], STUCK);
        let call = async |_| match is_preferred {
            true => rig.prefer(&client, 0, PLAIN, 5 * S).await,
            false => ASK.call(&client, PLAIN, 5 * S).await,
        };
        let answers = load(200, 20 * MS, call).await;
        // After the first 250 ms, it gets one call a second.
        assert!(failed(&answers[16..]) <= 3, "{is_preferred}: {}", failed(&answers));
    }
}

/// The case and the bound are those of MongoDB's specification of server selection.
#[tokio::test(start_paused = true)]
async fn the_slower_of_two_servers_gets_under_a_quarter_of_the_calls() {
    for way in WAYS {
        let mut rig = Rig::in_memory(2);
        let client = rig.connected(|_| {}).await;
        rig.set([0], Work::Takes(500 * MS));
        for _ in 0..sized(3, 30) {
            let before = rig.server(0).messages();
            let caller = async |_| {
                for _ in 0..10 {
                    way.call(&client, PLAIN, 2 * S).await.unwrap();
                }
            };
            load(10, std::time::Duration::ZERO, caller).await;
            let slow = rig.server(0).messages() - before;
            assert!(slow < 25, "{way:?}: {slow}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_few_rejections_or_errors_take_no_server_out() {
    for (work, one_in) in [(Work::Rejects, 50), (Work::Fails, 100)] {
        for way in WAYS {
            let mut rig = Rig::in_memory(3);
            let client = rig.connected(|_| {}).await;
            let query = |number: u32| Query(number.is_multiple_of(one_in).then_some(work));
            let answers = load(sized(400, 6_000), 5 * MS, async |n| way.call(&client, query(n), S).await).await;
            for shares in answers.chunks(50).map(shares) {
                assert!(!shares.contains(&0), "{way:?}, {work:?}: {shares:?} in 250 ms");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_queries_do_not_hide_the_preferred_node() {
    // Many of them look like a stuck server, until the call that it gets after a second.
    for (queries, diverted_max) in [(1, 0), (10, 1)] {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|_| {}).await;
        let long = load(queries, std::time::Duration::ZERO, async |_| {
            rig.prefer(&client, 0, Query(Some(Work::Takes(20 * S))), HOUR).await
        });
        let short = async {
            sleep(500 * MS).await;
            load(30, 500 * MS, async |_| rig.prefer(&client, 0, PLAIN, S).await).await
        };
        let (_, answers) = tokio::join!(long, short);
        assert!(shares(&answers)[0] >= 30 - diverted_max, "{queries}: {:?}", shares(&answers));
    }
}

#[tokio::test(start_paused = true)]
async fn long_polls_that_are_abandoned_do_not_hide_the_preferred_node() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|_| {}).await;
    let polls = load(100, 200 * MS, async |_| timeout(2 * S, rig.prefer(&client, 0, Query(Some(STUCK)), HOUR)).await);
    let (_, answers) = tokio::join!(polls, load(40, 510 * MS, async |_| rig.prefer(&client, 0, PLAIN, S).await));
    assert_eq!(shares(&answers), [40, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn retries_reach_an_avoided_leader_if_the_others_reject() {
    for (servers, retries) in [(2, 1), (3, 2), (3, 3), (4, 3)] {
        let mut rig = Rig::in_memory(servers);
        let client = rig.connected(|config| config.max_retries = retries).await;
        assert_eq!(rig.prefer(&client, 0, Query(Some(STUCK)), S).await, None);
        rig.set(1..servers, Work::Rejects);
        assert_eq!(ASK.call(&client, PLAIN, S).await, Some(0), "{servers} servers, {retries} retries");
    }
}

/// Every third request has no time, so in turns they all meet one server.
#[tokio::test(start_paused = true)]
async fn requests_without_time_count_against_no_server() {
    for way in WAYS {
        let mut rig = Rig::in_memory(3);
        let client = rig.connected(|config| config.policy = Policy::RoundRobin).await;
        for timeout in [std::time::Duration::ZERO, S, S].repeat(50) {
            assert_eq!(way.call(&client, PLAIN, timeout).await.is_some(), timeout == S);
            assert!(client.hosts().iter().all(|host| host.avoided_because.is_none()), "{way:?}: {:?}", client.hosts());
        }
    }
}
