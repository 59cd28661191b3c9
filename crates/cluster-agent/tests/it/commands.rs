//! The demo, the help of every command, and an admin address without an agent.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::admin::get;
use crate::agent::{cluster, cluster_command, text};

#[test]
fn the_demo_plays_to_its_end_and_leaves_nothing_behind() {
    let scratch = tempfile::tempdir().expect("a directory");
    let demo = cluster_command().args(["demo", "--nodes", "3", "--json"]).env("TMPDIR", scratch.path()).output();
    let demo = demo.expect("the demo runs");
    assert!(demo.status.success(), "{}", text(&demo.stderr));
    let last = text(&demo.stdout);
    let result: Value = serde_json::from_str(last.lines().last().expect("a line")).expect("JSON");
    assert_eq!((&result["demo"], &result["nodes"], &result["false_failures"]), (&"ok".into(), &3.into(), &0.into()));
    for figure in ["joined_ms", "failed_first_ms", "failed_all_ms", "left_all_ms"] {
        assert!(result[figure].is_u64(), "{result}");
    }
    let (output, [met, first, all, left]) =
        (text(&demo.stderr), ["joined_ms", "failed_first_ms", "failed_all_ms", "left_all_ms"].map(|key| &result[key]));
    for told in [
        format!("everybody knows everybody, after {met} ms"),
        format!("n3 is reported failed by the first after {first} ms, by all after {all} ms"),
        format!("n2 left and ended; everybody saw it after {left} ms"),
        "stopping the other 1".to_owned(),
    ] {
        assert!(output.contains(&told), "{told}: {output}");
    }
    assert_eq!(std::fs::read_dir(scratch.path()).expect("readable").count(), 0, "a file was left behind");
}

/// A demo process. Its agents end with it even if the test fails, although they have process groups of their own.
struct Demo(Child);

impl Demo {
    fn start(args: &[&str], scratch: &Path) -> Self {
        let mut command = cluster_command();
        command.arg("demo").args(args).env("TMPDIR", scratch).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(command.spawn().expect("the demo starts"))
    }

    fn lines(&mut self) -> Lines<BufReader<ChildStdout>> {
        BufReader::new(self.0.stdout.take().expect("piped")).lines()
    }

    /// Sends a signal and returns the exit code.
    fn end_by(&mut self, signal: Signal) -> Option<i32> {
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal).expect("the signal is sent");
        self.0.wait().expect("it can be waited for").code()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.end_by(Signal::TERM);
        }
    }
}

#[test]
fn an_interrupted_demo_leaves_nothing_behind() {
    [Signal::INT, Signal::TERM].into_iter().for_each(interrupted_by);
}

fn interrupted_by(signal: Signal) {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut demo = Demo::start(&["--nodes", "4"], scratch.path());
    let mut lines = demo.lines();
    let met = lines.by_ref().map_while(Result::ok).any(|line| line.contains("everybody knows everybody"));
    assert!(met);
    assert_eq!(demo.end_by(signal), Some(1));
    // The agents hold the other end of this pipe, so it closes only when all of them have ended.
    assert_eq!(lines.map_while(Result::ok).filter(|line| line.contains("agent")).count(), 0);
    assert_eq!(std::fs::read_dir(scratch.path()).expect("readable").count(), 0, "a file was left behind");
}

#[test]
fn a_demo_that_is_kept_shows_its_page_until_it_is_told_to_end() {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut demo = Demo::start(&["--nodes", "3", "--keep"], scratch.path());
    let (mut page, mut lines) = (None, demo.lines());
    let kept = lines.by_ref().map_while(Result::ok).any(|line| {
        let place = line.split_once("watch them at http://").and_then(|(_, rest)| rest.split_once('/'));
        page = place.map(|(place, _)| place.to_owned()).or(page.take());
        line.ends_with("the others go on until you press Ctrl-C")
    });
    assert!(kept);
    let (status, html) = get(&page.expect("an address"), "/");
    assert!(status == 200 && html.contains("<title>"), "{status}");
    assert_eq!(demo.end_by(Signal::INT), Some(0));
    assert_eq!(std::fs::read_dir(scratch.path()).expect("readable").count(), 0, "a file was left behind");
}

#[test]
fn every_command_has_help() {
    for args in [
        vec!["--help"],
        vec!["agent", "--help"],
        vec!["members", "--help"],
        vec!["leave", "--help"],
        vec!["explain", "--help"],
        vec!["health", "--help"],
        vec!["events", "--help"],
        vec!["send", "--help"],
        vec!["request", "--help"],
        vec!["config", "check", "--help"],
        vec!["completions", "--help"],
        vec!["pki", "revoke", "--help"],
        vec!["pki", "--help"],
        vec!["pki", "init", "--help"],
        vec!["pki", "issue", "--help"],
        vec!["demo", "--help"],
    ] {
        let help = cluster(&args);
        assert!(help.status.success() && text(&help.stdout).contains("Usage:"), "{args:?}");
    }
}

#[test]
fn an_admin_address_where_nobody_answers_is_named() {
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("an address").to_string();
    let members = cluster(&["members", "--admin", &free]);
    assert_eq!(members.status.code(), Some(1));
    assert!(text(&members.stderr).contains(&format!("no agent answers at {free}")), "{}", text(&members.stderr));
}
