//! The trials with real processes that take at most a minute.

use std::process::Command;

use outside_tools::skip_without;

fn passes_its_audit(arguments: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_wallet")).args(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("audit passed"), "{text}");
}

#[test]
fn the_demo_passes_its_audit() {
    passes_its_audit(&["demo"]);
}

#[test]
fn replicas_scale_and_roll_without_a_failed_request() {
    skip_without!(POSTGRES);
    passes_its_audit(&["platform", "rollouts"]);
}

#[test]
fn replicas_behind_pgbouncer_outlast_a_kill_a_pause_and_a_lost_connection() {
    skip_without!(POSTGRES, PGBOUNCER);
    passes_its_audit(&["platform", "losses"]);
}

#[test]
fn replicas_wait_for_their_database_and_keep_their_shards_through_its_outage() {
    skip_without!(POSTGRES);
    passes_its_audit(&["platform", "outage", "--outage=8"]);
}

#[test]
fn another_cluster_a_copy_and_an_unreachable_node_leave_replicas_alone() {
    skip_without!(POSTGRES);
    passes_its_audit(&["platform", "strangers"]);
}

#[test]
fn the_manuals_runbook_moves_a_group_from_voters_to_the_store_and_back() {
    skip_without!(POSTGRES);
    passes_its_audit(&["platform", "arbiters"]);
}

#[test]
fn three_idle_replicas_draw_less_than_5_gb_of_answers_a_month() {
    skip_without!(POSTGRES);
    let output = Command::new(env!("CARGO_BIN_EXE_wallet")).args(["bench", "idle"]).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let figure = text.split_once(" GB of answers").and_then(|(before, _)| before.rsplit(' ').next()?.parse().ok());
    assert!(figure.is_some_and(|gigabytes: f64| gigabytes > 0.0 && gigabytes < 5.0), "{text}");
}
