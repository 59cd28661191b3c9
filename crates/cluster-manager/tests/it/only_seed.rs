//! The only seed of a small cluster restarts and knows nobody. The others find it soon, whenever they have joined.

use std::time::Duration;

use cluster_manager::Cluster;
use cluster_testkit::TestNet;
use cluster_testkit::net::{Latency, LinkModel};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

/// The first look at a seed that has left comes within 313 ms. The rest is for the join, on a local network.
const FIRST_LOOK: Duration = Duration::from_millis(500);

/// If that look comes too early, it waits 2 s for an answer, and the next follows within 625 ms.
const SECOND_LOOK: Duration = Duration::from_millis(500 + 2_000 + 625);

#[derive(Debug, Clone, Copy)]
enum End {
    Leave,
    GoAway,
    Crash,
}

fn start(net: &TestNet, name: &str) -> Cluster {
    net.start(name, |node| node.seeds(["a"])).unwrap()
}

/// How long it takes until the seed knows all three members.
async fn found(seed: &Cluster) -> Duration {
    let began = Instant::now();
    while seed.live_members().len() < 3 {
        assert!(began.elapsed() < 60 * S, "the seed is not found");
        sleep(10 * MS).await;
    }
    began.elapsed()
}

/// Ends the seed and starts it again after `down`. Returns how long it then takes to be found.
async fn restart(net: &TestNet, seed: &mut Cluster, end: End, down: Duration) -> Duration {
    match end {
        End::Leave => drop(seed.shutdown(5 * S).await),
        End::GoAway => drop(seed.shutdown_to_restart(60 * S, 5 * S).await),
        End::Crash => {}
    }
    net.kill("a");
    sleep(down).await;
    *seed = start(net, "a");
    found(seed).await
}

/// The times of restarts in a row, the first of them when the cluster is `age` old.
async fn restarts(age: Duration, ends: &[End]) -> Vec<Duration> {
    let net = TestNet::new();
    let [mut seed, _b, _c] = ["a", "b", "c"].map(|name| start(&net, name));
    sleep(age).await;
    let mut times = Vec::new();
    for end in ends {
        times.push(restart(&net, &mut seed, *end, Duration::ZERO).await);
        sleep(S).await;
    }
    times
}

#[tokio::test(start_paused = true)]
async fn the_only_seed_is_found_at_the_first_look_at_any_age_and_after_each_restart() {
    let mut all = Vec::new();
    for age in [100 * MS, 3 * S, 30 * S] {
        all.extend(restarts(age, &[End::Leave; 4]).await);
    }
    assert!(all.iter().all(|took| *took <= FIRST_LOOK), "{all:?}");
}

#[tokio::test(start_paused = true)]
async fn the_only_seed_is_found_as_soon_after_a_crash_or_an_announced_restart() {
    let mut all = Vec::new();
    for age in [S, 30 * S] {
        all.extend(restarts(age, &[End::GoAway, End::Crash, End::Leave, End::Crash, End::Crash, End::GoAway]).await);
    }
    assert!(all.iter().all(|took| *took <= FIRST_LOOK), "{all:?}");
}

/// By then the others look only every 12 s.
#[tokio::test(start_paused = true)]
async fn the_only_seed_is_found_as_soon_if_it_had_just_come_after_a_long_absence() {
    let net = TestNet::new();
    let _others = ["b", "c"].map(|name| start(&net, name));
    sleep(40 * S).await;
    let mut seed = start(&net, "a");
    found(&seed).await;
    let mut all = vec![restart(&net, &mut seed, End::Leave, Duration::ZERO).await];
    for end in [End::Crash, End::Leave] {
        sleep(S).await;
        restart(&net, &mut seed, end, 40 * S).await;
        sleep(S / 10).await;
        all.push(restart(&net, &mut seed, End::Leave, Duration::ZERO).await);
    }
    assert!(all.iter().all(|took| *took <= FIRST_LOOK), "{all:?}");
}

/// The former process takes a few round trips to close, and refuses handshakes meanwhile.
#[tokio::test(start_paused = true)]
async fn a_look_that_meets_the_former_process_does_not_put_off_the_next() {
    let mut all = Vec::new();
    for delay in [20 * MS, 40 * MS, 60 * MS, 90 * MS] {
        let net = TestNet::new();
        net.net().set_model(LinkModel::lan().with_latency(Latency::Uniform(delay, delay)));
        let [mut seed, _b, _c] = ["a", "b", "c"].map(|name| start(&net, name));
        sleep(30 * S).await;
        // A look and a join are eight round trips.
        all.push(restart(&net, &mut seed, End::Leave, Duration::ZERO).await.saturating_sub(16 * delay));
    }
    assert!(all.iter().all(|took| *took <= SECOND_LOOK), "{all:?}");
}
