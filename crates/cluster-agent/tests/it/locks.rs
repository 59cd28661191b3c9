//! `cluster lock` between agents as processes.

mod clients;
mod flock;
mod health;
mod processes;
mod recipes;
mod requests;

use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, cluster_command_by, has, text, within};

/// The failure timeout of the profile `local`.
pub(crate) const P: Duration = Duration::from_secs(2);

const VOTERS: [&str; 6] = ["--profile", "local", "--admin", "127.0.0.1:0", "--roster", "n1,n2,n3"];

/// Reports its token and SIGTERM as lines of JSON. Its output is open for as long as it or its child runs.
const JOB: &str = r#"trap 'echo "{\"event\": \"term\"}"; exit' TERM
echo "{\"event\": \"held\", \"token\": $CLUSTER_LOCK_TOKEN}"; sleep 100 & wait"#;

fn admin(agent: &Agent) -> &str {
    agent.admin.as_deref().expect("an admin address")
}

fn lock(agent: &Agent, script: &str) -> Agent {
    let mut command = cluster_command();
    command.args(["lock", "job", "--admin", admin(agent), "--", "sh", "-c", script]);
    started(command)
}

pub(crate) fn started(mut command: Command) -> Agent {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Agent::new("lock", command)
}

/// An agent that is its own majority.
struct Voter {
    agent: Agent,
    site: Site,
}

impl Voter {
    fn start() -> Self {
        let site = Site::new("demo");
        Self { agent: site.agent("n1", &[&VOTERS[..5], &["n1"]].concat()), site }
    }

    fn lock(&self, flags: &[&str], script: &str) -> Agent {
        started(self.command(&[], flags, script))
    }

    /// In a session of its own, so that it does not matter whether the test has a terminal.
    fn command(&self, wrapper: &[&str], flags: &[&str], script: &str) -> Command {
        let mut command = cluster_command_by("setsid", wrapper);
        command.args(["lock", "job", "--admin", admin(&self.agent)]).args(flags).args(["--", "sh", "-c", script]);
        command.current_dir(self.site.dir.path());
        command
    }

    fn is_unlocked(&self, file: &str) -> bool {
        File::open(self.site.dir.path().join(file)).expect("the job has made it").try_lock().is_ok()
    }
}

fn token(lock: &mut Agent) -> u64 {
    lock.until("held", |line| line["event"] == "held")["token"].as_u64().expect("a token")
}

#[test]
fn a_command_runs_at_one_agent_at_a_time() {
    let site = Site::new("demo");
    let agents = site.cluster(3, &VOTERS);
    let run = |at: usize, rest: &[&str]| cluster(&[&["lock", "job", "--admin", admin(&agents[at])], rest].concat());
    assert_eq!(run(0, &["--", "sh", "-c", "exit 7"]).status.code(), Some(7));
    assert!(text(&run(0, &["--", "/no/such/program"]).stderr).contains("cannot run /no/such/program"));

    // The wait ends when the child that was left behind has closed its output.
    assert_eq!(lock(&agents[0], "sleep 1000 & exit 3").wait().0, Some(3));

    let mut first = lock(&agents[0], JOB);
    let first_token = token(&mut first);
    for at in [0, 1] {
        let refused = run(at, &["--timeout", "300ms", "--", "true"]);
        assert!(text(&refused.stderr).contains("was not acquired in time"), "{refused:?}");
    }
    let listed: Value =
        serde_json::from_slice(&cluster(&["leaders", "--json", "--admin", admin(&agents[0])]).stdout).unwrap();
    assert_eq!(listed["leaders"], serde_json::json!([{ "name": "job", "node": "n1", "token": first_token }]));

    // An agent that hangs cannot say that the term is over.
    let mut second = lock(&agents[1], JOB);
    agents[0].signal(Signal::STOP);
    let second_token = token(&mut second);
    assert!(second_token > first_token);
    let (code, _, errors) = first.wait();
    assert!(code == Some(1) && errors.contains("was lost, and the command was killed"), "{errors}");
    assert!(errors.contains("the agent does not answer"), "{errors}");
    agents[0].signal(Signal::CONT);

    let mut third = lock(&agents[2], r#"echo "{\"event\": \"held\", \"token\": $CLUSTER_LOCK_TOKEN}"; exec sleep 100"#);
    agents[1].signal(Signal::TERM);
    assert!(token(&mut third) > second_token);
    let (code, said, errors) = second.wait();
    assert!(said.iter().any(|line| line["event"] == "term"), "{said:?}");
    assert!(code == Some(1) && errors.contains("was given up"), "{errors}");
    assert!(errors.contains("the agent is shutting down"), "{errors}");

    // The wait ends when the command has closed its output, too.
    third.signal(if cfg!(target_os = "linux") { Signal::KILL } else { Signal::TERM });
    third.wait();
    assert!(run(0, &["--timeout", "20s", "--", "true"]).status.success());
}

#[test]
fn a_lock_needs_a_roster_with_its_agent_and_a_valid_name() {
    let site = Site::new("demo");
    let agent = site.agent("n1", &VOTERS[..4]);
    let ask = |args: &[&str]| cluster(&[&args[..2], &["--admin", admin(&agent)], &args[2..]].concat());
    let error = |args: &[&str]| text(&ask(args).stderr);
    assert!(error(&["lock", "job", "--", "true"]).contains("start it with --roster"));
    assert!(error(&["roster", ","]).contains("the roster is empty"));
    assert!(ask(&["roster", "n2,n3"]).status.success());
    assert!(error(&["lock", "job", "--", "true"]).contains("the roster n2,n3 lacks this node"));
    assert!(text(&ask(&["health", "--live"]).stdout).contains("voter n2 is not a member of this cluster"));
    assert!(ask(&["roster", "n1"]).status.success());
    assert!(error(&["lock", "", "--", "true"]).contains("a name has 1 to 128 bytes"));
    assert!(ask(&["lock", "job", "--timeout", "20s", "--", "true"]).status.success());
}

#[test]
fn roster_waits_for_its_voters_in_any_order_and_names_what_is_missing() {
    const ALL: &str = "db7,db8,db9,db10,db11";
    let site = Site::new("demo");
    let first = site.agent("db7", &[&VOTERS[..5], &["db7"]].concat());
    let roster = |args: &[&str]| {
        let done = cluster(&[&["roster", "--admin", admin(&first)], args].concat());
        (done.status.code(), text(&done.stderr))
    };
    assert_eq!(roster(&["--wait", "30s"]), (Some(0), String::new()));
    for args in [&[ALL, "--wait", "300ms"][..], &["--wait", "0s"]] {
        let (code, errors) = roster(args);
        assert!(code == Some(1) && errors.contains("which is not in force"), "{errors}");
        assert!(errors.contains("start the voters of"), "the advice of health: {errors}");
    }

    let start = |name| site.agent(name, &[&VOTERS[..5], &[ALL, "--join", &first.bind]].concat());
    let mut others = Vec::from_iter(ALL.split(',').skip(1).map(start));
    assert_eq!(roster(&[ALL, "--wait", "30s"]).0, Some(0));
    let outsider = start("web");
    outsider.until_error("lacks this node");
    let ask_outsider = |args: &[&str]| cluster(&[&["roster", "--admin", admin(&outsider)], args].concat());
    assert!(text(&ask_outsider(&[ALL, "--wait", "30s"]).stdout).ends_with(" is in force\n"));
    assert!(text(&ask_outsider(&["--wait", "0s"]).stderr).contains("ask a voter"));

    others.truncate(2);
    assert!(cluster(&["lock", "job", "--try", "--admin", admin(&first), "--", "true"]).status.success());
    within(TIMEOUT, || has(roster(&["--wait", "0s"]).1, "missing: db10,db11"));
}
