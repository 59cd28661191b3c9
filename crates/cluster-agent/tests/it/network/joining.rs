//! Nodes that were told of others, and whose first join finds too few of them.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::lan::{Hosts, Lan, can_translate, shell};
use crate::agent::{Agent, TIMEOUT, checked, has, within};

const SERVICE: &str = "10.96.0.1";

/// A Service in front of all places, as kube-proxy makes one: each new flow goes to a place chosen at random, except
/// that the flow from the usual port of each place goes to the one that `first` names.
fn serve(first: &[usize]) {
    let all: Vec<String> = (0..first.len()).map(|at| format!("{at} : {}", Lan::ip(at + 1))).collect();
    let pin = |(from, to): (usize, &usize)| {
        format!("ip daddr {SERVICE} ip saddr {} udp sport 7000 dnat to {}\n", Lan::ip(from), Lan::ip(*to))
    };
    let (pinned, count, all) = ((1..).zip(first).map(pin).collect::<String>(), first.len(), all.join(", "));
    let rules = format!(
        "table ip service {{
            chain in {{ type nat hook prerouting priority -100\n {pinned}
                ip daddr {SERVICE} dnat to numgen random mod {count} map {{ {all} }}\n }}
            chain out {{ type nat hook postrouting priority 100\n ct status dnat masquerade\n }}
        }}"
    );
    shell(0, &format!("echo 1 >/proc/sys/net/ipv4/ip_forward; echo '{rules}' | nft -f -"));
    // Where the bridge itself translates, it must be able to send a packet back to where it came from.
    for i in 1..=count {
        shell(0, &format!("ip link set cable{i} type bridge_slave hairpin on"));
        shell(i, &format!("ip route add {SERVICE} via 10.77.255.1"));
    }
}

fn meet_behind_a_service(first: &[usize], how: &str) {
    let lan = Lan::new(first.len());
    if !can_translate() {
        return;
    }
    serve(first);
    let start = |i| lan.spawn(i, &format!("n{i}"), &["--join", &format!("{SERVICE}:7000")]);
    let started: Vec<Agent> = (1..=first.len()).map(start).collect();
    let (agents, began) = (Vec::from_iter(started.into_iter().map(Agent::ready)), Instant::now());
    lan.agree(agents.len());
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
    checked(agents.len(), &format!("behind a Service, {how}: one cluster after {:.1} s", took.as_secs_f64()));
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_node_that_lands_on_itself_behind_a_service_finds_the_others() {
    meet_behind_a_service(&[2, 1, 3], "one lands on itself");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn nodes_that_land_on_each_other_in_pairs_become_one_cluster() {
    meet_behind_a_service(&[2, 1, 4, 3], "they land on each other in pairs");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn the_only_node_behind_a_service_waits_and_then_says_that_it_is_alone() {
    let lan = Lan::new(1);
    if !can_translate() {
        return;
    }
    serve(&[1]);
    let mut agent = lan.spawn(1, "n1", &["--join", &format!("{SERVICE}:7000")]).ready();
    agent.until("that it has found itself", |line| line["failure"] == "myself");
    has(lan.health(1), "live, not ready").expect("others may be about to answer");
    within(TIMEOUT, || {
        has(lan.health(1), "ready: 0 other live members, 0 failed\n  this node is alone, and its seed 10.96.")
    });
    checked(1, "alone behind a Service: not ready at first, then ready with a problem in health");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_seed_that_returns_at_another_address_is_found() {
    let (lan, hosts) = (Lan::new(4), Hosts::with_db_at(4));
    let start = |i, name| lan.spawn(i, name, &["--join", "db.internal:7000"]).ready();
    let (seed, mut others) = (start(4, "seed"), [start(1, "n1"), start(2, "n2")]);
    others[0].until_event("joined", "n2");
    others[1].until_event("joined", "n1");
    seed.signal(Signal::TERM);
    others.iter_mut().for_each(|agent| drop(agent.until_event("left", "seed")));
    hosts.move_db_to(3);
    let (_seed, began) = (start(3, "seed"), Instant::now());
    lan.agree(3);
    let took = began.elapsed();
    assert!(took < Duration::from_secs(30), "{took:?}");
    checked(3, &format!("the seed left and is back elsewhere: one cluster after {:.1} s", took.as_secs_f64()));
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_node_that_advertises_the_address_of_its_seed_joins_and_is_told() {
    let (lan, first) = (Lan::new(3), format!("{}:7000", Lan::ip(1)));
    let list = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(list.path(), &first).expect("written");
    let _first = lan.spawn(1, "n1", &["--advertise", &first, "--join", &first]).ready();
    for (i, told) in [(2, ["--join", &first]), (3, ["--discover", &format!("file:{}", list.path().display())])] {
        let mut copy = lan.spawn(i, &format!("n{i}"), &[&told[..], &["--advertise", &first]].concat()).ready();
        copy.until_event("joined", "n1");
        within(TIMEOUT, || has(lan.health(i), &format!("n1 does not reach this node at {first}")));
    }
    checked(
        3,
        "settings copied with --advertise: the copy joins, by a seed or a discovery, and health names the address",
    );
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn two_nodes_that_restart_with_swapped_addresses_find_each_other() {
    let (lan, dir) = (Lan::new(2), tempfile::tempdir().expect("a temporary directory"));
    let file = |name: &str| dir.path().join(name).display().to_string();
    let start = |i, name: &str, args: &[&str]| lan.spawn(i, name, &[args, &["--state", &file(name)]].concat()).ready();
    let before = [start(1, "a", &[]), start(2, "b", &["--join", &format!("{}:7000", Lan::ip(1))])];
    for (name, other) in [("a", "\"b\""), ("b", "\"a\"")] {
        within(TIMEOUT, || has(std::fs::read_to_string(file(name)).unwrap_or_default(), other));
    }
    drop(before);
    let _a = start(2, "a", &[]);
    has(lan.health(2), "live, not ready").expect("it knows of b");
    let _b = start(1, "b", &[]);
    lan.agree(2);
    checked(2, "killed, and started at each other's addresses with only their state files: one cluster");
}
