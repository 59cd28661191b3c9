//! Nodes with addresses and networks of their own: pulled cables, separated switches, and paths that work in one
//! direction only.
//!
//! They run only in network namespaces created for the test, where they can damage nothing: use `cargo xtask
//! integration network`.

mod booting;
mod churn;
mod detection;
mod disks;
mod joining;
mod lan;
mod names;
#[cfg(target_os = "linux")]
mod queues;
mod replicas;
mod token;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use cluster_testkit::internal::lan::{NO_UDP_VARIABLE, run};
use outside_tools::wait::{self, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, TIMEOUT, checked, nodes_or, rest, text};
use lan::Lan;

/// The failure timeout of the `lan` profile: a node that is heard again within it is never declared failed.
const P: Duration = Duration::from_millis(6_300);
/// How much earlier a verdict may be: packets in flight when the path was cut still count as signs of life.
const EARLY: Duration = Duration::from_millis(1_400);

/// Who declared whom failed.
fn declared(agents: &mut [Agent]) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for agent in agents {
        let name = agent.name.clone();
        let failed = agent.catch_up().iter().filter(|line| line["event"] == "failed");
        all.extend(failed.map(|line| (name.clone(), line["node"].as_str().unwrap_or_default().to_owned())));
    }
    all
}

/// Waits until an agent reports the event about the node again, after line `from`.
fn says_again(agent: &mut Agent, from: usize, event: &str, node: &str) {
    agent.until_from(from, &format!("{event} {node}"), |line| line["event"] == event && line["node"] == node);
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn nodes_with_addresses_of_their_own_meet_and_talk() {
    let lan = Lan::new(nodes_or(8));
    let agents = lan.cluster();
    let listed = lan.ask(1, &["members", "--json"]);
    let members: Vec<Value> = serde_json::from_slice(&listed.stdout).expect("a JSON array");
    for (agent, i) in agents.iter().zip(1..) {
        let member = members.iter().find(|m| m["node"] == *agent.name).expect("a member");
        assert_eq!(member["addr"], format!("{}:7000", Lan::ip(i)).as_str());
    }
    let long = "x".repeat(60_000);
    for (to, what) in [("n2", "short"), ("n3", &long)] {
        let asked = lan.ask(1, &["request", to, what]);
        assert_eq!(text(&asked.stdout).trim_end(), what, "{}", text(&asked.stderr));
    }
    checked(agents.len(), "all know all by their own addresses; short and long requests answered");
}

/// One node's cable is pulled. The others declare it failed in time and declare no one else; once the cable is back, so
/// is the node.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_cable_that_is_pulled_costs_one_node_and_it_comes_back_by_itself() {
    let lan = Lan::new(nodes_or(5));
    let mut agents = lan.cluster();
    let marks: Vec<usize> = agents.iter_mut().map(|agent| agent.catch_up().len()).collect();
    lan.cable(3, false);
    let onset = Instant::now();
    let mut first = None;
    for i in (0..agents.len()).filter(|i| *i != 2) {
        agents[i].until_event("failed", "n3");
        first.get_or_insert(onset.elapsed());
    }
    let (first, last) = (first.expect("others"), onset.elapsed());
    assert!(first >= P - EARLY && last <= P + Duration::from_secs(6), "declared {first:?} to {last:?} after the cut");
    // The isolated node cannot know that the others are still there, and it cannot tell anyone.
    agents[2].until_within(TIMEOUT, 0, "isolated", |line| line["event"] == "isolated");
    lan.cable(3, true);
    let healed = Instant::now();
    for i in (0..agents.len()).filter(|i| *i != 2) {
        says_again(&mut agents[i], marks[i], "alive", "n3");
    }
    let back = healed.elapsed();
    assert!(back <= Duration::from_secs(30), "{back:?}");
    // The other nodes neither declare nor suspect one another.
    let only = declared(&mut agents);
    assert!(only.iter().all(|(_, node)| node == "n3"), "{only:?}");
    for agent in agents.iter_mut().filter(|agent| agent.name != "n3") {
        let name = agent.name.clone();
        let lines = agent.catch_up();
        let suspected: Vec<_> =
            lines.iter().filter(|line| line["event"] == "suspected" && line["node"] != "n3").collect();
        assert!(suspected.is_empty(), "{name}: {suspected:?}");
    }
    checked(
        agents.len(),
        &format!(
            "declared {:.1} to {:.1} s after the cut, by all; back {:.1} s after the heal",
            first.as_secs_f64(),
            last.as_secs_f64(),
            back.as_secs_f64()
        ),
    );
}

/// Four seconds without a network, and a loose cable: no node is declared failed.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_short_cut_and_a_loose_cable_fail_nobody() {
    let lan = Lan::new(nodes_or(6));
    let mut agents = lan.cluster();
    lan.cable(2, false);
    rest(Duration::from_secs(4));
    lan.cable(2, true);
    // The cable is off for one second in every two, for a while.
    for _ in 0..5 {
        rest(Duration::from_secs(1));
        lan.cable(4, false);
        rest(Duration::from_secs(1));
        lan.cable(4, true);
    }
    rest(2 * P);
    assert_eq!(declared(&mut agents), Vec::new());
    lan.agree(agents.len());
    checked(agents.len(), "4 s without a cable, then one that is loose for 10 s: nobody declared, all linked");
}

/// A node that hears no one, and then one that no one hears. In both cases, the others declare only that node failed,
/// and it returns when the path works again.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_path_that_works_one_way_costs_one_node_at_most() {
    for (deaf, word) in [(true, "deaf"), (false, "mute")] {
        let lan = Lan::new(nodes_or(6));
        let mut agents = lan.cluster();
        let onset = Instant::now();
        if deaf {
            lan.deafen(4)
        } else {
            lan.mute(4)
        }
        for i in (0..agents.len()).filter(|i| *i != 3) {
            agents[i]
                .until_within(2 * TIMEOUT, 0, "failed n4", |line| line["event"] == "failed" && line["node"] == "n4");
        }
        let took = onset.elapsed();
        assert!(took >= P - EARLY * 2 && took <= 2 * P, "{word}: {took:?}");
        let marks: Vec<usize> = agents.iter_mut().map(|agent| agent.catch_up().len()).collect();
        lan.mend();
        let healed = Instant::now();
        for i in (0..agents.len()).filter(|i| *i != 3) {
            says_again(&mut agents[i], marks[i], "alive", "n4");
        }
        assert!(healed.elapsed() <= Duration::from_secs(30), "{:?}", healed.elapsed());
        // What it reports about the others meanwhile does not count.
        let only = declared(&mut agents);
        assert!(only.iter().all(|(by, node)| by == "n4" || node == "n4"), "{word}: {only:?}");
        let (took, back) = (took.as_secs_f64(), healed.elapsed().as_secs_f64());
        checked(
            agents.len(),
            &format!("{word}: declared by all after {took:.1} s, nobody else; back {back:.1} s after the heal"),
        );
    }
}

/// Only the path between two nodes is gone: the others relay the probes, and no node is declared failed.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn two_that_do_not_reach_each_other_are_alive_for_all() {
    let lan = Lan::new(nodes_or(5));
    let mut agents = lan.cluster();
    lan.cut_one_way(1, 2);
    lan.cut_one_way(2, 1);
    // A single accuser is believed after six times P, so this waits slightly longer.
    rest(Duration::from_secs(40));
    assert_eq!(declared(&mut agents), Vec::new());
    // Each of the two probes the other every few seconds, and would suspect it each time if the relayed probes failed.
    let mut suspicions = 0;
    for (by, of) in [(0, "n2"), (1, "n1")] {
        let said = agents[by].catch_up().iter();
        suspicions += said.filter(|line| line["event"] == "suspected" && line["node"] == of).count();
    }
    assert!(suspicions <= 2, "{suspicions} suspicions between the two");
    lan.mend();
    lan.agree(agents.len());
    let figures =
        format!("40 s without a path between two: probed through the others, {suspicions} suspicions, nobody declared");
    checked(agents.len(), &figures);
}

/// A third of the nodes is behind another switch for half a minute. The majority declares the minority failed, each
/// side keeps working, and once the switches are joined, all nodes form one cluster again.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_third_of_the_nodes_is_away_and_back() {
    let lan = Lan::new(nodes_or(9).max(6));
    let mut agents = lan.cluster();
    let count = agents.len();
    let away: Vec<usize> = (count - count / 3..count).collect();
    let onset = Instant::now();
    away.iter().for_each(|i| lan.switch(i + 1, 1));
    let names: Vec<String> = agents.iter().map(|agent| agent.name.clone()).collect();
    for agent in &mut agents[..count - away.len()] {
        away.iter().for_each(|gone| drop(agent.until_event("failed", &names[*gone])));
    }
    let took = onset.elapsed();
    assert!(took >= P - EARLY, "{took:?}");
    // Each side keeps working.
    for (from, to) in [(1, 2), (away[0] + 1, away[1] + 1)] {
        let asked = lan.ask(from, &["request", &names[to - 1], "well?"]);
        assert_eq!(text(&asked.stdout), "well?\n", "{}", text(&asked.stderr));
    }
    // No node declares another one on its own side failed.
    for (by, node) in declared(&mut agents) {
        let side = |name: &str| names.iter().position(|n| n == name).is_some_and(|i| away.contains(&i));
        assert_ne!(side(&by), side(&node), "{by} declared {node}");
    }
    rest(Duration::from_secs(30).saturating_sub(onset.elapsed()));
    away.iter().for_each(|i| lan.switch(i + 1, 0));
    let healed = Instant::now();
    for agent in &mut agents[..count - away.len()] {
        away.iter().for_each(|back| drop(agent.until_event("alive", &names[*back])));
        agent.until("that halves are one again", |line| line["event"] == "merged");
    }
    lan.agree(agents.len());
    let back = healed.elapsed();
    assert!(back <= Duration::from_secs(30), "{back:?}");
    checked(
        count,
        &format!(
            "{} of {count} away for 30 s: declared after {:.1} s by the others, one cluster again {:.1} s after the heal",
            away.len(),
            took.as_secs_f64(),
            back.as_secs_f64()
        ),
    );
}

/// A node comes back with the same name at another address.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_node_that_moves_is_found_where_it_is_now() {
    let mut lan = Lan::new(nodes_or(4));
    let mut agents = lan.cluster();
    let name = agents[2].name.clone();
    agents.remove(2).signal(Signal::KILL);
    let place = lan.add();
    let moved = lan.spawn(place, &name, &["--join", &format!("{}:7000", Lan::ip(1))]).ready();
    let here = format!("{}:7000", Lan::ip(place));
    for agent in &mut agents {
        agent.until(&format!("{name} at {here}"), |line| line["node"] == *name && line["addr"] == *here);
    }
    agents.push(moved);
    let asked = lan.ask(1, &["request", &name, "well?"]);
    assert_eq!(text(&asked.stdout), "well?\n", "{}", text(&asked.stderr));
    let others: Vec<_> = declared(&mut agents).into_iter().filter(|pair| pair.1 != name).collect();
    assert_eq!(others, Vec::new(), "its former process has ended indeed");
    checked(
        agents.len() + 1,
        "killed, started at another address under its name: followed by all, nobody else declared",
    );
}

/// The machine's address changes while the agent runs. The agent cannot follow and reports that, so that its supervisor
/// restarts it.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn an_agent_whose_address_is_gone_says_so() {
    let lan = Lan::new(3);
    let agents = lan.cluster();
    let live = || lan.ask(2, &["health", "--live"]);
    assert!(live().status.success(), "{}", text(&live().stderr));
    let taken = Instant::now();
    lan.take_address(2);
    let said = wait::until_blocking(TIMEOUT, Duration::ZERO, || {
        let answer = live();
        ensure(!answer.status.success(), "it has not noticed").map(|()| text(&answer.stdout) + &text(&answer.stderr))
    });
    let words = format!("the others know this node by {}, which this machine no longer has", Lan::ip(2));
    assert!(said.contains(&words), "{said}");
    checked(agents.len(), &format!("its address was taken away: said after {:.0} s", taken.elapsed().as_secs_f64()));
}

/// A machine's name servers are wrong when its agent starts, and correct later. A name that does not exist is reported,
/// and not taken for a cluster without other members.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn names_are_looked_up_where_the_system_says_now() {
    if std::env::var_os(NO_UDP_VARIABLE).is_some() {
        return checked(0, "no name server without UDP");
    }
    let lan = Lan::new(3);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let servers = |ip: Ipv4Addr| std::fs::write(file.path(), format!("nameserver {ip}\n")).expect("written");
    servers(Lan::ip(99));
    run(&format!("mount --bind {} /etc/resolv.conf", file.path().display()));
    let _first = lan.spawn(1, "n1", &[]).ready();
    let mut second = lan.spawn(2, "n2", &["--discover", "dns:db.test:7000"]).ready();
    let _third = lan.spawn(3, "n3", &["--discover", "dns:db.tset:7000"]).ready();
    let until_said = |i: usize, words: &str| {
        let health = wait::until_blocking(TIMEOUT, Duration::ZERO, || {
            let health = text(&lan.ask(i, &["health"]).stdout) + &text(&lan.ask(i, &["health"]).stderr);
            if health.contains(words) { Ok(health) } else { Err(format!("no {words:?} in {health}")) }
        });
        assert!(health.contains("not ready"), "{health}");
    };
    until_said(2, "discovery is failing");
    let me = Ipv4Addr::new(10, 77, 255, 1);
    names::serve(me, "db.test", Lan::ip(1));
    servers(me);
    let (mended, from) = (Instant::now(), second.catch_up().len());
    second.until_within(2 * TIMEOUT, from, "joined n1", |line| line["event"] == "joined" && line["node"] == "n1");
    let found = mended.elapsed();
    until_said(3, "dns db.tset:7000: failed to lookup address information: Name");
    checked(
        3,
        &format!(
            "other name servers are asked {:.0} s after they are there; a mistyped name is said",
            found.as_secs_f64()
        ),
    );
}

/// A path becomes narrower while connections are open: long messages are split into smaller packets, and membership,
/// which sends little, is not affected.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_path_that_becomes_narrow_fails_nobody() {
    let lan = Lan::new(4);
    let mut agents = lan.cluster();
    let long = "x".repeat(60_000);
    let ask = || lan.ask(1, &["request", "n2", &long, "--timeout", "30s"]);
    let first = ask();
    assert_eq!(text(&first.stdout).trim_end().len(), long.len(), "{}", text(&first.stderr));
    lan.widest_packet(2, 1_280);
    let second = ask();
    assert_eq!(text(&second.stdout).trim_end().len(), long.len(), "{}", text(&second.stderr));
    rest(2 * P);
    assert_eq!(declared(&mut agents), Vec::new());
    lan.agree(agents.len());
    checked(agents.len(), "a path of 1,280 bytes after one of 1,500: long requests answered, nobody declared");
}
