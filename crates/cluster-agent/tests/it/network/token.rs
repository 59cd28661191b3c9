//! Machines that have a token and the name of a seed, and nothing else.

use std::process::Command;

use serde_json::Value;

use super::lan::{ADMIN, Hosts, Lan, on, shell};
use crate::agent::{Agent, checked, cluster_command_by, new_token, text};

/// The `cluster` command on a machine with the host name `hostN`.
fn machine(i: usize) -> Command {
    let named = format!("hostname host{i} && exec \"$0\" \"$@\"");
    cluster_command_by("ip", &["netns", "exec", &format!("n{i}"), "unshare", "--uts", "sh", "-c", &named])
}

/// The second machine also has a bridge for containers, and on the third, `[::]` means only IPv6 by default.
#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn two_commands_make_a_cluster_of_three_machines() {
    let (lan, _hosts, token) = (Lan::new(3), Hosts::with_db_at(1), new_token());
    shell(2, "ip link add docker0 type bridge; ip addr add 172.17.0.1/16 dev docker0; ip link set docker0 up");
    shell(3, "[ ! -e /proc/sys/net/ipv6 ] || echo 1 >/proc/sys/net/ipv6/bindv6only");
    let mut agents = [1, 2, 3].map(|i| {
        let mut command = machine(i);
        command.args(["agent", "--join", "db.internal"]).env("CLUSTER_TOKEN", &token).env("CLUSTER_ADMIN", ADMIN);
        Agent::run(&format!("host{i}"), command)
    });
    lan.agree(3);
    let members: Vec<Value> = serde_json::from_slice(&lan.ask(3, &["members", "--json"]).stdout).expect("an array");
    for (member, i) in members.iter().zip(1..) {
        assert_eq!(
            [&member["node"], &member["addr"]],
            [&format!("host{i}"), &format!("{}:7946", Lan::ip(i))].map(String::as_str)
        );
        lan.until_lifelines(i, 2);
        assert_eq!(text(&lan.ask(i, &["request", &format!("host{}", i % 3 + 1), "well?"]).stdout), "well?\n");
    }
    assert!(!agents[0].has_said("join_failed"), "the first is its own seed: {:#?}", agents[0].said);
    checked(3, "a token and a seed's name: host names, port 7946, addresses by route; requests answered");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn the_address_is_found_without_a_packet_or_the_candidates_are_listed() {
    let (_lan, token) = (Lan::new(1), new_token());
    shell(1, "ip addr add 172.17.0.1/16 dev eth0");
    let start = |args: &[&str]| on(1).arg("agent").args(args).env("CLUSTER_TOKEN", &token).output().expect("it runs");
    let unclear = start(&[]);
    let said = text(&unclear.stderr);
    assert_eq!(unclear.status.code(), Some(2), "{said}");
    assert!(said.contains("has 10.77.0.1 (eth0), 172.17.0.1 (eth0)") && said.contains("--advertise"), "{said}");
    // This start ends after the address is found, and before anything is dialled.
    let said = text(&start(&["--join", "10.77.0.9", "--state", "/run"]).stderr);
    assert!(said.contains("the state file /run cannot be used"), "{said}");
    assert_eq!(shell(1, "ip neigh show 10.77.0.9"), "", "a packet would have made the kernel look for the seed");
    checked(1, "two addresses: both are listed; with a seed, its route decides, and nothing is sent");
}
