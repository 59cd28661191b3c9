//! Disks that are full or read-only. These tests need mounts of their own, which the namespaces of this stage provide.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use cluster_testkit::internal::lan::run;
use outside_tools::KilledOnDrop;
use serde_json::Value;

use super::lan::{Lan, shell};
use crate::agent::{Site, TIMEOUT, checked, cluster_command, has, within};

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn output_goes_on_after_a_full_disk() {
    let (_loopback, site) = (Lan::new(0), Site::new("prod"));
    shell(0, "mkdir /run/small; mount -t tmpfs -o size=16k none /run/small");
    let (events, log) = ("/run/small/events", site.dir.path().join("log"));
    let mut command = cluster_command();
    command.args(["agent", "--name", "n1", "--bind", "127.0.0.1:7000", "--events", "json", "--pki"]).arg(site.pki());
    command.stdout(File::create(events).expect("made")).stderr(File::create(&log).expect("made")).stdin(Stdio::null());
    let _first = KilledOnDrop(command.spawn().expect("the agent starts"));
    within(TIMEOUT, || has(read(events), "ready"));
    shell(0, "! cat /dev/zero >/run/small/rest");
    // Its `joined` is longer than what is left of the file's last block.
    let _second = site.agent("n2", &["--join", "127.0.0.1:7000", "--meta", &format!("a={}", "x".repeat(5_000))]);
    within(TIMEOUT, || has(read(&log), "standard output cannot be written"));
    fs::remove_file("/run/small/rest").expect("removed");
    let _third = site.agent("n3", &["--join", "127.0.0.1:7000"]);
    within(TIMEOUT, || has(read(events), r#""event":"joined","node":"n3""#));
    let all = read(events);
    let whole = all.rsplit_once('\n').expect("lines").0.lines();
    let lines: Vec<Value> = whole.map(|line| serde_json::from_str(line).expect("no line is torn")).collect();
    assert!(lines[1..].iter().zip(1..).all(|(line, seq)| line["seq"] == seq), "{all}");
    assert!(lines.iter().any(|line| line["event"] == "joined" && line["node"] == "n2"), "{all}");
    checked(3, "standard output on a full disk: a warning, and every event once there is room");
}

#[test]
#[ignore = "needs networks of its own: cargo xtask integration network"]
fn a_damaged_state_file_on_a_read_only_disk_stops_no_start_and_is_kept() {
    let (_loopback, site) = (Lan::new(0), Site::new("prod"));
    shell(0, "mkdir /run/disk; mount -t tmpfs none /run/disk; : >/run/disk/empty; echo half >/run/disk/damaged");
    run("mount -o remount,ro /run/disk");
    let first = site.agent("n1", &["--state", "/run/disk/empty"]);
    let mut second = site.agent("n2", &["--state", "/run/disk/damaged", "--join", &first.bind]);
    second.until_event("joined", "n1");
    second.until_error("starting without it");
    run("mount -o remount,rw /run/disk");
    within(TIMEOUT, || has(read("/run/disk/damaged"), "\"n1\""));
    assert_eq!(shell(0, "cat /run/disk/damaged.*"), "half\n");
    checked(2, "an empty and a damaged state file on a read-only disk: both start, and nothing is overwritten");
}
