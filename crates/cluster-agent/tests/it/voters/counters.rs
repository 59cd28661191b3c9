//! A cluster of the processes of `examples/counter`, with no agent among them. The voters serve the shards too.

use std::process::Command;

use outside_tools::skip_without;
use rustix::process::Signal;

use super::fleet::Fleet;
use super::runbooks;
use crate::agent::{checked, has, text};

/// Waits until every shard has an owner, and the table, with single blanks, is as wanted.
#[track_caller]
fn until_shards(fleet: &Fleet, is_wanted: impl Fn(&str) -> bool) {
    fleet.until_said("a", "shards", |said| {
        said.starts_with("counters: 32 shards, 0 without")
            && is_wanted(&Vec::from_iter(said.split_whitespace()).join(" "))
    });
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn counters_answer_the_probes_and_the_commands_and_can_be_drained() {
    skip_without!(CURL);
    let mut fleet = Fleet::of_three_counters();
    for (request, words) in [
        ("http://127.0.0.1:8002/healthz", r#""live":true"#),
        ("http://127.0.0.1:8002/readyz", r#""ready":true"#),
        ("http://127.0.0.1:8002/metrics", "cluster_shards_owned{"),
        ("--unix-socket /run/a/admin http://localhost/", "<title>Cluster</title>"),
    ] {
        let line = format!("netns exec n1 curl --fail --max-time 20 --noproxy * {request}");
        has(text(&Command::new("ip").args(line.split(' ')).output().unwrap().stdout), words).unwrap();
    }
    fleet.until_said("abc", "members", |said| said.matches("alive").count() == 4);
    fleet.until_said("a", "explain b", |said| said.contains("alive"));
    fleet.until_said("a", "doctor --pairs", |said| {
        said.starts_with("4 of 4") && said.contains("no problems found\n12 paths")
    });
    assert!(fleet.run('a', "log info").status.success());

    for name in ['a', 'b'] {
        fleet.until_said(&name.to_string(), "shards", |said| said.contains(", 0 without"));
        assert_eq!(text(&fleet.run(name, "drain --wait 30s").stdout), format!("{name} is drained\n"));
        has(text(&fleet.run(name, "shards").stdout), ", 0 without").unwrap();
    }
    until_shards(&fleet, |said| said.contains("a drained 0") && said.contains("c serving 32"));
    fleet.until_said("c", "shards", |said| said.matches("drained").count() == 2);
    fleet.until_no_problem("abc");
    has(text(&fleet.run('a', "health").stdout), "it is drained").unwrap();
    has(text(&fleet.run('c', "drain").stderr), "no member but c takes shards").unwrap();
    // The drained members stand in when nobody else is left, and only for so long.
    fleet.stop('c', Signal::KILL);
    until_shards(&fleet, |said| !said.contains("c serving"));
    assert!(fleet.run('b', "undrain").status.success());
    until_shards(&fleet, |said| said.contains("b serving 32"));
    checked(4, "applications answer probes, members, explain, doctor --pairs, shards and the page, and are drained");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn counters_grow_shrink_and_replace() {
    let mut fleet = Fleet::of_three_counters();
    runbooks::grow_shrink_and_replace(&mut fleet);
    until_shards(&fleet, |_| true);
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn counters_lose_a_disk_restore_and_upgrade() {
    let mut fleet = Fleet::of_three_counters();
    runbooks::lose_a_disk_restore_and_upgrade(&mut fleet);
    until_shards(&fleet, |_| true);
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration voters"]
fn counters_recover_a_lost_majority() {
    let mut fleet = Fleet::of_three_counters();
    runbooks::recover_a_lost_majority(&mut fleet);
    until_shards(&fleet, |_| true);
}
