//! Locks by plain requests: who may renew and release, and that no successor begins within a promised time.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{P, VOTERS, Voter, admin};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, has, within};

/// The longest time to live. No test waits for so long.
const HOUR_MS: u64 = 3_600_000;

struct Client {
    admin: String,
    secret: String,
}

struct Grant {
    token: u64,
    left: Duration,
    until: Instant,
    stopping: Value,
}

impl Client {
    fn at(agent: &Agent) -> Self {
        Self { admin: admin(agent).to_owned(), secret: format!("{:032x}", fastrand::u128(..)) }
    }

    fn post(&self, verb: &str, mut body: Value) -> (u16, Value) {
        body["name"] = "job".into();
        body["secret"] = self.secret.as_str().into();
        let (status, answer) = http(&self.admin, "POST", &format!("/lock/{verb}"), &body.to_string());
        (status, serde_json::from_str(&answer).expect("JSON"))
    }

    #[track_caller]
    fn granted(&self, verb: &str, body: Value) -> Grant {
        let sent = Instant::now();
        let (status, mut answer) = self.post(verb, body);
        assert_eq!(status, 200, "{answer}");
        let left = Duration::from_millis(answer["left_ms"].as_u64().expect("a time"));
        let token = answer["token"].as_u64().expect("a token");
        Grant { token, left, until: sent + left, stopping: answer["stopping"].take() }
    }

    fn acquire(&self) -> u64 {
        self.granted("acquire", json!({ "ttl_ms": HOUR_MS })).token
    }

    fn renew(&self, token: u64) -> Grant {
        self.granted("renew", json!({ "token": token }))
    }

    fn release(&self, token: u64) -> bool {
        self.post("release", json!({ "token": token })).1["released"].as_bool().expect("an outcome")
    }

    fn until_stopping(&self, token: u64, reason: &str) -> Grant {
        within(TIMEOUT, || has(self.renew(token).stopping.to_string(), reason));
        self.renew(token)
    }

    #[track_caller]
    fn succeed(&self, former: &Grant) {
        assert!(self.acquire() > former.token);
        assert_eq!(former.until.checked_duration_since(Instant::now()), None, "the former holder may still act");
    }
}

#[test]
fn only_the_holder_renews_or_releases_and_every_request_can_be_repeated() {
    let voter = Voter::start();
    let holder = Client::at(&voter.agent);
    let other = Client::at(&voter.agent);
    // Both requests wait for the voter's start.
    let token = std::thread::scope(|scope| {
        let repeated = scope.spawn(|| holder.acquire());
        let token = holder.acquire();
        assert_eq!(repeated.join().unwrap(), token);
        token
    });
    assert_eq!(holder.granted("acquire", json!({ "wait_ms": 0 })).token, token);
    for wait_ms in [0, 50] {
        let refusal = json!({ "error": "\"job\" is held by n1" });
        assert_eq!(other.post("acquire", json!({ "wait_ms": wait_ms })), (423, refusal));
    }
    assert_eq!(other.post("renew", json!({ "token": token })).0, 410);
    assert!(!other.release(token));
    assert!(holder.renew(token).left < P, "the lease is shorter than the time to live");
    assert!(holder.release(token));
    assert!(!holder.release(token));

    // Late requests of the first term do not touch the second.
    assert!(holder.granted("acquire", json!({ "wait_ms": 0 })).token > token);
    assert_eq!(holder.post("renew", json!({ "token": token })).0, 410);
    assert!(!holder.release(token));
    assert_eq!(holder.post("release", json!({})).1["released"], true);

    for ttl_ms in [0, 30, HOUR_MS + 1, u64::MAX] {
        assert_eq!(other.post("acquire", json!({ "ttl_ms": ttl_ms })).0, 400);
    }
    other.granted("acquire", json!({ "wait_ms": u64::MAX }));
    assert_eq!(Client { secret: "1234".to_owned(), ..other }.post("acquire", json!({})).0, 400);
}

#[test]
fn a_silent_client_keeps_its_lock_for_the_time_to_live() {
    let voter = Voter::start();
    for ttl in [P / 2, P * 2] {
        let holder = Client::at(&voter.agent);
        let token = holder.granted("acquire", json!({ "ttl_ms": ttl.as_millis() })).token;
        let sent = Instant::now();
        assert!(holder.renew(token).left <= ttl);
        let next = Client::at(&voter.agent);
        let next_token = next.acquire();
        assert!(sent.elapsed() >= ttl);
        assert_eq!(holder.post("renew", json!({ "token": token })).0, 410);
        assert!(next.release(next_token));
    }
}

#[test]
fn no_successor_begins_within_the_promised_time_however_the_agent_ends() {
    let Voter { agent: voter, site } = Voter::start();
    let endings: [&[Signal]; 3] = [&[Signal::TERM], &[Signal::TERM, Signal::INT], &[Signal::KILL]];
    for (round, signals) in endings.into_iter().enumerate() {
        let member = site.agent(&format!("m{round}"), &[&VOTERS[..4], &["--join", &voter.bind]].concat());
        let holder = Client::at(&member);
        let mut grant = holder.renew(holder.acquire());
        for signal in signals {
            member.signal(*signal);
            if *signal == Signal::TERM {
                grant = holder.until_stopping(grant.token, "shutdown");
            }
        }
        let next = Client::at(&voter);
        let ended = std::thread::scope(|scope| {
            scope.spawn(|| next.succeed(&grant));
            member.wait();
            Instant::now()
        });
        assert!(signals != [Signal::TERM] || ended >= grant.until, "an orderly shutdown waits");
        next.post("release", json!({}));
    }
}

#[test]
fn a_shutdown_that_cannot_wait_for_the_promised_time_releases_nothing() {
    let site = Site::new("demo");
    // Its failure timeout is longer than a shutdown waits.
    let agents = site.cluster(2, &["--profile", "lan", "--admin", "127.0.0.1:0", "--roster", "n1"]);
    let holder = Client::at(&agents[1]);
    let token = holder.acquire();
    agents[1].signal(Signal::TERM);
    Client::at(&agents[0]).succeed(&holder.until_stopping(token, "shutdown"));
}

#[test]
fn a_release_without_a_token_ends_a_wait() {
    let voter = Voter::start();
    Client::at(&voter.agent).acquire();
    let waiter = Client::at(&voter.agent);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.post("acquire", json!({})).0);
        within(TIMEOUT, || {
            assert_eq!(waiter.post("release", json!({})).1["released"], false);
            waiting.is_finished().then_some(()).ok_or("it still waits".into())
        });
        assert_eq!(waiting.join().unwrap(), 410);
    });
}

#[test]
fn a_change_of_roster_waits_for_the_promised_time_but_not_for_the_time_to_live() {
    let site = Site::new("demo");
    let agents = site.cluster(3, &VOTERS);
    let holder = Client::at(&agents[2]);
    let token = holder.acquire();
    for agent in &agents {
        assert_eq!(http(admin(agent), "POST", "/roster", r#"{"roster": ["n1", "n2"]}"#).0, 202);
    }
    Client::at(&agents[0]).succeed(&holder.until_stopping(token, "roster_change"));
    has(get(admin(&agents[0]), "/leaders").1, r#""in_force":["n1","n2"]"#).unwrap();
}

#[test]
fn the_shortest_wait_includes_a_whole_attempt() {
    let voter = Voter::start();
    let holder = Client::at(&voter.agent);
    assert!(holder.release(holder.acquire()));
    for n in 0..100 {
        let name = format!("free-{n}");
        let body = json!({ "name": name, "secret": holder.secret, "wait_ms": 1 });
        let (status, answer) = http(&holder.admin, "POST", "/lock/acquire", &body.to_string());
        assert_eq!(status, 200, "{answer}");
        // An agent holds fewer locks than these at once.
        let body = json!({ "name": name, "secret": holder.secret });
        assert_eq!(http(&holder.admin, "POST", "/lock/release", &body.to_string()).0, 200);
    }
    holder.acquire();
    let began = Instant::now();
    assert_eq!(Client::at(&voter.agent).post("acquire", json!({ "wait_ms": 200 })).0, 423);
    assert!(began.elapsed() >= Duration::from_millis(200));
}
