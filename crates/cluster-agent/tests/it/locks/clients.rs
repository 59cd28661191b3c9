//! Clients that try once, that are frozen, and that are too many.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{JOB, P, VOTERS, Voter, admin, lock, token};
use crate::admin::get;
use crate::agent::{Agent, Site, TIMEOUT, cluster, has, rest, text, within};

/// Sends `POST /lock`, and returns the status and the open response.
fn request(agent: &Agent, body: &Value) -> (u16, BufReader<TcpStream>) {
    response(send(agent, body))
}

fn send(agent: &Agent, body: &Value) -> TcpStream {
    let mut stream = TcpStream::connect(admin(agent)).expect("the agent answers");
    // Shorter than the time between keep-alives.
    stream.set_read_timeout(Some(TIMEOUT / 3)).expect("a socket");
    let head = "POST /lock HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json";
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.to_string().len()).expect("written");
    stream
}

fn response(stream: TcpStream) -> (u16, BufReader<TcpStream>) {
    let mut response = BufReader::new(stream);
    let mut line = String::new();
    response.read_line(&mut line).expect("answered");
    (line.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status"), response)
}

#[test]
fn one_attempt_gets_a_free_lock_and_otherwise_names_the_holder_or_the_missing_voters() {
    let site = Site::new("demo");
    let mut agents = site.cluster(3, &VOTERS);
    let member = site.agent("member", &[&VOTERS[..4], &["--join", &agents[0].bind]].concat());
    let mut holder = lock(&agents[1], JOB);
    token(&mut holder);
    let run = |agent: &Agent, line: &str| {
        let done = cluster(&[vec!["lock", "--admin", admin(agent)], line.split(' ').collect()].concat());
        (done.status.code().expect("a code"), text(&done.stderr))
    };
    let fails = |agent: &Agent, line: &str, code: i32, words: &[&str]| {
        let seen = run(agent, line);
        assert!(seen.0 == code && words.iter().all(|word| seen.1.contains(word)), "{}: {line}: {seen:?}", agent.name);
    };
    for agent in [&agents[0], &agents[1], &member] {
        within(TIMEOUT, || has(text(&cluster(&["leaders", "--admin", admin(agent)]).stdout), "job is led by n2"));
        for flag in ["--timeout 0s"; 5].into_iter().chain(["--try"]) {
            assert_eq!(run(agent, &format!("free-{} {flag} -- true", agent.name)), (0, String::new()));
        }
        fails(agent, "job --try -- true", 75, &["n2"]);
        fails(agent, "job --timeout 0s -- true", 1, &["n2"]);
        fails(agent, "job --timeout 100ms -E 9 -- true", 9, &["n2 holds it"]);
        assert_eq!(run(agent, "job --try -E 0 -- false"), (0, String::new()));
    }
    fails(&member, "free --try -- /no/such/program", 127, &["cannot run"]);
    fails(&member, "free --try -- /dev/null", 126, &["cannot run"]);
    fails(&member, "free -- /no/such/program", 1, &["cannot run"]);
    fails(&agents[2], &format!("lost --try -- sh -c kill\t-9\t{};sleep\t20", agents[2].id()), 74, &["was lost"]);
    fails(&agents[2], "free --try -- true", 69, &["was not acquired"]);
    agents.truncate(1);
    fails(&agents[0], "other --try -- true", 69, &["n2", "n3"]);
    fails(&member, "another --try -- true", 69, &["n2", "n3"]);
    fails(&agents[0], "other --timeout 100ms -- true", 1, &["missing: n2,n3"]);
}

#[test]
fn a_member_that_is_still_joining_does_not_deny_that_there_are_voters() {
    let Voter { agent: voter, site } = Voter::start();
    // Who votes arrives a moment after the join, so one round could be lucky.
    for round in 0..10 {
        voter.signal(Signal::STOP);
        let member = site.agent(&format!("m{round}"), &[&VOTERS[..4], &["--join", &voter.bind]].concat());
        let stream = send(&member, &json!({ "name": "job" }));
        voter.signal(Signal::CONT);
        assert_eq!(response(stream).0, 200, "round {round}");
    }
}

#[test]
fn a_waiter_that_is_stopped_holds_nobody_up() {
    let voter = Voter::start();
    let mut holder = voter.lock(&[], JOB);
    token(&mut holder);
    let mut stopped = voter.lock(&[], JOB);
    rest(P / 2);
    assert!(!stopped.has_said("held"));
    stopped.signal(Signal::STOP);
    holder.signal(Signal::TERM);
    holder.wait();
    assert_eq!(voter.lock(&["--timeout", "10s"], "true").wait().0, Some(0));
    assert!(!stopped.has_said("held"));
    stopped.signal(Signal::CONT);
    token(&mut stopped);
    stopped.signal(Signal::TERM);
    stopped.wait();
}

#[test]
fn only_a_client_that_has_promised_to_confirm_loses_its_term_by_silence() {
    let voter = Voter::start();
    let _plain = request(&voter.agent, &json!({ "name": "plain" }));
    within(TIMEOUT, || has(get(admin(&voter.agent), "/leaders").1, "plain"));
    let began = std::time::Instant::now();
    let (_, mut silent) = request(&voter.agent, &json!({ "name": "silent", "confirm": true }));
    let mut events = String::new();
    silent.read_to_string(&mut events).expect("the response ends");
    assert!(events.contains("event: held") && began.elapsed() >= P, "{events}");
    assert_eq!(request(&voter.agent, &json!({ "name": "silent", "try": true })).0, 200);
    assert_eq!(request(&voter.agent, &json!({ "name": "plain", "try": true })).0, 423);
}

#[test]
fn the_waiters_for_one_name_leave_room_for_other_locks_and_all_leave_room_for_probes() {
    let voter = Voter::start();
    let wait_for = |name: &str| request(&voter.agent, &json!({ "name": name }));
    let mut open = Vec::from_iter((0..24).map(|_| wait_for("hung")));
    assert_eq!(wait_for("hung").0, 503);
    open.extend((24..96).map(|i| wait_for(&format!("other-{i}"))));
    assert!(open.iter().all(|(status, _)| *status == 200));
    assert_eq!(wait_for("one-more").0, 503);
    assert_eq!(get(admin(&voter.agent), "/healthz").0, 200);
    open.truncate(23);
    within(TIMEOUT, || has(wait_for("hung").0.to_string(), "200"));
    assert_eq!(voter.lock(&[], "true").wait().0, Some(0));
}
