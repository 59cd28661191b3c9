//! `cluster kv`, and `cluster request --all`.

use std::process::Stdio;

use rustix::process::Signal;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, has, text, within};

#[test]
fn keys_are_set_read_watched_and_removed_and_all_members_are_asked() {
    let site = Site::new("prod");
    let agents = site.cluster(2, &["--profile", "local", "--admin", "127.0.0.1:0"]);
    let [n1, n2] = [0, 1].map(|i| agents[i].admin.clone().expect("an admin address"));
    let run = |admin: &str, args: &[&str]| {
        let output = cluster(&[args, &["--admin", admin]].concat());
        (output.status.code(), text(&output.stdout) + &text(&output.stderr))
    };
    let ok = |output: &str| (Some(0), output.to_owned());
    assert_eq!(run(&n2, &["kv", "set", "web/a b&c=10.0.0.2:80", "db=x=y"]), ok(""));

    let mut command = cluster_command();
    command.args(["kv", "watch", "web/a b&", "--admin", &n1]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut watch = Agent::new("watch", command);
    let first = watch.until("the key", |line| line["event"] == "changed");
    assert_eq!(
        (&first["node"], &first["set"]),
        (&json!("n2"), &json!([{ "key": "web/a b&c", "value": "10.0.0.2:80" }]))
    );
    watch.until("the end of what was there", |line| line["event"] == "caught_up");
    assert_eq!(run(&n1, &["kv", "get"]), ok("n2 db=x=y\nn2 web/a b&c=10.0.0.2:80\n"));
    assert_eq!(run(&n1, &["kv", "get", "--prefix", "d"]), ok("n2 db=x=y\n"));
    assert_eq!(run(&n1, &["kv", "get", "db", "--node", "n2"]), ok("x=y\n"));
    assert_eq!(run(&n1, &["kv", "get", "db", "--node", "n1"]), (Some(1), "error: n1 has no key \"db\"\n".into()));
    let (code, words) = run(&n2, &["kv", "set", "fine=1", &format!("{}=1", "k".repeat(257))]);
    assert!(code == Some(1) && words.contains("is 257 bytes long: at most 256"), "{words}");
    assert_eq!(run(&n2, &["kv", "get", "fine"]).0, Some(1), "nothing of a refused batch is set");

    let foreign = cluster(&["kv", "del", "db", "--admin", &n1]);
    assert!(foreign.status.success() && foreign.stdout.is_empty(), "{foreign:?}");
    assert!(text(&foreign.stderr).contains("\"db\" is not removed: it belongs to n2"), "{foreign:?}");
    run(&n1, &["kv", "set", "db=own"]);
    assert_eq!(run(&n1, &["kv", "del", "db", "absent"]), ok(""));

    run(&n2, &["kv", "del", "web/a b&c"]);
    watch.until("the removal", |line| line["removed"] == json!(["web/a b&c"]) && line["departed"] == false);
    run(&n2, &["kv", "set", "web/a b&brief=1", "--ttl", "1s"]);
    watch.until("the expiry", |line| line["removed"] == json!(["web/a b&brief"]));

    assert_eq!(run(&n1, &["request", "--all", "hello"]), ok("n1: hello\nn2: hello\n"));
    run(&n2, &["kv", "set", "web/a b&last=1"]);
    watch.until("the last key", |line| line["set"][0]["key"] == "web/a b&last");
    agents[1].signal(Signal::STOP);
    let (code, words) = run(&n1, &["request", "--all", "hello", "--timeout", "200ms"]);
    assert!(code == Some(1) && words.starts_with("n1: hello\nn2 did not answer: "), "{words}");
    agents[1].signal(Signal::KILL);
    watch.until("the departure", |line| line["removed"] == json!(["web/a b&last"]) && line["departed"] == true);
}

#[test]
fn removing_2000_keys_takes_a_few_requests_and_still_names_a_foreign_one() {
    let site = Site::new("prod");
    let agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let [n1, n2] = [0, 1].map(|i| agents[i].admin.clone().expect("an admin address"));
    let keys = Vec::from_iter((0..2_000).map(|i| format!("web/{i}")));
    let set = serde_json::Map::from_iter(keys[..1_900].iter().map(|key| (key.clone(), json!("1"))));
    assert_eq!(http(&n1, "POST", "/kv", &json!({ "set": set }).to_string()).0, 204);
    assert_eq!(http(&n2, "POST", "/kv", r#"{"set": {"web/0": "", "web/1999": "", "web/19x": ""}}"#).0, 204);
    within(TIMEOUT, || has(get(&n1, "/kv?node=n2").1, "web/1999"));

    // Each connection carries one request.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
    let address = proxy.local_addr().expect("an address").to_string();
    let upstream = n1.clone();
    runtime.spawn(async move {
        for _request in 0..4 {
            let (mut client, _) = proxy.accept().await.expect("a client");
            let mut agent = TcpStream::connect(&upstream).await.expect("the agent answers");
            // The client reports a broken connection.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut agent).await;
        }
    });
    let done = cluster_command().args(["kv", "del", "--admin", &address]).args(&keys).output().expect("it runs");
    let errors = text(&done.stderr);
    assert!(done.status.success(), "four requests were not enough: {errors}");
    assert!(errors.lines().count() == 1 && errors.contains("\"web/1999\" is not removed"), "{errors}");
    assert_eq!(get(&n1, "/kv?node=n1").1, "[]");
}

#[test]
fn a_reader_may_read_keys_but_not_write_them() {
    let site = Site::new("prod");
    let agent = site.agent("a", &["--admin", "127.0.0.1:0", "--admin-role", "read"]);
    let admin = agent.admin.as_deref().expect("an admin address");
    assert_eq!(http(admin, "POST", "/kv", r#"{"set": {"k": "v"}}"#).0, 403);
    assert_eq!(get(admin, "/kv"), (200, "[]".to_owned()));
}

/// A short key counts for about 70 B at its writer and for 262 B in an answer: three members have 39 MB.
#[test]
fn an_answer_of_more_than_32_mib_of_keys_is_refused_with_advice() {
    let site = Site::new("prod");
    let agents = site.cluster(3, &["--admin", "127.0.0.1:0"]);
    let admins = Vec::from_iter(agents.iter().map(|agent| agent.admin.as_deref().expect("an admin address")));
    for admin in &admins {
        for batch in 0..10 {
            let set = serde_json::Map::from_iter((0..5_000).map(|i| (format!("{batch}/{i:04}"), json!(""))));
            assert_eq!(http(admin, "POST", "/kv", &json!({ "set": set }).to_string()).0, 204);
        }
    }
    let mut command = cluster_command();
    command.args(["kv", "watch", "9/4999", "--admin", admins[0]]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut watch = Agent::new("watch", command);
    for node in ["n2", "n3"] {
        watch.until("the last key", |line| line["event"] == "changed" && line["node"] == node);
    }
    let (status, words) = get(admins[0], "/kv");
    assert!(status == 400 && words.contains("more than 32 MiB of keys match"), "{status} {words:.200}");
    assert_eq!(get(admins[0], "/kv?limit=10").0, 200);
}
