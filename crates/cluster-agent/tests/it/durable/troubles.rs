//! In each kind of trouble, the page and the commands lead to the cause.

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde_json::json;

use super::output::ODD_KEYS;
use super::payouts::{BrokenProvider, declining, pay_rent};
use super::wallets::Wallets;
use super::{UNDECODABLE, deposit};
use crate::admin::get;
use crate::agent::{TIMEOUT, cluster_command, has, within};
use crate::page::Browser;

fn page_of(wallets: &Wallets, node: &str) -> Browser {
    let browser = Browser::start();
    browser.open(&format!("http://{}/", wallets.admin(node)));
    browser
}

/// Waits for a button with these words, and clicks it.
fn click(browser: &Browser, inside: &str, words: &str) {
    let buttons = format!("[...document.querySelectorAll('{inside} button')]");
    let script = format!(
        "{buttons}.filter(it => it.textContent === {}).slice(0, 1).map(it => it.click() ?? 'done')[0]",
        json!(words)
    );
    within(TIMEOUT, || has(browser.read(&script), "done").map_err(|_absent| format!("no button {words}")));
}

/// The names of the figures whose plots show errors.
fn plotted_errors(browser: &Browser) -> String {
    browser
        .read("[...document.querySelectorAll('.figures div:has([data-errors] i) dt')].map(it => it.textContent).join()")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_page_leads_from_a_failing_provider_to_its_payouts_and_can_change_nothing() {
    skip_without!(CHROMEDRIVER);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    let provider = BrokenProvider::start().await;
    wallets.set("WALLET_PROVIDER", &provider.url).start(&["a", "b", "c"]).await;
    let browser = page_of(&wallets, "a");
    (0..24).for_each(|number| pay_rent(&wallets, &format!("tenant-{number}")));
    browser.until(
        "#headline .problems",
        "payouts has 24 failing messages: the handler failed: the provider has answered 500",
    );
    let lines = browser.read("[...document.querySelectorAll('#headline summary')].map(it => it.textContent).join()");
    assert_eq!(lines.matches("the provider").count(), 1, "{lines}");
    within(TIMEOUT, || has(plotted_errors(&browser), "Message errors"));
    click(&browser, "#headline", "List");
    browser.until(".detail", "24 messages in all");
    browser.check_fit("trouble-provider");
    click(&browser, ".detail", "Next page");
    browser.until(".detail .message", "/rent");
    browser.read("document.querySelector('.detail .message button').click()");
    browser.until(".detail h2", "/rent");
    browser.until(".detail .message", "\"amount\": 60");

    let post = json!({ "method": "POST", "headers": { "content-type": "application/json" }, "body": declining("k/r").to_string() });
    let send = format!("fetch('layers/durable/ask', {post}).then(answer => String(answer.status))");
    assert_eq!(browser.read(&send), "403");
    let query = format!("new URLSearchParams({})", declining("k/r"));
    assert_eq!(
        browser.read(&format!("fetch('layers/durable/ask?' + {query}).then(answer => String(answer.status))")),
        "404"
    );

    let mut command = cluster_command();
    command
        .args(["page", "--data", "--at=127.0.0.1:0", "--admin", &wallets.admin("a")])
        .stdout(std::process::Stdio::piped());
    wallets.processes.spawn("page", &mut command.into()).unwrap();
    let line = wallets.processes.first_line("page").await.unwrap();
    browser.open(line.split(' ').rfind(|word| word.starts_with("http://")).unwrap());
    click(&browser, "#headline", "List");
    browser.until(".detail", "24 messages in all");
    assert_eq!(browser.read(&send), "403");
    assert!(!wallets.logs().contains("an operator"));
}

#[tokio::test]
async fn an_operators_page_names_a_failing_key_only_with_the_flag_for_data() {
    skip_without!(SQLITE);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    wallets.sqlite(&format!("INSERT INTO durable_states SELECT id, 'bob@x', x'{UNDECODABLE}' FROM durable_groups"));
    wallets.try_balance("bob@x").unwrap_err();
    for (name, flag) in [("plain", None), ("data", Some("--data"))] {
        let mut command = cluster_command();
        command.args(["page", "--at=127.0.0.1:0", "--admin", &wallets.admin("a")]).args(flag);
        command.stdout(std::process::Stdio::piped());
        wallets.processes.spawn(name, &mut command.into()).unwrap();
        let line = wallets.processes.first_line(name).await.unwrap();
        let url = line.split(' ').find_map(|word| word.strip_prefix("http://")).unwrap();
        let (addr, secret) = url.split_once('/').unwrap();
        for path in ["healthz", "layers/durable"] {
            let (_, answer) = get(addr, &format!("/{secret}{path}"));
            assert!(answer.contains("durable_key_fails"), "{answer}");
            assert_eq!(answer.contains("bob@x"), flag.is_some(), "{answer}");
        }
    }
}

#[tokio::test]
async fn the_page_plots_failing_requests_and_lists_keys_that_open_and_refresh() {
    skip_without!(SQLITE, CHROMEDRIVER);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    wallets.sqlite(&format!("INSERT INTO durable_states SELECT id, 'bob', x'{UNDECODABLE}' FROM durable_groups"));
    for (amount, key) in (1..).zip(ODD_KEYS) {
        wallets.apply(key, "1", &deposit(amount));
    }
    let browser = page_of(&wallets, "a");
    within(TIMEOUT, || {
        wallets.try_balance("bob").unwrap_err();
        has(plotted_errors(&browser), "Request errors")
    });
    browser.until("#headline .problems", "a request for the key \"bob\" failed");
    click(&browser, ".views", "Keys");
    click(&browser, "#keys", "accounts");
    let listed = wallets.shell("cluster durable keys accounts --quoted").unwrap();
    browser.until(".stored", &listed.replace('\n', ""));
    browser.check_fit("trouble-requests");

    click(&browser, ".stored", "a b");
    browser.until(".detail pre", "\"balance\": 6,");
    wallets.apply("a b", "2", &deposit(10));
    browser.until(".detail pre", "\"balance\": 16,");
    click(&browser, ".detail", "Back");
    browser.until(".stored", "bob");
    let submit = |form: &str, text: &str| {
        browser.read(&format!(
            "document.querySelector('{form} input').value = {}, document.querySelector('{form} form').requestSubmit()",
            json!(text)
        ));
    };
    submit(".detail", "none");
    browser.until(".detail", "No such key has a state");
    submit("#durable", listed.lines().last().unwrap());
    browser.until(".detail pre", "\"balance\": 9,");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_the_database_down_the_cause_comes_first_and_counts_are_unknown() {
    skip_without!(POSTGRES, CHROMEDRIVER);
    let mut server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::on(&server.url()) else { return };
    let provider = BrokenProvider::start().await;
    wallets.set("WALLET_PROVIDER", &provider.url).start(&["a"]).await;
    pay_rent(&wallets, "ann");
    let browser = page_of(&wallets, "a");
    browser.until("#headline", "the provider has answered 500");
    server.crash();
    browser.until_headline("a is not ready: the store has not renewed");
    browser.until("#durable", "BacklogunknownFailing messagesunknownOldest messageunknown");
    browser.until(".events", "shards of payouts have no owner");
    click(&browser, "#durable", "Failing messages");
    browser.until(".detail .story", "store");
    browser.check_fit("trouble-outage");
    let groups = wallets.shell("cluster durable groups").unwrap();
    let row = groups.lines().find(|line| line.starts_with("payouts")).unwrap();
    assert!(row.replace(' ', "").ends_with("???") && groups.contains("reports: the store has not renewed"), "{groups}");
    let doctor = wallets.shell("cluster doctor").unwrap_err();
    assert!(doctor.find("the store has not renewed").unwrap() < doctor.find("ann/rent").unwrap(), "{doctor}");

    let late = wallets.launch("late").await;
    for line in ["state accounts ann", "groups"] {
        let line = format!("cluster durable {line} --admin {late}");
        within(TIMEOUT, || has(wallets.shell(&line).unwrap_or_else(|said| said), "waits for its store"));
    }
    browser.open(&format!("http://{late}/"));
    browser.until_headline("waits for its store");
    browser.check_fit("trouble-start");
}

#[tokio::test]
async fn the_page_blames_a_locked_table_on_the_store() {
    skip_without!(POSTGRES, CHROMEDRIVER);
    let server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::on(&server.url()) else { return };
    wallets.start(&["a"]).await;
    let browser = page_of(&wallets, "a");
    browser.until("#durable", "Backlog0");
    let mut psql = server.program("psql");
    wallets.processes.spawn("lock", psql.args(["-c", "BEGIN; LOCK durable_messages; SELECT pg_sleep(90)"])).unwrap();
    browser.until_headline("Calls to the store fail");
    browser.until("#headline .note", "lock");
    browser.until("#durable", "Backlogunknown");
    within(TIMEOUT, || has(plotted_errors(&browser), "Store errors"));
    browser.check_fit("trouble-lock");
}
