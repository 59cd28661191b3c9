//! The life of a cluster: members join, one fails, one pauses, one restarts, one leaves.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use outside_tools::wait::{self, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::admin::number;
use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, rest, temporary_files, text};

fn events_about(agent: &mut Agent, node: &str) -> Vec<String> {
    let about = |line: &&Value| line["node"] == node;
    agent.catch_up().iter().filter(about).map(|line| line["event"].as_str().unwrap_or_default().to_owned()).collect()
}

/// The members that an agent lists, once `wanted` accepts them.
fn until_members(admin: &str, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    wait::until_blocking(TIMEOUT, Duration::ZERO, || {
        let listed = cluster(&["members", "--admin", admin, "--json"]);
        assert!(listed.status.success(), "{}", text(&listed.stderr));
        let members: Vec<Value> = serde_json::from_slice(&listed.stdout).expect("a JSON array");
        if wanted(&members) { Ok(members) } else { Err(format!("not as wanted: {members:#?}")) }
    })
}

#[test]
fn agents_meet_and_show_each_other_with_metadata() {
    let site = Site::new("prod");
    let args = ["--admin", "127.0.0.1:0", "--zone", "eu", "--meta", "role=db"];
    let agents = site.cluster(3, &args);
    let admin = agents[2].admin.clone().expect("an admin address");
    // A member is listed before its link is up and its metadata has been fetched.
    let complete = |m: &Value| (m["rtt_us"].is_u64() || m["node"] == "n3") && m["meta"]["role"].is_string();
    let members = until_members(&admin, |members| members.len() == 3 && members.iter().all(complete));
    let names: Vec<&str> = members.iter().filter_map(|m| m["node"].as_str()).collect();
    assert_eq!(names, ["n1", "n2", "n3"]);
    for member in &members {
        assert_eq!(member["state"], "alive");
        assert_eq!(member["meta"], serde_json::json!({ "zone": "eu", "role": "db" }), "{member}");
        assert!(member["incarnation"].as_u64().is_some_and(|i| i < 1 << 53));
        assert_eq!(member["rtt_us"].is_null(), member["node"] == "n3", "only a link has a round trip: {member}");
        let agent = agents.iter().find(|agent| member["node"] == agent.name.as_str()).expect("one of ours");
        assert_eq!(member["addr"], agent.bind.as_str());
    }
    let table = text(&cluster(&["members", "--admin", &admin]).stdout);
    assert!(table.starts_with("NODE") && table.lines().count() == 4, "{table}");
    assert_eq!(temporary_files(&site.pki()), Vec::<String>::new());
}

fn lifelines_of(agent: &Agent) -> Option<f64> {
    let admin = agent.admin.as_deref().expect("an admin address");
    number(admin, &format!("cluster_lifelines{{node=\"{}\"}}", agent.name))
}

/// The kernel reports the end of a process, and two observers have received that report, so nothing waits for the
/// silence to last.
#[test]
fn a_killed_agent_is_reported_failed_by_all_with_evidence_and_nobody_else_is() {
    let site = Site::new("prod");
    let mut agents = site.cluster(4, &["--profile", "local", "--admin", "127.0.0.1:0"]);
    wait::until_blocking(TIMEOUT, Duration::ZERO, || {
        let lifelines = Vec::from_iter(agents.iter().map(lifelines_of));
        ensure(lifelines.iter().all(|count| *count == Some(3.0)), format!("{lifelines:?}"))
    });
    agents.pop().expect("the fourth").signal(Signal::KILL);
    for agent in &mut agents {
        let evidence = agent.until_event("failed", "n4")["evidence"].clone();
        assert_eq!(evidence["finding"], "process_ended", "{}: {evidence}", agent.name);
        assert!(evidence["accusers"].as_array().is_some_and(|accusers| accusers.len() >= 2), "{evidence}");
    }
    for agent in &mut agents {
        let failures = agent.catch_up().iter().filter(|line| line["event"] == "failed").count();
        assert_eq!(failures, 1, "{}", agent.name);
    }
}

/// A stopped agent is as silent as a dead one, but its kernel still answers, so it gets the time that a pause may take.
#[test]
fn an_agent_that_is_stopped_for_ever_is_reported_after_its_time() {
    let site = Site::new("prod");
    let mut agents = site.cluster(4, &["--profile", "local"]);
    let stopped = agents.pop().expect("the fourth");
    stopped.signal(Signal::STOP);
    let verdicts: Vec<Value> = agents.iter_mut().map(|agent| agent.until_event("failed", "n4")).collect();
    // A node that judged did so after P, with enough votes. The others may have received the verdict before the votes.
    let judged = verdicts.iter().filter(|verdict| verdict["evidence"]["accusation"] == "probe_unanswered");
    let enough = |v: &Value| v["evidence"]["accusers"].as_array().is_some_and(|accusers| accusers.len() >= 2);
    assert!(judged.clone().any(enough), "{verdicts:#?}");
    for verdict in judged {
        assert!(verdict["evidence"]["silence_ms"].as_u64().is_some_and(|ms| ms >= 1_900), "{verdict}");
        assert_eq!(verdict["evidence"]["finding"], "process_hangs", "{verdict}");
    }
    // The seed certainly had a link to it.
    agents[0].until("why its link was closed", |line| {
        line["node"] == "n4" && line["reason"] == "closed by this node: the member was declared failed"
    });
}

/// One of `size` agents is stopped for five seconds, and no agent is declared failed.
fn forgives_a_stop_of_five_seconds(size: usize, args: &[&str]) {
    let site = Site::new("prod");
    let mut agents = site.cluster(size, args);
    let stopped = size / 2;
    agents[stopped].signal(Signal::STOP);
    // The agent stays stopped for exactly this long.
    rest(Duration::from_secs(5));
    agents[stopped].signal(Signal::CONT);
    let name = agents[stopped].name.clone();
    for i in (0..size).filter(|i| *i != stopped) {
        agents[i].until("alive again", |line| line["event"] == "alive" && line["node"] == name.as_str());
    }
    for agent in &mut agents {
        let bad: Vec<Value> = agent.catch_up().iter().filter(|line| line["event"] == "failed").cloned().collect();
        assert!(bad.is_empty(), "{}: {bad:?}", agent.name);
    }
    assert!(!agents[stopped].has_said("suspected"), "the stopped one accuses nobody");
}

/// The design's central promise: a process stopped for five seconds is not dead.
#[test]
fn a_stop_of_five_seconds_of_one_of_sixteen_fails_nobody() {
    forgives_a_stop_of_five_seconds(16, &[]);
}

/// Packets for the stopped agent wait in TCP buffers.
#[test]
fn a_stop_of_five_seconds_fails_nobody_where_packets_go_over_tcp() {
    let config = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&config, "[links]\ntcp = \"always\"\n").expect("written");
    forgives_a_stop_of_five_seconds(5, &["--config", config.path().to_str().expect("a plain path")]);
}

#[test]
fn the_same_command_line_after_a_kill_is_the_same_node_with_a_new_life() {
    let site = Site::new("prod");
    for restarted in [2, 0] {
        let mut agents = site.cluster_on_fixed_ports(4, &["--admin", "127.0.0.1:0"]);
        let (seed, name) = (agents[1].bind.clone(), agents[restarted].name.clone());
        let (bind, admin) = (agents[restarted].bind.clone(), agents[restarted].admin.clone().expect("an address"));
        let former = agents[1 + usize::from(restarted == 2) * 2].until_event("joined", &name);
        agents.remove(restarted).signal(Signal::KILL);
        // The first agent was started without seeds, and restarts without them: the others must find it.
        let join: &[&str] = if restarted == 0 { &[] } else { &["--join", &seed] };
        let again = site.spawn(&name, &bind, &[join, &["--admin", &admin]].concat());
        let mut again = again.ready();
        assert_eq!(again.bind, bind);
        for agent in &mut agents {
            let alive = agent.until_event("alive", &name);
            assert!(alive["incarnation"].as_u64() > former["incarnation"].as_u64(), "{alive}");
            // Its former process did fail, whether or not that was reported.
            assert!(events_about(agent, &name).iter().filter(|e| *e == "failed").count() <= 1);
            again.until_event("joined", &agent.name);
        }
    }
}

/// What a container's pre-stop hook does. The signal that follows does not cut the shutdown short.
#[test]
fn a_restart_that_was_announced_is_no_end() {
    let site = Site::new("prod");
    let mut agents = site.cluster_on_fixed_ports(3, &["--admin", "127.0.0.1:0"]);
    let leaver = agents.pop().expect("the third");
    let (bind, admin) = (leaver.bind.clone(), leaver.admin.clone().expect("an address"));
    let told = cluster(&["leave", "--restart-within", "60s", "--admin", &admin]);
    assert!(told.status.success() && text(&told.stdout).contains("back within 1m"), "{}", text(&told.stdout));
    for agent in &mut agents {
        assert_eq!(agent.until_event("away", "n3")["back_within_ms"], 60_000);
    }
    leaver.signal(Signal::TERM);
    let (code, said, errors) = leaver.wait();
    assert_eq!((code, said.last().map(|line| &line["event"])), (Some(0), Some(&"shutdown".into())), "{errors}");
    let seed = agents[0].bind.clone();
    let _again = site.spawn("n3", &bind, &["--join", &seed]).ready();
    for agent in &mut agents {
        agent.until_event("alive", "n3");
        let ends = events_about(agent, "n3").into_iter().filter(|e| e == "failed" || e == "left");
        assert_eq!(ends.count(), 0);
    }
}

/// As systemd expects with `Type=notify-reload` and a watchdog.
#[test]
fn the_agent_reports_its_state_to_the_service_manager() {
    let (site, place) = (Site::new("prod"), tempfile::tempdir().expect("a place"));
    let socket = UnixDatagram::bind(place.path().join("notify")).expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a limit");
    let mut words = std::iter::repeat_with(|| {
        let mut word = [0; 256];
        let len = socket.recv(&mut word).expect("a word in time");
        text(&word[..len])
    });
    let mut command = cluster_command();
    command.env("NOTIFY_SOCKET", place.path().join("notify")).env("WATCHDOG_USEC", "100000");
    let agent = site.spawn_with(command, "a", "127.0.0.1:0", &[]).ready();
    assert_eq!(words.next().as_deref(), Some("READY=1\n"));
    assert_eq!(words.by_ref().take(3).collect::<String>(), "WATCHDOG=1\n".repeat(3));
    let mut others = words.filter(|word| !word.starts_with("WATCHDOG"));
    agent.signal(Signal::HUP);
    let reloading = others.next().expect("a word");
    assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
    assert_eq!(others.next().as_deref(), Some("READY=1\n"));
    agent.signal(Signal::TERM);
    assert_eq!(others.next().as_deref(), Some("STOPPING=1\n"));
    assert_eq!(agent.wait().0, Some(0));
}

#[test]
fn a_terminated_agent_is_seen_as_left_and_reports_six_shutdown_phases() {
    let site = Site::new("prod");
    let mut agents = site.cluster(4, &[]);
    let mut leaver = agents.pop().expect("the fourth");
    for agent in &agents {
        leaver.until_event("link_up", &agent.name);
    }
    leaver.signal(Signal::TERM);
    for agent in &mut agents {
        agent.until_event("left", "n4");
    }
    let (code, said, errors) = leaver.wait();
    assert_eq!(code, Some(0), "{errors}");
    let last = said.last().expect("a last line");
    assert_eq!(last["event"], "shutdown");
    let phases = last["phases"].as_array().expect("phases");
    let names: Vec<&str> = phases.iter().filter_map(|p| p["phase"].as_str()).collect();
    assert_eq!(names, ["leave", "gossip", "health", "connections", "registry", "events"]);
    assert!(phases.iter().all(|p| p["ok"] == true && p["ms"].is_u64()), "{last}");
    assert_eq!(phases[0]["acks"], 3, "{last}");
    for agent in &mut agents {
        assert!(!agent.has_said("failed"), "{}", agent.name);
    }
}

#[test]
fn sixteen_told_to_stop_at_the_same_moment_all_end_within_two_seconds() {
    let site = Site::new("prod");
    let agents = site.cluster(16, &[]);
    agents.iter().for_each(|agent| agent.signal(Signal::INT));
    for agent in agents {
        let name = agent.name.clone();
        let (code, said, errors) = agent.wait();
        assert_eq!(code, Some(0), "{name}: {errors}");
        assert!(said.iter().all(|line| line["event"] != "failed"), "{name}");
        let last = said.last().expect("a last line");
        let phases = last["phases"].as_array().expect("phases");
        assert!(phases.iter().all(|p| p["ok"] == true), "{name}: {last}");
        let took: u64 = phases.iter().filter_map(|p| p["ms"].as_u64()).sum();
        assert!(took <= 2_000, "{name}: {last}");
    }
}

#[test]
fn the_admin_leave_command_makes_the_agent_leave_and_exit() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let leaver = agents.pop().expect("the second");
    let left = cluster(&["leave", "--admin", leaver.admin.as_deref().expect("an address")]);
    assert!(left.status.success(), "{}", text(&left.stderr));
    agents[0].until_event("left", "n2");
    assert_eq!(leaver.wait().0, Some(0));
}

#[test]
fn a_node_with_a_state_file_finds_its_cluster_without_seeds() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &[]);
    let state = site.dir.path().join("n3.json");
    let state = state.to_str().expect("a path");
    let mut third = site.agent("n3", &["--state", state, "--join", &agents[0].bind.clone()]);
    for agent in &mut agents {
        third.until_event("joined", &agent.name);
        agent.until_event("joined", "n3");
    }
    third.signal(Signal::TERM);
    assert_eq!(third.wait().0, Some(0));
    // No member answers, as after a power cut: the remembered members are kept.
    agents.iter().for_each(|agent| agent.signal(Signal::STOP));
    let mut alone = site.agent("n3", &["--state", state]);
    alone.until("join_failed", |line| line["event"] == "join_failed");
    drop(alone);
    agents.iter().for_each(|agent| agent.signal(Signal::CONT));
    let mut third = site.agent("n3", &["--state", state]);
    for agent in &mut agents {
        third.until_event("joined", &agent.name);
        agent.until_event("alive", "n3");
    }
}
