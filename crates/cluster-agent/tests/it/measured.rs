//! Measurements on real processes: pauses, a hang, a kill, a leave and the cost at rest, with one binary and one
//! configuration, in one run. Ignored by default because they take long; run them with `cargo xtask integration
//! measured`. They read the costs from Linux's `/proc`.

mod readers;

use std::time::{Duration, Instant, SystemTime};

use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, Site, checked, cluster_command, new_token, rest};

/// The lines with one event that an agent has written since line `from`.
fn since(agent: &mut Agent, from: usize, event: &str) -> Vec<Value> {
    agent.catch_up()[from..].iter().filter(|line| line["event"] == event).cloned().collect()
}

/// Bytes sent over the loopback interface so far, with IP headers but without the 14 bytes of Ethernet. Includes every
/// process on this machine: the figure at rest is valid only if nothing else uses loopback.
fn loopback_bytes() -> u64 {
    let table = std::fs::read_to_string("/proc/net/dev").expect("the interfaces");
    let line = table.lines().find_map(|line| line.trim().strip_prefix("lo:")).expect("lo");
    let fields: Vec<u64> = line.split_whitespace().filter_map(|field| field.parse().ok()).collect();
    let (bytes, packets) = (fields[8], fields[9]);
    bytes - 14 * packets
}

/// The mean CPU time that the present threads of these agents have used.
fn cpu_each(agents: &[Agent]) -> Duration {
    let threads =
        agents.iter().flat_map(|agent| std::fs::read_dir(format!("/proc/{}/task", agent.id())).expect("it runs"));
    let stats = threads.flatten().flat_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")));
    let nanos: u64 = stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum();
    Duration::from_nanos(nanos / agents.len() as u64)
}

/// How long after `onset` each other agent reported the event; waits until all have.
fn all_say(agents: &mut [Agent], but: usize, event: &str, onset: Instant) -> Vec<Duration> {
    let node = agents[but].name.clone();
    let mut took = Vec::new();
    let deadline = onset + Duration::from_secs(30);
    let mut waiting: Vec<usize> = (0..agents.len()).filter(|i| *i != but).collect();
    while !waiting.is_empty() {
        assert!(Instant::now() < deadline, "{} never said {event} {node}", waiting.len());
        waiting.retain(|&i| {
            let said = agents[i].catch_up().iter().any(|line| line["event"] == event && line["node"] == *node);
            if said {
                took.push(onset.elapsed());
            }
            !said
        });
        rest(Duration::from_millis(2));
    }
    took.sort_unstable();
    took
}

fn run(nodes: usize) {
    let site = Site::new("prod");
    let mut agents = site.cluster(nodes, &[]);
    rest(Duration::from_secs(20));

    let (before, busy) = (loopback_bytes(), cpu_each(&agents));
    // Long enough to include one keep-alive of each lifeline.
    rest(Duration::from_secs(100));
    let per_node = (loopback_bytes() - before) as f64 / (100.0 * nodes as f64);
    let percent = cpu_each(&agents).saturating_sub(busy).as_secs_f64();
    checked(nodes, &format!("at rest {per_node:.0} B/s sent by each, and {percent:.3} % of a core"));

    for pause in [1, 2, 4, 5] {
        let marks: Vec<usize> = agents.iter_mut().map(|agent| agent.catch_up().len()).collect();
        agents[3].signal(Signal::STOP);
        rest(Duration::from_secs(pause));
        agents[3].signal(Signal::CONT);
        rest(Duration::from_secs(10));
        let failed: usize = (0..nodes).map(|i| since(&mut agents[i], marks[i], "failed").len()).sum();
        let accused = since(&mut agents[3], marks[3], "suspected").len();
        checked(nodes, &format!("one stopped for {pause} s: {failed} declared it, it accused {accused}"));
        assert_eq!((failed, accused), (0, 0), "a stop of {pause} s");
    }

    for (victim, signal, word) in [(4, Signal::STOP, "stopped for ever"), (2, Signal::KILL, "killed")] {
        let onset = Instant::now();
        agents[victim].signal(signal);
        let took = all_say(&mut agents, victim, "failed", onset);
        let (first, median, last) = (took[0], took[took.len() / 2], took[took.len() - 1]);
        checked(nodes, &format!("one {word}: declared first {first:.2?}, half {median:.2?}, all {last:.2?}"));
        if signal == Signal::STOP {
            assert!(first >= Duration::from_secs(5) && last <= Duration::from_secs(8), "{took:?}");
        }
        // Removed so that it does not affect the next measurement.
        agents.remove(victim);
    }

    let leaving = 1;
    let onset = Instant::now();
    agents[leaving].signal(Signal::TERM);
    let took = all_say(&mut agents, leaving, "left", onset);
    checked(nodes, &format!("one leaves: known to all after {:.2?}", took[took.len() - 1]));
    let wrong = agents.iter_mut().flat_map(|agent| since(agent, 0, "failed")).filter(|line| {
        let node = line["node"].as_str().unwrap_or_default();
        node != "n5" && node != "n3"
    });
    assert_eq!(wrong.count(), 0, "nobody else was declared");
}

/// How long after `onset` each other agent declared the node failed, by the agents' own clocks: a test that reads
/// sixteen processes at once sees their lines late, and takes CPU time from them.
fn declared_after(agents: &mut [Agent], node: &str, onset: SystemTime) -> Vec<Duration> {
    let mut took = Vec::new();
    for agent in agents.iter_mut().filter(|agent| agent.name != node) {
        let said = agent.until(&format!("failed {node}"), |line| line["event"] == "failed" && line["node"] == node);
        let at = humantime::parse_rfc3339(said["time"].as_str().expect("a time")).expect("as in RFC 3339");
        // Agents write milliseconds, rounded down.
        took.push((at + Duration::from_millis(1)).duration_since(onset).unwrap_or_default());
    }
    took.sort_unstable();
    took
}

/// Kills one agent after the other, and replaces each with a new process of the same name.
fn kill(nodes: usize, times: usize) {
    let site = Site::new("prod");
    let mut agents = site.cluster(nodes, &[]);
    let seed = agents[0].bind.clone();
    let (mut first, mut all) = (Vec::new(), Vec::new());
    for round in 0..times {
        // By then, the new agent has its observers, and the machine is idle.
        rest(Duration::from_secs(1) + Duration::from_millis(nodes as u64 * 30));
        let victim = 1 + round * 7 % (nodes - 1);
        agents.iter_mut().for_each(|agent| drop(agent.take_said()));
        let (onset, name) = (SystemTime::now(), agents[victim].name.clone());
        agents[victim].signal(Signal::KILL);
        rest(Duration::from_millis(300));
        let took = declared_after(&mut agents, &name, onset);
        first.push(took[0]);
        all.push(took[took.len() - 1]);
        drop(agents.remove(victim));
        agents.push(site.agent(&name, &["--join", &seed]));
        all_say(&mut agents, nodes - 1, "alive", Instant::now());
    }
    for (whom, took) in [("the first", &mut first), ("all", &mut all)] {
        took.sort_unstable();
        let [half, most, longest] = [times / 2, (times * 99).div_ceil(100) - 1, times - 1].map(|at| took[at]);
        let words = format!("{half:.1?} half, {most:.1?} 99 of 100, {longest:.1?} the longest");
        checked(nodes, &format!("{times} killed: declared by {whom} within {words}"));
    }
}

#[test]
#[ignore = "takes two minutes and 64 processes"]
fn sixty_four_agents_start_at_once_measured() {
    let site = Site::new("prod");
    // The first start issues the certificates.
    drop(site.cluster(64, &[]));
    let (mut took, mut busy, mut suspected) = (Vec::new(), Duration::ZERO, 0);
    for _ in 0..20 {
        let onset = Instant::now();
        let mut agents = site.cluster(64, &[]);
        took.push(onset.elapsed());
        // Most links come up only after all members are known.
        rest(Duration::from_secs(4));
        busy += cpu_each(&agents) / 20;
        suspected += agents.iter_mut().map(|agent| since(agent, 0, "suspected").len()).sum::<usize>();
        assert!(!agents.iter_mut().any(|agent| agent.has_said("failed")));
    }
    took.sort_unstable();
    let times = format!("{:.2?} ({:.2?} to {:.2?})", took[10], took[0], took[19]);
    checked(64, &format!("20 starts: all know all after {times}, {busy:.0?} of CPU each, {suspected} suspicions"));
}

#[test]
#[ignore = "takes three minutes"]
fn killed_among_sixteen_measured() {
    kill(16, 100);
}

#[test]
#[ignore = "takes six minutes and 64 processes"]
fn killed_among_sixty_four_measured() {
    kill(64, 100);
}

#[test]
#[ignore = "takes two minutes"]
fn sixteen_agents_measured() {
    run(16);
}

#[test]
#[ignore = "takes two minutes and 64 processes"]
fn sixty_four_agents_measured() {
    run(64);
}

#[test]
#[ignore = "takes five minutes"]
fn certificates_that_end_all_the_time_measured() {
    crate::identity::certificates_of_half_a_minute_for_long();
}

/// From the start of the process to the first answer that says "ready". The default bind needs networks of its own, so
/// this leaves out finding the address.
#[test]
#[ignore = "a measurement: cargo xtask integration measured"]
fn a_first_member_with_a_token() {
    let token = new_token();
    let start = |_| {
        let (mut command, began) = (cluster_command(), Instant::now());
        command
            .args(["agent", "--name", "n1", "--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .env("CLUSTER_TOKEN", &token);
        let agent = Agent::run("n1", command);
        assert_eq!(crate::admin::get(agent.admin.as_deref().expect("an admin address"), "/readyz").0, 200);
        began.elapsed()
    };
    let mut took: Vec<Duration> = (0..21).map(start).collect();
    took.sort_unstable();
    checked(1, &format!("a first member with a token is ready after {:.1?}; worst of 21: {:.1?}", took[10], took[20]));
}
