//! Locks by plain requests, and the routes and commands for shards.

use serde_json::{Value, json};

use super::transcript::Transcript;
use crate::admin::{get, http};
use crate::agent::{Site, TIMEOUT, cluster_command, has, text, within};
use crate::shards::Server;

/// Run at the only voter, which serves no shards itself.
const COMMANDS: [&str; 7] = [
    "shards --json",
    "shards orders --json",
    "shards nothing",
    "drain",
    "undrain",
    "roster n1 --wait 20s",
    "doctor --json",
];

pub(super) fn visit(transcript: &mut Transcript<'_>) {
    let site = Site::new("prod");
    let voter = site.agent("n1", &["--admin", "127.0.0.1:0", "--roster", "n1"]);
    let admin = voter.admin.as_deref().expect("an admin address");
    locks(admin, transcript);

    let _server = Server::start(&site, "app", &voter);
    let client =
        |line: &str| cluster_command().args(line.split(' ')).env("CLUSTER_ADMIN", admin).output().expect("it runs");
    within(TIMEOUT, || has(text(&client("shards orders").stdout), "app: 1-7"));
    within(TIMEOUT, || has(get(admin, "/healthz").1, "shards_failing"));
    for route in ["/healthz", "/shards", "/shards?group=orders&key=user-7"] {
        transcript.answer(&format!("GET {route}"), get(admin, route));
    }
    transcript.scrape(admin);
    transcript.answer("POST /drain without shards", http(admin, "POST", "/drain", r#"{"drained": true}"#));
    for line in COMMANDS {
        transcript.command(&format!("cluster {line}"), &client(line));
    }
}

fn locks(admin: &str, transcript: &mut Transcript<'_>) {
    let mut post = |verb: &str, who: &str, mut body: Value| {
        body["name"] = "job".into();
        body["secret"] = format!("the secret of {who:>18}").into();
        let (status, reply) = http(admin, "POST", &format!("/lock/{verb}"), &body.to_string());
        let token = serde_json::from_str::<Value>(&reply).unwrap_or_default()["token"].take();
        transcript.answer(&format!("POST /lock/{verb} by {who}"), (status, reply));
        token
    };
    let token = post("acquire", "the holder", json!({ "ttl_ms": 60_000, "wait_ms": 20_000 }));
    post("acquire", "another", json!({ "wait_ms": 0 }));
    for verb in ["renew", "release"] {
        post(verb, "another", json!({ "token": token }));
        post(verb, "the holder", json!({ "token": token }));
    }
}
