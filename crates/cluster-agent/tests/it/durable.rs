//! An operator's work on real wallets. The runbooks of `docs/operations/durable-troubleshooting.md` and
//! `docs/operations/backups.md` are run as they are written.

mod alerts;
mod backups;
mod output;
pub(crate) mod payouts;
mod troubles;
pub(crate) mod wallets;

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde_json::{Value, json};

use crate::admin::{get, http};
use crate::agent::{Agent, TIMEOUT, cluster_command, has, within};
use crate::page::Browser;
use wallets::Wallets;

/// Version 1, revision 1, and a text where the wallet expects an account.
const UNDECODABLE: &str = "000000010000000000000001a83c623e6f3c2f623e";

fn transfer(to: &str, amount: u32) -> Value {
    json!({ "transfer": { "to": to, "amount": amount } })
}

fn deposit(amount: u32) -> Value {
    json!({ "deposit": { "amount": amount } })
}

/// Two nodes, and a stuck transfer from `ann` to each of these.
async fn with_stuck_transfers(keys: [&str; 3]) -> Option<Wallets> {
    let mut wallets = Wallets::on_sqlite()?;
    wallets.start(&["a", "b"]).await;
    wallets.apply("ann", "1", &deposit(100));
    for key in keys {
        wallets.sqlite(&format!("INSERT INTO durable_states SELECT id, '{key}', x'{UNDECODABLE}' FROM durable_groups"));
        wallets.apply("ann", key, &transfer(key, 10));
    }
    within(TIMEOUT, || match wallets.shell("cluster durable messages accounts --failing")? {
        listed if listed.matches("cannot be decoded").count() == 3 => Ok(()),
        listed => Err(listed),
    });
    Some(wallets)
}

#[tokio::test]
async fn three_stuck_transfers_are_listed_and_one_is_retried_and_one_dropped_through_an_agent() {
    skip_without!(SQLITE);
    let Some(mut wallets) = with_stuck_transfers(["bob", "cy", "di"]).await else { return };
    let seed = serde_json::from_str::<Value>(&get(&wallets.admin("a"), "/members").1).unwrap()[0]["addr"].take();
    let mut command = cluster_command();
    command.args([
        "agent",
        "--name=agent",
        "--bind=127.0.0.1:0",
        "--admin=127.0.0.1:0",
        "--events=json",
        "--join",
        seed.as_str().unwrap(),
    ]);
    command.env("CLUSTER_TOKEN", &wallets.token);
    let agent = Agent::run("agent", command);
    wallets.set("CLUSTER_ADMIN", agent.admin.as_deref().unwrap());
    within(TIMEOUT, || has(wallets.shell("cluster durable groups")?, "32/32"));

    let shown = wallets.follow("Looking at a group", 0).await.unwrap();
    assert!(shown.contains("\nann\n{\n  \"balance\": 70,") && shown.ends_with("0 in all\n"), "{shown}");
    let id_for = |wallets: &Wallets, key: &str| wallets.messages(key)[0]["id"].as_str().unwrap().to_owned();
    let id = id_for(&wallets, "bob");
    wallets.set("KEY", "bob").set("ID", &id);
    let listed = wallets.follow("A stuck message", 0).await.unwrap_err();
    assert_eq!(listed.matches(r#"request     {"deposit":{"amount":10}}"#).count(), 3, "{listed}");
    assert!(listed.contains("3 in all\n\"<b>o</b>\"\n") && listed.contains("this state has a problem"), "{listed}");

    // From its sixth failure on, a message waits for over six seconds. By then no shard moves any more.
    let has_time = |message: &Value| message["due_in_ms"].as_u64() > Some(5_000);
    within(TIMEOUT, || has_time(&wallets.messages("bob")[0]).then_some(()).ok_or_else(|| "it runs soon".to_owned()));
    assert!(wallets.follow("A stuck message", 1).await.unwrap_err().contains("the message stays"));
    let released = wallets.shell(&format!("cluster durable retry accounts bob {id} --ignore-unknown-fields"));
    assert!(released.unwrap_err().contains("the message stays"), "the flag does not mend a damaged state");
    wallets.sqlite("DELETE FROM durable_states WHERE key = 'bob'");
    assert_eq!(wallets.follow("A stuck message", 1).await.unwrap(), "the message is applied\n");
    assert_eq!(wallets.balance("bob"), 10);

    let id = id_for(&wallets, "cy");
    wallets.set("KEY", "cy").set("ID", &id);
    wallets.follow("A stuck message", 2).await.unwrap();
    has(wallets.shell("cat dropped.txt").unwrap(), "{\"deposit\":{\"amount\":10}}\n\nthe message is dropped").unwrap();
    has(wallets.shell("cluster durable messages accounts").unwrap(), "1 in all").unwrap();
    within(TIMEOUT, || has(wallets.logs(), "an operator has dropped a message").and(has(wallets.logs(), &id)));
    has(wallets.logs(), "an operator has retried a message, which is applied").unwrap();

    has(wallets.shell("cluster durable keys acounts").unwrap_err(), "no member serves a group \"acounts\"").unwrap();
    has(wallets.shell("cluster owner ann").unwrap(), "run `cluster shards GROUP KEY`").unwrap();
    wallets.set("KEY", &"k".repeat(100_000));
    has(wallets.shell("cluster shards accounts $KEY").unwrap_err(), "an argument is too long").unwrap();
}

/// As in the manifest and the Compose file.
#[tokio::test]
async fn only_the_named_operator_reads_a_state_from_another_machine() {
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.set("CLUSTER_OPERATOR", "ops").set("CLUSTER_ADMIN_ROLE", "read").start(&["a"]).await;
    wallets.apply("ann", "1", &deposit(7));
    let addr = serde_json::from_str::<Value>(&get(&wallets.admin("a"), "/members").1).unwrap()[0]["addr"].take();
    let elsewhere = format!("env -u CLUSTER_ADMIN CLUSTER_TOKEN={}", wallets.token);
    let ask = |client| {
        wallets.shell(&format!("{elsewhere} cluster durable state accounts ann --remote {addr} --as {client}"))
    };
    has(ask("ops").unwrap(), "\"balance\": 7,").unwrap();
    has(ask("guest").unwrap_err().to_lowercase(), "operator").unwrap();
}

#[tokio::test]
async fn one_damaged_state_is_copied_from_a_backup_and_another_is_deleted_while_the_node_runs() {
    skip_without!(POSTGRES);
    let (server, scratch) = (Postgres::new().await.unwrap(), Postgres::new().await.unwrap());
    let Some(mut wallets) = Wallets::on(&server.url()) else { return };
    wallets.set("SCRATCH_URL", &scratch.url()).set("SCRATCH_PSQL_URL", &scratch.url()).start(&["a"]).await;
    wallets.apply("ann", "1", &deposit(100));
    wallets.apply("o'bob", "1", &deposit(7));
    wallets.follow("Backup and restore", 0).await.unwrap();
    wallets.stop().await;
    let damage = "UPDATE durable_states SET body = 'x' WHERE key <> 'ann';
        INSERT INTO durable_states SELECT id, 'cy', 'x' FROM durable_groups WHERE name = 'accounts'";
    server.sql(damage).await.unwrap();
    wallets.start(&["b"]).await;
    for key in ["o'bob", "cy"] {
        wallets.apply("ann", key, &transfer(key, 10));
        has(wallets.try_balance(key).unwrap_err(), "the key's stored state cannot be read").unwrap();
    }

    let said = wallets.set("KEY", "o'bob").follow("A damaged state", 0).await.unwrap();
    assert!(said.contains("| cy\n") && said.contains("(2 rows)") && said.ends_with("UPDATE 1\n"), "{said}");
    assert_eq!(wallets.set("KEY", "cy").follow("A damaged state", 1).await.unwrap(), "DELETE 1\n");
    for (key, balance) in [("ann", "80"), ("o'bob", "17"), ("cy", "10")] {
        within(TIMEOUT, || has(wallets.try_balance(key)?.to_string(), balance));
    }
}

#[tokio::test]
async fn a_reader_sees_figures_but_no_data() {
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.set("CLUSTER_ADMIN_ROLE", "service").start(&["a"]).await;
    wallets.apply("ann", "1", &deposit(100));
    let admin = wallets.admin("a");
    has(get(&admin, "/layers/durable").1, r#""group":"accounts""#).unwrap();
    for route in ["keys", "state", "messages"] {
        assert_eq!(get(&admin, &format!("/layers/durable/{route}?group=accounts&key=ann")).0, 403);
    }
    assert_eq!(http(&admin, "POST", "/layers/durable/drop", r#"{"group":"accounts"}"#).0, 403);
}

#[tokio::test]
async fn the_page_shows_another_owners_problem_and_opens_a_key_whose_markup_stays_text() {
    skip_without!(SQLITE, CHROMEDRIVER);
    let key = "<img src=x onerror=document.title=1>";
    let Some(mut wallets) = with_stuck_transfers([key, "cy", "di"]).await else { return };
    // It takes no shard, so all problems are those of other nodes.
    wallets.start(&["c"]).await;
    within(TIMEOUT, || wallets.shell(&format!("cluster drain --wait 20s --admin {}", wallets.admin("c"))).map(drop));
    let browser = Browser::start();
    browser.open(&format!("http://{}/", wallets.admin("c")));
    within(TIMEOUT, || {
        match browser
            .read("[...document.querySelectorAll('#headline .problems li')].map(li => li.textContent).join('|')")
        {
            problems
                if problems.split('|').any(|it| !it.starts_with("c: ") && it.contains("a message for the key")) =>
            {
                Ok(())
            }
            problems => Err(problems),
        }
    });
    browser.until_headline("All members are alive, but");
    browser.until("#durable", "Durable state of accounts");

    within(TIMEOUT, || {
        wallets.try_balance(key).unwrap_err();
        has(browser.read("document.querySelector('.busiest').textContent"), key)
    });
    let mut id = 1;
    within(TIMEOUT, || {
        id += 1;
        wallets.apply("ann", &id.to_string(), &deposit(1));
        let figures = browser.read("document.querySelector('#durable .figures').textContent");
        let lacks_figure =
            ["–", "NaN", "Requests a second0M", "Failing messages0"].iter().any(|gap| figures.contains(gap));
        if lacks_figure { Err(figures) } else { has(figures, "Backlog") }
    });
    browser.check_fit("durable");
    browser.read(&format!("document.querySelector('#durable input').value = '{key}', document.querySelector('#durable form').requestSubmit()"));
    browser.until(".detail h2", key);
    browser.until(".detail pre", "\"<b>o</b>\"");
    browser.until(".detail .message", "\"amount\": 10");
    assert_eq!(browser.read("String(document.querySelectorAll('img, pre b').length)"), "0");
    browser.check_fit("durable-key");
}

#[tokio::test]
async fn the_page_turns_red_when_the_database_of_nodes_with_voters_is_down() {
    skip_without!(POSTGRES, CHROMEDRIVER);
    let mut server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::on(&server.url()) else { return };
    wallets.set("CLUSTER_ROSTER", "a").set("WALLET_STORE", &server.url()).start(&["a"]).await;
    let browser = Browser::start();
    browser.open(&format!("http://{}/", wallets.admin("a")));
    browser.until("#shards", "none without an owner");
    server.crash();
    browser.until_headline("No shard of accounts has an owner");
    assert_eq!(browser.read("document.body.dataset.level"), "bad");
    browser.until(".events", "shards of accounts have no owner");
    browser.check_fit("durable-outage");
}

#[tokio::test]
async fn the_page_turns_red_when_the_database_of_replicas_is_down() {
    skip_without!(POSTGRES, CHROMEDRIVER);
    let mut server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::on(&server.url()) else { return };
    wallets.start(&["a", "b"]).await;
    let browser = Browser::start();
    browser.open(&format!("http://{}/", wallets.admin("a")));
    browser.until("#shards", "none without an owner");
    server.crash();
    browser.until(".events", "shards of accounts have no owner");
    assert_eq!(browser.read("document.body.dataset.level"), "bad");
    browser.until("#headline", "store");
    browser.check_fit("durable-outage-replicas");
}

#[tokio::test]
async fn a_wallet_moves_from_sqlite_to_postgres_and_to_more_shards() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::as_in_guide() else { return };
    wallets.start(&["a"]).await;
    wallets.follow("The program `cluster-durable`", 0).await.unwrap();
    let name = |number: u32| format!("account {}", number % 40);
    let replies = Vec::from_iter((0..40).map(|number| wallets.apply(&name(number), "first", &deposit(1_000))));
    for number in 0..40 {
        wallets.apply(&name(number), "transfer", &transfer(&name(number + 1), number));
    }
    within(TIMEOUT, || has(wallets.shell("cluster durable messages accounts --json")?, "\"count\":0,"));
    for number in 0..40 {
        wallets.apply(&name(number), "hold", &json!({ "hold": { "amount": 500, "seconds": 12 } }));
    }

    wallets.set("NEW_URL", &server.url()).set("WALLET_SHARDS", "128");
    let said = wallets.follow("Moving a group", 0).await.unwrap();
    has(said, "imported accounts into 128 shards: 40 states, 240 rows of remembered ids, 40 messages and timers")
        .unwrap();
    within(TIMEOUT, || has(wallets.shell("cluster durable groups")?, "128/128"));
    for (number, reply) in (0..).zip(replies) {
        assert_eq!(wallets.apply(&name(number), "first", &deposit(1_000)), reply);
    }
    server.until("SELECT count(*) FROM durable_messages", "0").await.unwrap();
    for number in 0..40 {
        assert_eq!(wallets.balance(&name(number)), u64::from(1_000 - number + (number + 39) % 40));
    }
    wallets.set("DATABASE_URL", "sqlite:durable.db");
    has(wallets.follow("Removing a group", 0).await.unwrap(), "removed accounts: 40 states").unwrap();
}
