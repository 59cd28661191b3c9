//! The agent starts on the settings files of the released agents.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use super::{lines_of, stored};
use crate::admin::{get, http};
use crate::agent::{Agent, Site, cluster_command, command_of, text};

/// An agent in the directory of the site, where the relative paths of a settings file lead.
fn started_with(site: &Site, settings: &Path) -> Agent {
    std::fs::write(site.dir.path().join("seeds"), "").expect("written");
    let mut command = command_of(&site.program);
    command.env_remove("CLUSTER_ADMIN_ROLE").args(["agent", "--config"]).arg(settings).current_dir(site.dir.path());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    Agent::new("db-1", command).ready()
}

/// The settings that show from outside; the manager's tests check the values of the others.
#[test]
fn released_settings_files_start_an_agent() {
    // A release that added no key has no file of its own.
    for release in ["0.1", "0.2.0", "0.3.0", "0.4.0"] {
        let site = Site::new("prod");
        let agent = started_with(&site, &stored(release, "agent.toml"));
        let (_, members) = get(agent.admin.as_deref().expect("an admin address"), "/members");
        let own = &serde_json::from_str::<Value>(&members).expect("JSON")[0];
        assert_eq!(own["addr"], "127.0.0.1:9", "{release}");
        assert_eq!(own["meta"], json!({"role": "db", "zone": "eu"}), "{release}");
    }
}

#[test]
fn released_settings_with_files_of_any_authority_pass_the_check() {
    let site = Site::new("prod");
    let run = |args: &[&str]| {
        let done = cluster_command().args(args).current_dir(site.dir.path()).output().expect("it runs");
        assert!(done.status.success(), "{args:?}: {}", text(&done.stderr));
    };
    run(&["pki", "issue", "pki", "--name", "db-1"]);
    run(&["pki", "revoke", "pki", "--name", "db-9"]);
    copy_token(&site);
    for release in ["0.2.0", "0.3.0"] {
        run(&["config", "check", stored(release, "agent-with-files.toml").to_str().expect("a path")]);
    }
}

fn copy_token(site: &Site) {
    std::fs::copy(stored("0.3.0", "token"), site.dir.path().join("token")).expect("copied");
}

#[test]
fn released_settings_with_a_token_file_start_an_agent_that_has_its_tokens() {
    let site = Site::new("prod");
    copy_token(&site);
    let agent = started_with(&site, &stored("0.3.0", "agent-with-token.toml"));
    let (_, health) = get(agent.admin.as_deref().expect("an admin address"), "/healthz");
    for fingerprint in lines_of("0.3.0", "token.fingerprints") {
        assert!(health.contains(&fingerprint), "no {fingerprint} in {health}");
    }
}

#[test]
fn the_roster_of_released_settings_is_in_effect() {
    let site = Site::new("prod");
    let agent = started_with(&site, &stored("0.3.0", "agent.toml"));
    let (_, leaders) = get(agent.admin.as_deref().expect("an admin address"), "/leaders");
    assert_eq!(serde_json::from_str::<Value>(&leaders).expect("JSON")["roster"], json!(["db-1", "db-2", "db-3"]));
}

#[test]
fn the_role_and_the_socket_for_services_of_released_settings_are_in_effect() {
    let site = Site::new("prod");
    let agent = started_with(&site, &stored("0.4.0", "agent.toml"));
    let admin = agent.admin.as_deref().expect("an admin address");
    assert_eq!(http(admin, "POST", "/kv", r#"{"set": {"a": "1"}}"#).0, 204);
    assert_eq!(http(admin, "POST", "/leave", "").0, 403);
    let socket = site.dir.path().join("service");
    let set = cluster_command().args(["kv", "set", "b=2", "--admin"]).arg(socket).output().expect("it runs");
    assert!(set.status.success(), "{}", text(&set.stderr));
}

#[test]
fn released_settings_with_a_network_to_advertise_start_an_agent() {
    let site = Site::new("prod");
    let agent = started_with(&site, &stored("0.7.0", "agent-with-network.toml"));
    let (_, members) = get(agent.admin.as_deref().expect("an admin address"), "/members");
    assert_eq!(serde_json::from_str::<Value>(&members).expect("JSON")[0]["addr"], json!(agent.bind));
}
