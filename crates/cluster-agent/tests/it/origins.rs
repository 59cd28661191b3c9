//! A value is read alike from a flag, a variable and the settings file, and its error names where it came from.

use std::process::Stdio;

use crate::agent::{Agent, Site, cluster_command, new_token, text};

/// The error of a command that has a token, these variables, and these lines in `a.toml`.
fn error(args: &str, variables: &[(&str, &str)], lines: &str) -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("a.toml"), lines).expect("written");
    let mut command = cluster_command();
    command.args(args.split(' ')).env("CLUSTER_TOKEN", new_token()).envs(variables.iter().copied());
    let output = command.current_dir(dir.path()).output().expect("it runs");
    assert_eq!(output.status.code(), Some(2), "{args}: {output:?}");
    text(&output.stderr)
}

const AGENT: &str = "agent --name a --bind 127.0.0.1:0 --admin 127.0.0.1:0 --config a.toml";

#[test]
fn an_error_names_the_flag_the_variable_or_the_file() {
    for (key, value) in [
        ("advertise", "db"),
        ("advertise", "0.0.0.0:1"),
        ("roster", "a,a"),
        ("cluster", "a/b"),
        ("trust-kernel", "maybe"),
    ] {
        let flag = format!("--{key}");
        let variable = format!("CLUSTER_{}", key.to_uppercase().replace('-', "_"));
        let origins = [flag.as_str(), variable.as_str(), "--config file"];
        let said = [
            error(&format!("{AGENT} {flag} {value}"), &[(&variable, value)], ""),
            error(AGENT, &[(&variable, value)], ""),
            error(AGENT, &[], &format!("{key} = '{value}'")),
        ];
        for (said, meant) in said.iter().zip(origins) {
            assert_eq!(Vec::from_iter(origins.into_iter().filter(|origin| said.contains(origin))), [meant], "{said}");
        }
    }
    let said = error("config check a.toml", &[], "name = 'a'\nrevoked = 'gone'");
    assert!(said.starts_with("error: gone cannot be used"), "{said}");
}

#[test]
fn a_voter_without_a_state_file_is_told_what_to_add() {
    let said = error(AGENT, &[("CLUSTER_ROSTER", "a,b,c")], "");
    assert!(said.contains("CLUSTER_ROSTER: a is a voter") && said.contains("--state FILE"), "{said}");
}

#[test]
fn errors_about_files_name_their_variables() {
    let cert = ("CLUSTER_CERT", "a.crt");
    for variables in [&[("CLUSTER_CONFIG", "gone.toml")][..], &[cert], &[cert, ("CLUSTER_PKI", "keys")]] {
        let said = error("agent --name a --bind 127.0.0.1:0", variables, "");
        assert!(variables.iter().all(|(name, _)| said.contains(name)), "{said}");
    }
}

#[test]
fn a_file_that_a_variable_gave_is_not_named_by_its_flag() {
    for lines in ["roster = 'a,a'", "profile = 'moon'", "[membership]\nobservers = 0"] {
        let said = error("agent --name a --bind 127.0.0.1:0", &[("CLUSTER_CONFIG", "a.toml")], lines);
        assert!(said.contains("the CLUSTER_CONFIG file") && !said.contains("--config"), "{said}");
    }
}

#[test]
fn a_name_or_an_address_that_is_taken_is_named_by_its_origin() {
    let (dir, token) = (tempfile::tempdir().expect("a temporary directory"), new_token());
    let agent = |args: &str, variables: &[(&str, &str)], lines: &str| {
        std::fs::write(dir.path().join("a.toml"), lines).expect("written");
        let mut command = cluster_command();
        command.args(["agent", "--config", "a.toml"]).args(args.split_whitespace()).current_dir(dir.path());
        command.env("CLUSTER_TOKEN", &token).envs(variables.iter().copied());
        command
    };
    let named = Agent::run("prod", agent("--name prod --bind 127.0.0.1:0", &[], ""));
    let mut unnamed = agent("--bind 127.0.0.1:0 --events json", &[], "");
    unnamed.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut unnamed = Agent::new("the host's name", unnamed);
    let ready = unnamed.until("ready", |line| line["event"] == "ready");
    let seeds = [named.bind.as_str(), ready["bind"].as_str().expect("an address")];
    let [join_named, join_unnamed] = seeds.map(|seed| format!("--bind 127.0.0.1:0 --join {seed}"));
    for (mut command, words) in [
        (
            agent(&join_named, &[("CLUSTER_NAME", "prod")], ""),
            "choose another CLUSTER_NAME, which names this node and not its cluster",
        ),
        (agent(&format!("{join_named} --name prod"), &[], ""), "choose another --name"),
        (agent(&join_unnamed, &[], ""), "this node is named after its host"),
        (agent("--name b", &[("CLUSTER_BIND", &named.bind)], ""), "the address comes from CLUSTER_BIND"),
    ] {
        let output = command.output().expect("it runs");
        assert!(output.status.code() == Some(1) && text(&output.stderr).contains(words), "{words}: {output:?}");
    }
    let output = agent(&join_named, &[], "name = 'prod'").output().expect("it runs");
    assert!(text(&output.stderr).contains("change the --config file's name"), "{output:?}");
}

#[test]
fn a_name_that_its_certificate_lacks_is_named_by_its_origin() {
    let site = Site::new("prod");
    let run = |args: &str| {
        let mut command = cluster_command();
        command.args(args.split(' ')).env("CLUSTER_NAME", "prod").current_dir(site.pki()).output().expect("it runs")
    };
    assert!(run("pki issue . --name a").status.success());
    let said = text(&run("agent --bind 127.0.0.1:0 --cert a.crt --key a.key --ca ca.crt").stderr);
    assert!(said.contains("CLUSTER_NAME: the certificate is for cluster://prod/a, not for prod"), "{said}");
}

#[test]
fn a_boolean_may_be_written_in_the_usual_ways() {
    for value in ["1", "0", "True", "yes", "off"] {
        let said = error(AGENT, &[("CLUSTER_TRUST_KERNEL", value)], "profile = 'moon'");
        assert!(said.contains("use lan, wan or local"), "only the file is wrong: {said}");
    }
}

#[test]
fn no_certificate_is_issued_for_no_time() {
    for command in ["token", "pki"] {
        let said = error(&format!("{command} issue keys --name a --for 0s"), &[], "");
        assert!(said.contains("would expire at once"), "{said}");
    }
}
