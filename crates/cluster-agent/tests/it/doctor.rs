//! `cluster doctor` on real agents, without problems and with some.

use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, cluster, has, text, within};

#[test]
fn a_doctor_hears_everybody_and_says_what_does_not_fit_together() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    let well = cluster(&["doctor", "--admin", &admin]);
    let told = text(&well.stdout);
    assert!(
        told.starts_with("3 of 3 agents reported their status within ") && told.ends_with(": no problems found\n"),
        "{told}"
    );
    assert_eq!(well.status.code(), Some(0));

    // One agent has other settings, and one is stopped for a moment.
    let seed = agents[0].bind.clone();
    let mut wide = site.agent("n4", &["--join", &seed, "--profile", "wan"]);
    for agent in &mut agents {
        agent.until_event("joined", "n4");
        wide.until_event("joined", &agent.name);
    }
    agents[1].signal(Signal::STOP);
    let ill = cluster(&["doctor", "--admin", &admin, "--json"]);
    agents[1].signal(Signal::CONT);
    assert_eq!(ill.status.code(), Some(1), "{}", text(&ill.stderr));
    let told: Value = serde_json::from_slice(&ill.stdout).expect("a JSON object");
    assert_eq!((&told["asked"], &told["answered"]), (&4.into(), &3.into()));
    let findings = told["findings"].as_array().expect("a list");
    let about = |node: &str, words: &str| {
        findings.iter().any(|finding| {
            finding["nodes"] == serde_json::json!([node])
                && finding["what"].as_str().is_some_and(|what| what.contains(words))
        })
    };
    assert!(about("n2", "did not report its status: no reply from n2 within 1.5s"), "{findings:#?}");
    assert!(about("n4", "failure timeout: 15s at n4, 6s 300ms at n1, n3"), "{findings:#?}");
}

#[test]
fn a_doctor_tries_every_pair_in_both_directions() {
    // The stopped agent stays a member for 15 s.
    let agents = Site::new("prod").cluster(3, &["--admin", "127.0.0.1:0", "--profile", "wan"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    let healthy = cluster(&["doctor", "--pairs", "--json", "--admin", &admin]);
    let healthy: Value = serde_json::from_slice(&healthy.stdout).expect("a JSON object");
    let pairs = healthy["pairs"].as_array().expect("a list").iter().filter(|pair| pair["path"]["blocked"].is_null());
    let pairs: Vec<String> = pairs.map(|pair| format!("{}{}", pair["from"], pair["to"]).replace('"', "")).collect();
    assert_eq!(pairs, ["n1n2", "n1n3", "n2n1", "n2n3", "n3n1", "n3n2"]);

    agents[1].signal(Signal::STOP);
    let found = text(&cluster(&["doctor", "--pairs", "--admin", &admin]).stdout);
    assert!(found.contains("PROBLEM  n2: not reached from n1, n3\n"), "{found}");
}

#[test]
fn top_and_doctor_say_why_a_member_failed() {
    let mut agents = Site::new("prod").cluster(2, &["--admin", "127.0.0.1:0"]);
    let ask = |agent: &Agent, args: &[&str]| {
        text(&cluster(&[args, &["--admin", agent.admin.as_deref().expect("an admin address")]].concat()).stdout)
    };
    within(TIMEOUT, || has(ask(&agents[0], &["health", "--json"]), "\"lifelines\":1,"));
    agents[1].signal(Signal::KILL);
    agents[0].until_event("failed", "n2");
    has(ask(&agents[0], &["top", "--once"]), "\n  its process ended\nn1 ").expect("below its row");
    has(ask(&agents[0], &["doctor"]), " ago: its process ended").expect("in its finding");
}

#[test]
fn after_a_lost_majority_the_advice_is_to_recover_and_not_to_forget() {
    let site = Site::new("prod");
    let agents = site.cluster(
        3,
        &["--profile", "local", "--admin", "127.0.0.1:0", "--roster", "n1,n2,n3", "--readiness", "majority"],
    );
    let admin = agents[0].admin.as_deref().expect("an admin address");
    let ask = |command| text(&cluster(&[command, "--admin", admin]).stdout);
    within(TIMEOUT, || has(ask("leaders"), "roster: n1,n2,n3"));
    // One at a time, because a node that is left alone is slow to declare others failed.
    agents[1].signal(Signal::KILL);
    within(TIMEOUT, || has(ask("doctor"), "`cluster forget n2`"));
    agents[2].signal(Signal::KILL);
    within(TIMEOUT, || {
        let said = ask("doctor");
        for part in ["n2: it has failed", "check its network", "`cluster recover NEW_ROSTER --stopped n2,n3`"] {
            has(said.clone(), part)?;
        }
        assert!(!said.contains("forget"), "{said}");
        Ok(())
    });
}

/// Their certificates would share a file where file names ignore case.
#[cfg(target_os = "linux")]
#[test]
fn names_that_differ_only_in_case_are_pointed_out() {
    let site = Site::new("prod");
    let mut first = site.agent("db1", &["--admin", "127.0.0.1:0"]);
    let _others = ["DB1", "db2"].map(|name| site.agent(name, &["--join", &first.bind]));
    first.until_event("joined", "DB1");
    first.until_event("joined", "db2");
    let told = text(&cluster(&["doctor", "--admin", first.admin.as_deref().expect("an address")]).stdout);
    assert!(told.contains("DB1, db1: these names differ only in letter case"), "{told}");
    assert_eq!(told.matches("letter case").count(), 1, "{told}");
}

#[test]
fn a_doctor_reports_a_shared_place_and_a_missing_zone() {
    let site = Site::new("prod");
    let first = site.agent("n1", &["--admin", "127.0.0.1:0", "--meta", "place=basel", "--zone", "north"]);
    let _second = site.agent("n2", &["--join", &first.bind, "--meta", "place=basel"]);
    let doctor = || cluster(&["doctor", "--admin", first.admin.as_deref().unwrap()]);
    within(TIMEOUT, || has(text(&doctor().stdout), "PROBLEM  n1, n2: they all claim the place \"basel\""));
    has(text(&doctor().stdout), "note     n2: it has no zone, unlike n1").unwrap();
    assert_eq!(doctor().status.code(), Some(1));
}
