//! Payouts whose provider is down for longer than the wallet tries.

use std::path::Path;

use axum::Router;
use axum::http::StatusCode;
use outside_tools::skip_without;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::deposit;
use super::wallets::Wallets;
use crate::admin::{get, http};
use crate::agent::{Agent, TIMEOUT, built, cluster_command, has, within};

const RUNBOOK: &str = "A payout in doubt";
const SEARCH: &str = r#"cluster durable keys payouts --state '"InDoubt"'"#;
const DECLINE: &str = r#"{"settle": {"is_paid": false}}"#;

/// Answers every call with 500. The tests block their own thread, so it needs a runtime with another.
pub(super) struct BrokenProvider {
    pub(super) url: String,
    _server: JoinSet<std::io::Result<()>>,
}

impl BrokenProvider {
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/pay", listener.local_addr().unwrap());
        let routes = Router::new().fallback(async || StatusCode::INTERNAL_SERVER_ERROR);
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, routes).into_future());
        Self { url, _server: server }
    }
}

/// Leaves 40 in the account, and 60 on their way out.
pub(super) fn pay_rent(wallets: &Wallets, account: &str) {
    wallets.apply(account, "deposit", &deposit(100));
    wallets.apply(account, "payout", &json!({ "payout": { "reference": "rent", "amount": 60 } }));
}

/// Stops the nodes, and leaves each payout as twelve minutes of failed calls would.
async fn use_up_attempts(wallets: &mut Wallets, file: &str) {
    until_printed(wallets, "cluster durable messages payouts --failing", "the provider has answered 500");
    wallets.stop().await;
    wallets.shell(&format!("sqlite3 {file} 'UPDATE durable_messages SET failures = 20'")).unwrap();
}

fn until_printed(wallets: &Wallets, line: &str, words: &str) {
    within(TIMEOUT, || has(wallets.shell(line).unwrap_or_else(|said| said), words));
}

fn until_settled(wallets: &Wallets, account: &str, balance: u64) {
    within(TIMEOUT, || match wallets.shell(&format!("cluster durable state accounts {account}"))? {
        state if state.contains("rent") => Err(state),
        _ => Ok(()),
    });
    assert_eq!(wallets.balance(account), balance);
}

pub(super) fn declining(key: &str) -> Value {
    json!({ "group": "payouts", "key": key, "id": "1", "request": DECLINE })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_payout_in_doubt_stays_in_health_until_the_runbook_settles_it() {
    skip_without!(SQLITE);
    let Some(mut wallets) = Wallets::as_in_guide() else { return };
    let provider = BrokenProvider::start().await;
    wallets.set("WALLET_PROVIDER", &provider.url).start(&["a"]).await;
    ["ann", "bob"].into_iter().for_each(|account| pay_rent(&wallets, account));
    use_up_attempts(&mut wallets, "durable.db").await;
    wallets.start(&["b"]).await;
    until_printed(&wallets, "cluster doctor", "the payout is in doubt");
    has(wallets.logs(), "the payout is in doubt").unwrap();
    until_printed(&wallets, "cluster durable messages payouts --failing | grep -c 'is in doubt'", "2");
    let listed = wallets.follow(RUNBOOK, 0).await.unwrap();
    assert!(listed.starts_with("ann/rent\nbob/rent\n") && listed.contains(r#""amount":60"#), "{listed}");

    wallets.set("KEY", "ann/rent").set("IS_PAID", "false");
    for _repeat in 0..2 {
        assert_eq!(wallets.follow(RUNBOOK, 1).await.unwrap(), "\"Declined\"\n");
    }
    has(wallets.set("IS_PAID", "true").follow(RUNBOOK, 1).await.unwrap_err(), "other contents").unwrap();
    assert_eq!(wallets.shell(&format!("{SEARCH} --limit 1")).unwrap(), "bob/rent\n", "it goes on past an empty page");
    has(wallets.shell(&SEARCH.replace("InDoubt", "in_doubt")).unwrap_err(), "does not fit its type").unwrap();
    has(wallets.set("KEY", "bob/rant").follow(RUNBOOK, 1).await.unwrap_err(), "no payout in doubt").unwrap();
    assert_eq!(wallets.set("KEY", "bob/rent").follow(RUNBOOK, 1).await.unwrap(), "\"Paid\"\n");
    until_settled(&wallets, "ann", 100);
    until_settled(&wallets, "bob", 40);
    assert_eq!(wallets.follow(RUNBOOK, 0).await.unwrap(), "0 in all\n");
    has(wallets.logs(), r#"id="settlement" operator="a user of the admin socket of "#).unwrap();

    for (arguments, words) in [
        (r#"accounts ann '{"deposit": {"amount": 1}}'"#, "does not take this request"),
        (r#"payouts cy/x '{"account": "cy", "reference": "x", "amount": 1}'"#, "does not take this request"),
        (r#"payouts ann/rent '{"settle": {"paid": true}}'"#, "`is_paid` as true or false"),
        (r#"payouts ann/rent '{"settle": {"is_paid": true, "amount": 0}}'"#, "no field \"/settle/amount\""),
    ] {
        has(wallets.shell(&format!("cluster durable ask --id 2 {arguments}")).unwrap_err(), words).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_an_operator_settles_a_payout_and_the_log_has_the_name() {
    skip_without!(SQLITE);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    let provider = BrokenProvider::start().await;
    wallets.set("WALLET_PROVIDER", &provider.url).set("CLUSTER_OPERATOR", "night-shift").start(&["a"]).await;
    pay_rent(&wallets, "ann");
    let mut named = declining("ann/rent");
    named["operator"] = json!("night-shift");
    assert_eq!(http(&wallets.admin("a"), "POST", "/layers/durable/ask", &named.to_string()).0, 400);
    use_up_attempts(&mut wallets, "wallet.db").await;

    wallets.set("CLUSTER_ADMIN_ROLE", "service").start(&["b"]).await;
    assert_eq!(http(&wallets.admin("b"), "POST", "/layers/durable/ask", &declining("ann/rent").to_string()).0, 403);
    until_printed(&wallets, "cluster doctor", "durable_message_fails");
    let addr = serde_json::from_str::<Value>(&get(&wallets.admin("b"), "/members").1).unwrap()[0]["addr"].take();
    let elsewhere = format!("env -u CLUSTER_ADMIN CLUSTER_TOKEN={} cluster durable", wallets.token);
    let run = |client: &str, line: &str| wallets.shell(&format!("{elsewhere} {line} --remote {addr} --as {client}"));
    let listed: Value = serde_json::from_str(&run("night-shift", "messages payouts --json").unwrap()).unwrap();
    run("night-shift", &format!("drop payouts ann/rent {}", listed["messages"][0]["id"])).unwrap();
    let settle = format!("ask payouts ann/rent '{DECLINE}' --id 1");
    has(run("guest", &settle).unwrap_err(), "read-only access").unwrap();
    assert_eq!(run("night-shift", &settle).unwrap(), "\"Declined\"\n");
    for event in ["an operator has dropped a message", "an operator's request is applied"] {
        let lines = || wallets.logs().lines().filter(|line| line.contains(event)).collect();
        within(TIMEOUT, || has(lines(), r#"operator="night-shift""#));
    }
}

/// `old` has the programs of 0.9.0.
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "released wallets run only on Linux"))]
#[tokio::main(worker_threads = 1)]
pub(crate) async fn check_beside(old: &Path) {
    let wallet = built("wallet");
    let new = wallet.parent().unwrap();
    let mut wallets = Wallets::on_sqlite().unwrap();
    let provider = BrokenProvider::start().await;
    wallets.set("WALLET_PROVIDER", &provider.url).prefer(new).start(&["a"]).await;
    // Each version gives up a payout that the other has begun.
    for (account, programs) in [("ann", old), ("bob", new)] {
        pay_rent(&wallets, account);
        use_up_attempts(&mut wallets, "wallet.db").await;
        wallets.prefer(programs).start(&[account]).await;
        until_printed(&wallets, &format!("cluster durable state payouts {account}/rent"), "InDoubt");
    }

    wallets.stop().await;
    wallets.prefer(old).start(&["old"]).await;
    until_printed(&wallets, "cluster durable messages payouts bob/rent", "is in doubt");
    assert_eq!(wallets.balance("bob"), 40);

    // An agent lacks the group, so it passes a change on to the old one.
    let mut agent = cluster_command();
    let seed = serde_json::from_str::<Value>(&get(&wallets.admin("old"), "/members").1).unwrap()[0]["addr"].take();
    agent.args(["agent", "--name=agent", "--bind=127.0.0.1:0", "--admin=127.0.0.1:0", "--events=json"]);
    agent.args(["--join", seed.as_str().unwrap()]).env("CLUSTER_TOKEN", &wallets.token);
    let agent = Agent::run("agent", agent);
    let retry = format!("cluster durable retry payouts bob/rent 00 --admin {}", agent.admin.as_ref().unwrap());
    until_printed(&wallets, &retry, "no such message");

    wallets.prefer(new).start(&["new"]).await;
    until_printed(&wallets, SEARCH, "ann/rent\nbob/rent\n");
    let hold = json!({ "hold": { "amount": 0, "seconds": 3_600 } });
    // Among so many accounts, each version owns some. The command of each version asks the node of the other.
    for (programs, node) in [(old, "new"), (new, "old")] {
        let admin = wallets.admin(node);
        wallets.prefer(programs).set("CLUSTER_ADMIN", &admin);
        until_printed(&wallets, "cluster durable groups", "payouts");
        for account in (0..12).map(|number| format!("{node}-{number}")) {
            wallets.apply(&account, "hold", &hold);
            let line = format!("cluster durable drop accounts {account} {}", wallets.messages(&account)[0]["id"]);
            within(TIMEOUT, || wallets.shell(&line).map(drop));
        }
    }
    within(TIMEOUT, || wallets.shell(&format!("cluster drain --wait 20s --admin {}", wallets.admin("old"))).map(drop));
    for account in ["ann", "bob"] {
        wallets.set("KEY", &format!("{account}/rent")).set("IS_PAID", "false").follow(RUNBOOK, 1).await.unwrap();
        until_settled(&wallets, account, 100);
    }
    assert_eq!(wallets.follow(RUNBOOK, 0).await.unwrap(), "0 in all\n");
}
