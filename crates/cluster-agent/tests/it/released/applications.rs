//! The facts that 0.5.0 added: locks by plain requests, the routes and commands for shards, and kinds of problem.

use std::path::Path;

use serde_json::{Value, json};

use super::surface::{Facts, answer, shape};
use crate::admin::{get, http};
use crate::agent::{Site, TIMEOUT, command_of, has, text, within};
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

pub(super) fn visit(program: &Path, facts: &mut Facts) {
    let site = Site::of(program, "prod");
    let voter = site.agent("n1", &["--profile", "local", "--admin", "127.0.0.1:0", "--roster", "n1"]);
    let admin = voter.admin.as_deref().expect("an admin address");
    locks(admin, facts);

    let _server = Server::start(&site, "app", &voter);
    let client =
        |line: &str| command_of(program).args(line.split(' ')).env("CLUSTER_ADMIN", admin).output().expect("it runs");
    within(TIMEOUT, || has(text(&client("shards orders").stdout), "app: 1-7"));
    within(TIMEOUT, || has(get(admin, "/healthz").1, "shards_failing"));
    for route in ["/shards", "/shards?group=orders&key=user-7"] {
        answer(&format!("GET {route}"), get(admin, route), facts);
    }
    let health: Value = serde_json::from_str(&get(admin, "/healthz").1).unwrap_or_default();
    shape("GET /healthz .diagnosis", &health["diagnosis"], facts);
    answer("POST /drain without shards", http(admin, "POST", "/drain", r#"{"drained": true}"#), facts);
    for line in COMMANDS {
        let done = client(line);
        facts.insert(format!("cluster {line} exits with {} beside a server", done.status.code().expect("a code")));
        shape(&format!("cluster {line} prints "), &serde_json::from_slice(&done.stdout).unwrap_or_default(), facts);
    }
}

fn locks(admin: &str, facts: &mut Facts) {
    let mut post = |verb: &str, who: &str, mut body: Value| {
        body["name"] = "job".into();
        body["secret"] = format!("the secret of {who:>18}").into();
        let (status, reply) = http(admin, "POST", &format!("/lock/{verb}"), &body.to_string());
        let token = serde_json::from_str::<Value>(&reply).unwrap_or_default()["token"].take();
        answer(&format!("POST /lock/{verb} by {who}"), (status, reply), facts);
        token
    };
    let token = post("acquire", "the holder", json!({ "ttl_ms": 60_000, "wait_ms": 20_000 }));
    post("acquire", "another", json!({ "wait_ms": 0 }));
    for verb in ["renew", "release"] {
        post(verb, "another", json!({ "token": token }));
        post(verb, "the holder", json!({ "token": token }));
    }
}
