//! What `cluster durable` prints is safe for a terminal, can be given back, and comes before any loss.

use outside_tools::skip_without;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::deposit;
use super::wallets::Wallets;
use crate::agent::{cluster_command, has, text};

/// In the order of their bytes.
pub(super) const ODD_KEYS: [&str; 9] =
    ["\"ann\"", r#""ann\r""#, "-x", "a\0", "a\tb", "a b", "ann\r", r"ann\r", "z\u{9b}\u{202e}\n"];

#[tokio::test]
async fn every_listed_key_opens_its_own_state_and_leads_to_the_next() {
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    for (amount, key) in (1..).zip(ODD_KEYS) {
        wallets.apply(key, "1", &deposit(amount));
    }
    wallets.set("KEY", "");
    for amount in 1..=ODD_KEYS.len() {
        let line = text(&wallets.run(r#"cluster durable keys accounts --quoted --limit 1 --after "$KEY""#).stdout);
        wallets.set("KEY", line.trim_end_matches('\n'));
        let state = wallets.shell(r#"cluster durable state accounts --quoted -- "$KEY""#).unwrap();
        has(state, &format!("\"balance\": {amount},")).unwrap();
    }
    let literal = wallets.run(r#"cluster durable state accounts '"ann\r"'"#);
    has(text(&literal.stdout), "\"balance\": 2,").unwrap();
    has(text(&literal.stderr), "add --quoted").unwrap();
    let listed = wallets.shell("cluster durable keys accounts --json").unwrap();
    assert!(listed.is_ascii(), "{listed:?}");
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap()["keys"], json!(ODD_KEYS));
}

/// Runs a search of the accounts through a relay, which drops the requests that contain `lost`. Returns the command's
/// output, and the number of its requests.
async fn search(admin: &str, arguments: &[&str], lost: Option<&str>) -> (Result<Value, String>, usize) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut command = cluster_command();
    command.args(["durable", "keys", "accounts", "--json", "--admin", &listener.local_addr().unwrap().to_string()]);
    command.args(arguments);
    let mut command = tokio::process::Command::from(command);
    let mut requests = 0;
    // The command opens a connection for each request.
    let relay = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await.unwrap());
            }
            requests += 1;
            if lost.is_none_or(|lost| !text(&head).contains(lost)) {
                let mut server = TcpStream::connect(admin).await.unwrap();
                server.write_all(&head).await.unwrap();
                let _closed = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            }
        }
    };
    let output = tokio::select! {
        output = command.kill_on_drop(true).output() => output.unwrap(),
        never = relay => never,
    };
    (serde_json::from_slice(&output.stdout).map_err(|_empty| text(&output.stderr)), requests)
}

#[tokio::test]
async fn a_search_by_state_with_a_small_limit_makes_no_more_requests_than_one_with_the_largest() {
    skip_without!(SQLITE);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    for (key, amount) in [("poor", 1), ("rich 1", 9), ("rich 2", 9)] {
        wallets.apply(key, "1", &deposit(amount));
    }
    wallets.sqlite(
        "WITH RECURSIVE copies (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copies WHERE n < 1500)
        INSERT INTO durable_states SELECT group_id, 'poor ' || n, body FROM durable_states, copies WHERE key = 'poor'",
    );
    let (admin, rich) = (wallets.admin("a"), wallets.shell("cluster durable state accounts 'rich 1'").unwrap());
    let with_limit = async |limit| search(&admin, &["--state", &rich, "--limit", limit], None).await;
    assert_eq!(with_limit("1000").await, (Ok(json!({ "keys": ["rich 1", "rich 2"], "next": null })), 2));
    let first = Ok(json!({ "keys": ["rich 1"], "next": "rich 1" }));
    assert_eq!(with_limit("1").await, (first.clone(), 2));
    for limit in ["0", "1001"] {
        has(with_limit(limit).await.0.unwrap_err(), "limit").unwrap();
    }
    // A long page of large states can take longer than the node waits.
    let arguments = ["--state", &rich, "--limit", "1"];
    // One request is lost, and the first match is the 1,502nd key, on the seventh page of 250.
    assert_eq!(search(&admin, &arguments, Some("limit=1000")).await, (first, 8));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_message_that_cannot_be_printed_is_not_dropped() {
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    wallets.apply("ann", "1", &json!({ "hold": { "amount": 0, "seconds": 3_600 } }));
    let id = wallets.messages("ann")[0]["id"].take();
    for verb in ["drop", "drop --json", "retry --ignore-unknown-fields --json"] {
        let said = wallets.shell(&format!("cluster durable {verb} accounts ann {id} >> /dev/full")).unwrap_err();
        has(said, "standard output").unwrap();
        assert_eq!(wallets.messages("ann")[0]["id"], id, "{verb}");
    }
    let dropped = wallets.shell(&format!("cluster durable drop --json accounts ann {id}")).unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&dropped).unwrap()["message"]["request"],
        json!({ "release": { "hold": 1 } })
    );
    assert_eq!(wallets.messages("ann"), json!([]));
}
