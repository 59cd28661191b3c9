//! What `cluster durable` prints is safe for a terminal, can be given back, and comes before any loss.

use serde_json::{Value, json};

use super::deposit;
use super::wallets::Wallets;
use crate::agent::{has, text};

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
