//! What is left of hundreds of pods that have come and gone.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::lan::{Lan, shell};
use crate::agent::{Agent, TIMEOUT, checked, has, nodes_or, rest, within};

/// The place of all pods. It drops packets for those that are gone, as a network with a route for them does.
const PODS: usize = 4;

/// How many pods run at once.
const WAVE: usize = 4;

/// The bytes that an agent's machine has sent, with all headers.
fn sent(agent: &Agent) -> u64 {
    let devices = std::fs::read_to_string(format!("/proc/{}/net/dev", agent.id())).expect("readable");
    let counts = devices.lines().find_map(|line| line.trim().strip_prefix("eth0:")).expect("the cable");
    counts.split_whitespace().nth(8).and_then(|bytes| bytes.parse().ok()).expect("a number")
}

fn resident_mib(agent: &Agent) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.id())).expect("readable");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok());
    kib.map(|kib: f64| kib / 1_024.0).expect("a number")
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn two_hundred_pods_that_came_and_went_cost_little_and_a_partition_still_heals() {
    let (lan, count, seed) = (Lan::new(PODS), nodes_or(200), format!("{}:7000", Lan::ip(1)));
    // Otherwise the one that is cut off at the end would keep the others as suspects.
    let dir = tempfile::tempdir().expect("a directory");
    let settings = dir.path().join("settings.toml");
    std::fs::write(&settings, "[membership]\ngo_on_alone = true").expect("written");
    let mut survivors = [1, 2, 3].map(|i| {
        shell(i, &format!("ip route add 10.99.0.0/16 via {}", Lan::ip(PODS)));
        lan.spawn(i, &format!("n{i}"), &["--join", &seed, "--config", settings.to_str().expect("a path")]).ready()
    });
    lan.agree(3);
    let before = survivors.each_ref().map(resident_mib);
    for wave in Vec::from_iter(1..=count).chunks(WAVE) {
        let ip = |n: &usize| format!("10.99.{}.{}", n / 250, n % 250 + 1);
        let change = |how| {
            shell(PODS, &String::from_iter(wave.iter().map(|n| format!("ip addr {how} {}/32 dev eth0\n", ip(n)))))
        };
        change("add");
        let start = |n| {
            lan.spawn_at(
                PODS,
                &format!("pod-{:x}", n * 2_654_435_761 % (1 << 32)),
                &format!("{}:7000", ip(n)),
                &["--join", &seed],
            )
        };
        let pods: Vec<Agent> = wave.iter().map(start).collect();
        for survivor in &mut survivors {
            pods.iter().for_each(|pod| drop(survivor.until_event("joined", &pod.name)));
            survivor.take_said();
        }
        pods.iter().zip([Signal::KILL, Signal::TERM].iter().cycle()).for_each(|(pod, signal)| pod.signal(*signal));
        pods.into_iter().for_each(|pod| drop(pod.wait()));
        change("del");
    }
    for i in 1..=3 {
        within(2 * TIMEOUT, || has(lan.health(i), "ready: 2 other live members"));
    }
    // The last dials of members that were still alive take this long to end.
    rest(Duration::from_secs(10));
    let (began, sent_before) = (Instant::now(), survivors.each_ref().map(sent));
    rest(Duration::from_secs(20));
    let rates = survivors
        .iter()
        .zip(sent_before)
        .map(|(agent, before)| (sent(agent) - before) as f64 / began.elapsed().as_secs_f64());
    let (rate, after) = (rates.fold(0.0, f64::max), survivors.each_ref().map(resident_mib));
    // Only growth is limited: what an agent begins with depends on how it was built.
    let has_little = after.iter().zip(before).all(|(after, before)| after - before <= 5.0);
    assert!(rate <= 2_000.0 && has_little, "{rate} B/s; from {before:?} to {after:?} MiB");

    // A seed that is a known member is not joined again, so only the dials of failed members can heal this.
    lan.cable(1, false);
    (2..=3).for_each(|i| drop(survivors[0].until_event("failed", &format!("n{i}"))));
    (1..3).for_each(|at| drop(survivors[at].until_event("failed", "n1")));
    lan.cable(1, true);
    let healed = Instant::now();
    lan.agree(3);
    let (resident, healed) = (after.into_iter().fold(0.0, f64::max), healed.elapsed().as_secs_f64());
    checked(
        count + 3,
        &format!(
            "at rest {rate:.0} B/s and {resident:.1} MiB, from {:.1}; a partition heals in {healed:.1} s",
            before[0]
        ),
    );
}
