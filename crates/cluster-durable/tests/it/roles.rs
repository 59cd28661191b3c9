//! Only an operator sees entity keys and the errors of handlers in the admin interface.

use cluster_admin::{Admin, Role};
use cluster_durable::{Settings, store};
use cluster_manager::cluster::traits::Messenger;
use cluster_manager::{Channel, Request, TypedRequest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::fleet::{S, Step, tell};
use crate::node::Node;
use crate::postgres::until;

/// Every key and every handler's error of these tests has it.
const SECRET: &str = "@example.org";

const WITH_PROBLEMS: [&str; 5] = ["/healthz", "/readyz", "/doctor", "/layers/durable", "/layers/other"];

/// A node with a failing request and a failing message, and its admin interface in this role.
async fn troubled(role: Role) -> (Node, Admin, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
    let node = Node::start(store, Settings::default()).await;
    let admin = Admin::builder().loopback("127.0.0.1:0".parse().unwrap(), role).start(&node.cluster).await.unwrap();
    let failing = [Step::Require("cy@example.org".into())];
    node.ask("sender", &[tell("bob@example.org", &failing)]).await;
    node.texts.ask("ann@example.org", failing.to_vec(), 60 * S).await.unwrap_err();
    until(async || node.problem("durable_message_fails").await.is_some()).await;
    (node, admin, dir)
}

async fn get_with(admin: &Admin, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(&admin.addresses()[0]).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n{headers}\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    outside_tools::wait::bounded(60 * S, path, stream.read_to_string(&mut answer)).await.unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

async fn get(admin: &Admin, path: &str) -> String {
    get_with(admin, path, "").await
}

async fn status(admin: &Admin) -> Value {
    serde_json::from_str::<Value>(&get(admin, "/layers/durable").await).unwrap()[0]["groups"][0].take()
}

#[tokio::test]
async fn a_reader_and_a_service_see_the_kinds_of_problems_and_the_figures_but_no_key() {
    for role in [Role::Read, Role::Service] {
        let (_node, admin, _dir) = troubled(role).await;
        for path in WITH_PROBLEMS {
            let answer = get(&admin, path).await;
            assert!(!answer.contains(SECRET), "{path}: {answer}");
        }
        for path in ["/healthz", "/doctor", "/layers/durable"] {
            let answer = get(&admin, path).await;
            assert!(answer.contains("durable_key_fails") && answer.contains("operator"), "{path}: {answer}");
        }
        for path in ["/metrics", "/debug/events", "/shards", "/members", "/kv", "/leaders"] {
            let answer = get(&admin, path).await;
            assert!(!answer.contains(SECRET), "{path}: {answer}");
        }
        let status = status(&admin).await;
        assert_eq!((&status["group"], &status["failing"]), (&json!("texts"), &json!(1)));
        assert_eq!((&status["last_error"], &status["busiest_keys"]), (&Value::Null, &json!([])));
        assert!(status["history"]["requests_per_second"].is_array());
    }
}

#[tokio::test]
async fn an_operator_sees_the_keys_unless_the_request_asks_for_a_readers_view() {
    let (_node, admin, _dir) = troubled(Role::Operate).await;
    for path in WITH_PROBLEMS {
        let answer = get(&admin, path).await;
        assert!(answer.contains("ann@example.org") && answer.contains("bob@example.org"), "{path}: {answer}");
        let answer = get_with(&admin, path, "cluster-as-reader: 1\r\n").await;
        assert!(!answer.contains(SECRET), "{path}: {answer}");
    }
    assert!(status(&admin).await["last_error"].as_str().unwrap().contains("cy@example.org"));
}

/// This and the next are the admin calls of `docs/dev/wire.md`. Their replies are only searched.
#[derive(Serialize, Deserialize)]
struct Examine;

impl TypedRequest for Examine {
    const CHANNEL: Channel = Channel(3);
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
struct AskStatus(String);

impl TypedRequest for AskStatus {
    const CHANNEL: Channel = Channel(6);
    type Reply = ();
}

/// Such a node passes the reply on to whoever has asked it.
#[tokio::test]
async fn a_member_that_asks_as_0_9_0_does_gets_no_key() {
    let (Node { cluster, .. }, _admin, _dir) = &troubled(Role::Operate).await;
    let status = |layer: &str| Request::of(&AskStatus(layer.into()), 60 * S);
    for request in [Request::of(&Examine, 60 * S), status("durable"), status("other")] {
        let request = request.unwrap().with_headers(cluster_admin::internal::calls::headers());
        let reply = Messenger::call(cluster, cluster.node(), request).await.unwrap();
        let text = String::from_utf8_lossy(&reply.body);
        assert!(!text.contains(SECRET) && text.contains("durable_key_fails"), "{text}");
    }
}
