//! Clients that the usual generators make of `/openapi.json` call every route that does not stream.
//!
//! A small program for each language, in `tests/openapi/clients`, reads one call from each line of its input. It makes
//! the call with the generated types, and prints what they have decoded.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ChildStdout, Command, Stdio};

use outside_tools::{KilledOnDrop, skip_without};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::get;
use crate::agent::{Site, TIMEOUT, has, text, within};
use crate::shards::Server;

const GENERATE: &str =
    "openapi-generator-cli generate -i openapi.json --global-property apiTests=false,modelTests=false";

#[test]
fn python_by_openapi_python_client() {
    skip_without!(OPENAPI_PYTHON_CLIENT, TIMEOUT);
    // The generator's own Python has the libraries that its clients need.
    check(
        r#"echo 'post_hooks: []' >config.yml
        openapi-python-client generate --path openapi.json --config config.yml --meta none --output-path generated --fail-on-warning
        sed -n '1s/^#!//p' "$(command -v openapi-python-client)" >python"#,
        "$(cat python) call.py openapi-python-client",
    );
}

#[test]
#[ignore = "needs openapi-generator: cargo xtask suite clients"]
fn python_by_openapi_generator() {
    check(&format!("{GENERATE} -g python"), "python3 call.py openapi-generator");
}

#[test]
#[ignore = "needs openapi-generator and Go: cargo xtask suite clients"]
fn go() {
    let options = "packageName=generated,withGoMod=false,disallowAdditionalPropertiesIfNotPresent=false";
    let build = r#"go mod init check; test -z "$(gofmt -l call.go)"; go vet call.go; go build call.go"#;
    check(&format!("{GENERATE} -g go -o generated -p {options}; {build}"), "./call");
}

#[test]
#[ignore = "needs openapi-generator and TypeScript: cargo xtask suite clients"]
fn typescript() {
    let build = "tsc --strict --skipLibCheck --target es2022 --module commonjs call.ts";
    check(&format!("{GENERATE} -g typescript-fetch -o generated; {build}"), "node call.js");
}

/// Go's client needs this, and is not generated in the gate.
#[test]
fn every_number_has_a_format_that_openapi_defines() {
    let agent = Site::new("demo").agent("a", &["--admin", "127.0.0.1:0"]);
    let admin = agent.admin.as_deref().unwrap();
    let description = get(admin, "/openapi.json").1;
    assert!(description.contains(r#""format":"int64""#));
    assert!(!description.contains(r#""format":"uint"#) && !description.contains(&u64::MAX.to_string()));
}

#[test]
fn a_flag_may_be_spelt_as_python_prints_it() {
    let agent = Site::new("demo").agent("a", &["--admin", "127.0.0.1:0"]);
    for (flag, status) in [("True", 200), ("False", 200), ("perhaps", 400)] {
        assert_eq!(get(agent.admin.as_deref().unwrap(), &format!("/members?complete={flag}")).0, status);
    }
}

/// `build` and `run` are for the shell.
fn check(build: &str, run: &str) {
    let site = Site::new("demo");
    let flags = ["--profile", "local", "--admin", "127.0.0.1:0", "--admin-role", "operate", "--roster", "a"];
    let agent = site.agent("a", &flags);
    // Its other profile gives the doctor a finding.
    let other = site.agent("b", &["--profile", "lan"]);
    let admin = agent.admin.as_deref().expect("an admin address");
    let mut client = Client::generate(&site, admin, build, run);
    client.call("post_join", json!({ "seeds": [other.bind] }));
    within(TIMEOUT, || has(get(admin, "/members").1, r#""node":"b""#));
    locks(&mut client);
    members_and_keys(&mut client);
    messages(&mut client);
    let _server = Server::start(&site, "server", &agent);
    within(TIMEOUT, || has(get(admin, "/shards").1, "orders"));
    assert_eq!(client.call("get_shards", json!({ "group": "orders", "key": "k" }))[0]["count"], 8);
    has(client.try_call("post_drain", json!({ "drained": true }))["error"].to_string(), "serves no shards").unwrap();
    layers(&mut client);
    diagnosis(&mut client);

    other.signal(Signal::TERM);
    within(TIMEOUT, || has(get(admin, "/members?state=left").1, r#""node":"b""#));
    client.call("post_forget", json!({ "node": "b" }));
    client.call("post_reload", json!({}));
    client.call("post_leave", json!({ "restart_within_ms": 1_000 }));
    assert_eq!(agent.wait().0, Some(0));
    assert!(client.uncalled.is_empty(), "add calls of {:?}", client.uncalled.keys());
}

fn locks(client: &mut Client) {
    let secret = "only this test knows it";
    let token =
        client.call("post_lock_acquire", json!({ "name": "job", "secret": secret, "ttl_ms": 60_000 }))["token"].take();
    assert!(token.as_u64() > Some(u32::MAX.into()), "{token}");
    let holder = json!({ "name": "job", "secret": secret, "token": token });
    assert_eq!(client.call("post_lock_renew", holder.clone())["token"], token);
    assert_eq!(client.call("get_leaders", json!({}))["leaders"][0]["token"], token);
    client.call("post_lock_left", json!({ "name": "job", "token": token }));
    assert_eq!(client.call("post_lock_release", holder)["released"], true);
    client.call("post_roster", json!({ "roster": ["a"] }));
    client.call("post_roster_recover", json!({ "roster": ["a"], "token_floor": token }));
}

fn members_and_keys(client: &mut Client) {
    assert_eq!(client.call("post_meta", json!({ "meta": { "role": "web" } }))["role"], "web");
    let members = client.call("get_members", json!({ "complete": true }));
    assert!(members[1]["incarnation"].as_u64() > Some(u32::MAX.into()), "{members}");
    assert_eq!(client.call("get_explain_node", json!({ "node": "b" }))["node"], "b");
    assert!(client.call("get_owners", json!({ "key": "k", "count": 2 }))["owners"][1]["node"].is_string());
    assert_eq!(client.call("get_prometheus_targets", json!({ "port": 9100 }))[0]["targets"][0], "127.0.0.1:9100");
    client.call("post_kv", json!({ "set": { "k": "v" } }));
    assert_eq!(client.call("get_kv", json!({ "key": "k" }))[0]["value"], "v");
}

fn messages(client: &mut Client) {
    client.call("post_send", json!({ "node": "b", "text": "hello", "priority": "high" }));
    assert_eq!(client.call("post_request", json!({ "node": "b", "text": "hello" }))["reply"], "hello");
    assert_eq!(client.call("post_request_all", json!({ "text": "hello" }))[0]["reply"], "hello");
    client.call("post_broadcast", json!({ "text": "hello" }));
}

/// The refusal quotes what has arrived. The tests in `durable` check the other answers.
fn layers(client: &mut Client) {
    assert_eq!(client.call("get_layers_layer", json!({ "layer": "durable" }))[0]["node"], "server");
    for (operation, route) in [("get_layers_layer_route", "state"), ("post_layers_layer_route", "retry")] {
        let answer =
            client.try_call(operation, json!({ "layer": "durable", "route": route, "group": "absent", "key": "k" }));
        has(answer["error"].to_string(), r#"no member serves a group \"absent\" with the layer \"durable\""#).unwrap();
    }
}

fn diagnosis(client: &mut Client) {
    client.call("post_log", json!({ "levels": "info" }));
    for operation in ["get", "get_metrics", "get_debug_settings", "get_debug_events", "get_debug_log"] {
        assert!(client.call(operation, json!({})).is_string(), "{operation}");
    }
    assert_eq!(client.call("get_openapi_json", json!({}))["openapi"], "3.1.0");
    assert_eq!(client.call("get_healthz", json!({}))["live"], true);
    assert_eq!(client.call("get_readyz", json!({}))["ready"], true);
    assert!(client.call("get_doctor", json!({}))["findings"][0]["level"].is_string());
    assert!(client.call("get_doctor_pairs", json!({}))["pairs"][0]["path"]["udp"].is_object());
}

struct Client {
    process: KilledOnDrop,
    answers: BufReader<ChildStdout>,
    uncalled: BTreeMap<String, Value>,
}

impl Client {
    fn generate(site: &Site, admin: &str, build: &str, run: &str) -> Self {
        let description = get(admin, "/openapi.json").1;
        std::fs::write(site.dir.path().join("openapi.json"), &description).expect("written");
        let shell = |script: String| {
            let mut command = Command::new("timeout");
            command.args(["600", "sh", "-ec", &script, env!("CARGO_MANIFEST_DIR")]);
            command.current_dir(site.dir.path()).env("no_proxy", "127.0.0.1").env("GOPROXY", "off");
            command
        };
        let built = shell(format!(r#"cp "$0"/tests/openapi/clients/call.* .; {build}"#)).output().expect("it runs");
        assert!(built.status.success(), "{}{}", text(&built.stdout), text(&built.stderr));
        let mut command = shell(format!("exec {run} http://{admin}"));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let answers = BufReader::new(process.stdout.take().expect("piped"));
        Self { process: KilledOnDrop(process), answers, uncalled: operations_without_streams(&description) }
    }

    fn call(&mut self, name: &str, input: Value) -> Value {
        let answer = self.try_call(name, input);
        assert!(answer["error"].is_null(), "{name}: {answer}");
        answer
    }

    /// `input` has the parameters of the path, and either the body or the other parameters.
    fn try_call(&mut self, name: &str, mut input: Value) -> Value {
        let operation = self.uncalled.remove(name).expect(name);
        let schema = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str();
        let model = schema.and_then(|pointer| pointer.rsplit('/').next());
        let mut call = json!({ "tag": operation["tags"][0], "operation": name, "model": model, "parameters": {} });
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let in_path = parameters.filter(|it| it["in"] == "path").filter_map(|it| it["name"].as_str());
        call["path"] = in_path.map(|name| json!([name, input.as_object_mut().expect(name).remove(name)])).collect();
        call[if model.is_some() { "body" } else { "parameters" }] = input;
        writeln!(self.process.0.stdin.as_mut().expect("piped"), "{call}").expect("the client runs");
        let mut answer = String::new();
        self.answers.read_line(&mut answer).expect("text");
        serde_json::from_str(&answer).unwrap_or_else(|_| panic!("the client has failed on {call}"))
    }
}

fn operations_without_streams(description: &str) -> BTreeMap<String, Value> {
    let description: Value = serde_json::from_str(description).expect("JSON");
    let paths = description["paths"].as_object().expect("paths").values();
    paths
        .flat_map(|methods| methods.as_object().expect("methods").values())
        .filter(|operation| operation["responses"]["200"]["content"]["text/event-stream"].is_null())
        .map(|operation| (operation["operationId"].as_str().expect("a name").to_owned(), operation.clone()))
        .collect()
}
