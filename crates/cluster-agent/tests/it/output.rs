//! An agent's output: exactly one JSON object per line, numbered. A slow reader never delays the agent.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use outside_tools::KilledOnDrop;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::admin::number;
use crate::agent::{Site, TIMEOUT, cluster, cluster_command, text, within};

#[test]
fn lines_are_numbered_without_gaps_and_timed() {
    let site = Site::new("prod");
    let mut agents = site.cluster(4, &[]);
    for agent in &mut agents {
        let lines = agent.catch_up().to_vec();
        let numbers: Vec<u64> = lines[1..].iter().map(|line| line["seq"].as_u64().expect("a number")).collect();
        assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>(), "{}", agent.name);
        assert!(lines[1..].iter().all(|line| line["at_ms"].is_u64() && line["event"].is_string()), "{lines:#?}");
        // The time of day lies within the duration of this test.
        let age = |line: &Value| {
            let time = humantime::parse_rfc3339(line["time"].as_str().expect("a time")).expect("RFC 3339");
            time.elapsed().expect("in the past")
        };
        assert!(lines[1..].iter().all(|line| age(line) < Duration::from_secs(60)), "{lines:#?}");
        assert_eq!(lines[0]["admin"], Value::Null);
        assert!(lines.iter().all(|line| line["node"] != agent.name.as_str() || line["event"] == "ready"));
    }
}

/// An agent that reports a thousand failed seeds per round, which quickly fills any pipe.
fn noisy(site: &Site) -> KilledOnDrop {
    noisy_into(site, Stdio::piped())
}

fn noisy_into(site: &Site, output: Stdio) -> KilledOnDrop {
    let seeds: Vec<String> = (0..1_000).map(|i| format!("127.0.{}.{}:0", i / 250, i % 250 + 1)).collect();
    let mut command = cluster_command();
    command.args(["agent", "--name", "noisy", "--bind", "127.0.0.1:0", "--events", "json", "--admin", "127.0.0.1:0"]);
    command.arg("--pki").arg(site.pki()).args(["--join", &seeds.join(",")]);
    command.stdin(Stdio::null()).stdout(output).stderr(Stdio::null());
    KilledOnDrop(command.spawn().expect("the agent starts"))
}

fn terminate(child: &mut Child) -> Option<i32> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(pid, Signal::TERM).expect("the signal is sent");
    child.wait().expect("it can be waited for").code()
}

#[test]
fn a_stalled_reader_is_told_what_it_missed_and_never_blocks_the_agent() {
    let site = Site::new("prod");
    let child = &mut noisy(&site).0;
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let ready: Value = serde_json::from_str(&lines.next().expect("a line").expect("read")).expect("JSON");
    let admin = ready["admin"].as_str().expect("an address").to_owned();
    let mut other = site.agent("other", &["--join", ready["bind"].as_str().expect("an address")]);
    other.until_event("joined", "noisy");
    // Reads nothing until there are more events than the pipe (64 KiB) and the ring (1,024) hold. The agent keeps
    // answering.
    let happened = || number(&admin, "cluster_events_total{node=\"noisy\",event=\"join_failed\"}").unwrap_or_default();
    while happened() < 2_000.0 {
        let members = cluster(&["members", "--admin", &admin, "--json"]);
        assert!(members.status.success(), "{}", text(&members.stderr));
    }
    let mut lagged = None;
    for (before, line) in (0u64..).zip(lines) {
        let line: Value = serde_json::from_str(&line.expect("read")).expect("exactly one JSON object a line");
        assert_eq!(line["seq"].as_u64(), Some(before + 1), "{line}");
        assert!(line["at_ms"].is_u64(), "{line}");
        match (line["event"].as_str(), &lagged) {
            (Some("lagged"), None) => lagged = line["missed"].as_u64(),
            (Some(event), Some(missed)) => {
                assert_eq!(event, "snapshot", "after lagged by {missed}");
                let members = line["members"].as_array().expect("members");
                assert_eq!(members.len(), 1, "{line}");
                // An agent this busy may suspect the other for a moment.
                let is_live = matches!(members[0]["state"].as_str(), Some("alive" | "suspect"));
                assert!(members[0]["node"] == "other" && is_live, "{line}");
                break;
            }
            _ => {}
        }
    }
    assert!(lagged.is_some_and(|missed| missed > 0), "never lagged");
    child.kill().expect("it can be killed");
    child.wait().expect("it can be waited for");
}

/// Node.js and some supervisors hand such a pipe to their children.
#[test]
fn a_non_blocking_pipe_that_fills_is_a_stalled_reader() {
    let (site, (reader, writer)) = (Site::new("prod"), std::io::pipe().expect("a pipe"));
    rustix::io::ioctl_fionbio(&writer, true).expect("it can be made non-blocking");
    let _child = noisy_into(&site, writer.into());
    let json =
        |line: std::io::Result<String>| serde_json::from_str::<Value>(&line.expect("read")).expect("a whole line");
    let (sender, lines) = std::sync::mpsc::sync_channel(0);
    std::thread::spawn(move || BufReader::new(reader).lines().try_for_each(|line| sender.send(line).ok()));
    let next = || json(lines.recv_timeout(TIMEOUT).expect("the output goes on"));
    let admin = next()["admin"].as_str().expect("an address").to_owned();
    let happened = || number(&admin, "cluster_events_total{node=\"noisy\",event=\"join_failed\"}").unwrap_or_default();
    within(TIMEOUT, || if happened() < 2_000.0 { Err("too few events".into()) } else { Ok(()) });
    let numbered = (1..2_000).map(|seq| (seq, next())).inspect(|(seq, line)| assert_eq!(line["seq"], *seq));
    let lagged = numbered.map(|(_, line)| line).find(|line| line["event"] == "lagged").expect("it says what it missed");
    assert!(lagged["missed"].as_u64() > Some(0), "{lagged}");
}

#[test]
fn a_closed_pipe_ends_only_the_output() {
    let site = Site::new("prod");
    let child = &mut noisy(&site).0;
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let ready: Value = serde_json::from_str(&lines.next().expect("a line").expect("read")).expect("JSON");
    drop(lines);
    let mut other = site.agent("other", &["--join", ready["bind"].as_str().expect("an address")]);
    other.until_event("joined", "noisy");
    let admin = ready["admin"].as_str().expect("an address");
    assert!(cluster(&["members", "--admin", admin]).status.success());
    assert_eq!(terminate(child), Some(0));
    other.until_event("left", "noisy");
}

#[test]
fn people_get_sentences_and_none_is_none() {
    let site = Site::new("prod");
    for (format, name, expected) in [("text", "n1", "n1 listens on 127.0.0.1:"), ("none", "n2", "")] {
        let mut command = cluster_command();
        command.args(["agent", "--name", name, "--bind", "127.0.0.1:0", "--events", format, "--admin", "127.0.0.1:0"]);
        let mut child = command.arg("--pki").arg(site.pki()).stdout(Stdio::piped()).spawn().expect("the agent starts");
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        let mut first = String::new();
        if !expected.is_empty() {
            output.read_line(&mut first).expect("a line");
        } else {
            // Without output, the certificate on disk shows that the agent has installed its signal handlers.
            while !site.pki().join("n2.crt").exists() {
                std::thread::yield_now();
            }
        }
        assert!(first.starts_with(expected), "{first}");
        assert_eq!(terminate(&mut child), Some(0));
        let rest: Vec<String> = output.lines().map_while(Result::ok).collect();
        assert_eq!(rest.is_empty(), expected.is_empty(), "{rest:?}");
    }
}

#[test]
fn the_debug_log_follows_a_member_from_its_probes_to_its_refutation() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--profile", "local", "--admin", "127.0.0.1:0"]);
    for agent in &agents {
        let admin = agent.admin.as_deref().expect("an admin address");
        assert!(cluster(&["log", "warn,cluster_gossip=debug", "--admin", admin]).status.success());
    }
    let subject = agents.pop().expect("n3");
    agents[0].until_error("probe started peer=n3");
    agents[0].until_error("probe answered peer=n3");
    subject.signal(Signal::STOP);
    agents[0].until_event("failed", "n3");
    subject.signal(Signal::CONT);
    subject.until_error("refuting a report about this node");

    // Either observer may be the one that takes a step.
    agents.iter().for_each(|agent| agent.signal(Signal::TERM));
    let log = String::from_iter(agents.into_iter().map(|agent| agent.wait().2));
    for step in
        ["probing indirectly", "probe failed", "member suspected", "declaring a member failed", "member updated"]
    {
        assert!(log.contains(&format!("{step} peer=n3")), "{step}: {log}");
    }
}
