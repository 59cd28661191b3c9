//! The routes below `/layers`, `cluster durable`, and the program `cluster-durable`, beside a wallet.

use std::net::TcpListener;
use std::time::Duration;

use outside_tools::wait;
use serde_json::{Value, json};

use super::transcript::Transcript;
use crate::admin::{get, http};
use crate::agent::{TIMEOUT, has, within};
use crate::durable::wallets::{self, Wallets};

const ROUTES: &str = "/layers/durable";

const READS: [&str; 12] = [
    "/keys",
    "/keys?group=nobody",
    "/keys?group=accounts&prefix=&after=a&limit=1",
    "/keys?group=payouts&state=%22InDoubt%22",
    "/keys?group=payouts&state=no-json",
    "/keys?group=payouts&state=%22Misspelt%22",
    "/state?group=accounts&key=ann",
    "/state?group=accounts&key=damaged",
    "/state?group=accounts&key=nobody",
    "/messages?group=accounts&key=ann&limit=1",
    "/messages?group=accounts&key=ann&only=due",
    "/messages?group=accounts&key=damaged&only=failing",
];

/// The record of a payout in doubt: version 1, revision 1, and `"InDoubt"` in MessagePack.
const IN_DOUBT: &str = concat!("00000001", "0000000000000001", "a7496e446f756274");

const DECLINE: &str = r#"{"settle": {"is_paid": false}}"#;

/// What an operator asks in this order, each as a description, a group, a key, an id and a request.
const ASKS: [(&str, &str, &str, &str, &str); 5] = [
    ("a settlement", "payouts", "ann/rent", "1", DECLINE),
    ("a reused id", "payouts", "ann/rent", "1", r#"{"settle": {"is_paid": true}}"#),
    ("a rejected request", "payouts", "ann/rent", "2", DECLINE),
    ("a request of another form", "payouts", "ann/rent", "3", r#"{"settle": 1}"#),
    ("a request that is not allowed", "accounts", "ann", "4", r#"{"deposit": {"amount": 1}}"#),
];

/// `ID` names the next timer of `ann`, and `DECLINE` is [`DECLINE`].
const COMMANDS: [&str; 20] = [
    "groups --json",
    "keys accounts --limit 1 --json",
    "keys nobody",
    r#"keys payouts --state '"InDoubt"' --json"#,
    "keys payouts --state no-json",
    r#"keys payouts --state '"Misspelt"'"#,
    r#"keys payouts --state '"Paid"'"#,
    "state accounts ann --json",
    r#"state accounts '"\u{61}nn"' --quoted > shown"#,
    "state accounts damaged",
    "state accounts nobody",
    "messages accounts --failing --limit 2 --json",
    "retry accounts ann $ID --json",
    "retry accounts ann $ID --ignore-unknown-fields --json",
    "drop accounts ann $ID --json",
    "drop accounts nobody $ID",
    r#"ask payouts ann/gas "$DECLINE" --id 1 --json"#,
    r#"ask payouts ann/gas "$DECLINE" --id 1"#,
    r#"ask payouts ann/gas "$DECLINE" --id 2"#,
    r#"ask payouts ann/gas "$DECLINE""#,
];

/// Run in this order, once the wallet has stopped.
const OF_TOOL: [&str; 62] = [
    "--version",
    "--no-such-flag",
    "groups",
    "export accounts file",
    "export nobody file --keep-open",
    "export accounts file --keep-open",
    "reopen accounts",
    "export accounts last-state --close",
    "reopen accounts",
    "import file",
    "remove accounts",
    "remove accounts --yes --beside-others",
    "import - --shards 2 < file",
    "backup backup",
    "backup file",
    "backup - > piped",
    "verify backup",
    "verify file",
    "verify - < piped",
    "verify wallet.db",
    "import backup",
    "restore backup",
    "restore file --replace",
    "restore backup --replace",
    "restore - --store sqlite:restored.db < piped",
    "move",
    "move --shards accounts=0",
    "move --shards nobody=3",
    "undo-move --store sqlite:restored.db",
    "move --shards accounts=3",
    "undo-move",
    "move --to sqlite:restored.db",
    "move --to sqlite:undone.db --shards accounts=4 --shards payouts=1",
    "backup of-closed-store",
    "undo-move --to sqlite:restored.db",
    "undo-move --to sqlite:undone.db",
    "move --to sqlite:lost.db",
    "undo-move --target-is-lost --to sqlite:lost.db",
    "undo-move --target-is-lost",
    "move --to sqlite:last.db",
    "prune",
    "prune --yes",
    "prune --unchecked --yes",
    "move --store sqlite:last.db --to sqlite:checked.db",
    "prune --store sqlite:last.db --to sqlite:restored.db --yes",
    "prune --store sqlite:last.db --to sqlite:checked.db",
    "prune --store sqlite:last.db --to sqlite:checked.db --yes",
    "move --store sqlite:checked.db --to sqlite:emptied.db",
    "remove accounts --store sqlite:emptied.db --yes --beside-others",
    "move --store sqlite:checked.db --to sqlite:emptied.db",
    "undo-move --store sqlite:checked.db --to sqlite:emptied.db",
    "prune --store sqlite:checked.db --to sqlite:emptied.db --yes",
    "backup - --store sqlite:restored.db > with-errors 2>&1",
    "backup - --store sqlite:restored.db >> with-errors",
    "verify with-errors",
    "restore backup --replace --store sqlite:restored.db",
    "init --store sqlite:new.db",
    "init --store sqlite:restored.db",
    "init --store sqlite:restored.db --another-service",
    "init --store sqlite:nowhere/new.db",
    "init --store sqlite:emptied.db --recreate nobody",
    "init --store sqlite:emptied.db --recreate accounts",
];

/// If not, the test is reported as skipped.
pub(super) fn can_visit() -> bool {
    wallets::are_built() && !outside_tools::SQLITE.is_missing()
}

#[tokio::main(flavor = "current_thread")]
pub(super) async fn visit(transcript: &mut Transcript<'_>) {
    let mut wallets = Wallets::on_sqlite().expect("they are built");
    // With a provider, the wallet has the only group that takes an operator's requests. No payout is open, so it gets no call.
    let provider = TcpListener::bind("127.0.0.1:0").expect("a port");
    wallets.set("WALLET_PROVIDER", &format!("http://{}/pay", provider.local_addr().expect("an address")));
    wallets.set("DECLINE", DECLINE);
    wallets.start(&["a"]).await;
    fill(&wallets);
    groups(&wallets, transcript);
    routes(&wallets, transcript);
    for line in COMMANDS {
        wallets.set("ID", &next_id(&wallets, "ann"));
        command(&wallets, &format!("cluster durable {line}"), transcript);
    }
    wallets.stop().await;
    for line in OF_TOOL {
        command(&wallets, &format!("cluster-durable {line}"), transcript);
    }
}

/// Gives `ann` seven timers and two payouts in doubt, and `damaged` a message that fails.
fn fill(wallets: &Wallets) {
    apply(wallets, "deposit", &json!({ "deposit": { "amount": 100 } }));
    for hold in 0..7 {
        apply(wallets, &format!("hold {hold}"), &json!({ "hold": { "amount": 1, "seconds": 3_600 } }));
    }
    // Only what has failed can be retried. After a real failure, the next attempt might come before the retry.
    wallets.sqlite("UPDATE durable_messages SET failures = 1");
    wallets
        .sqlite("INSERT INTO durable_states SELECT id, 'damaged', x'00' FROM durable_groups WHERE name = 'accounts'");
    for key in ["ann/gas", "ann/rent"] {
        let row = format!("SELECT id, '{key}', x'{IN_DOUBT}' FROM durable_groups WHERE name = 'payouts'");
        wallets.sqlite(&format!("INSERT INTO durable_states {row}"));
    }
    apply(wallets, "transfer", &json!({ "transfer": { "to": "damaged", "amount": 1 } }));
    let failing = format!("{ROUTES}/messages?group=accounts&key=damaged&only=failing");
    within(TIMEOUT, || has(get(&wallets.admin("a"), &failing).1, r#""last_error":""#));
}

/// Rates, times and problems come late, so deposits go on until every field of the accounts has a value.
fn groups(wallets: &Wallets, transcript: &mut Transcript<'_>) {
    let deposit = &json!({ "deposit": { "amount": 100 } });
    let mut round = 0;
    let (answer, mut accounts) = wait::until_blocking(TIMEOUT, Duration::from_millis(50), || {
        round += 1;
        // A key is listed from two requests a second on, which a busy machine does not reach one at a time.
        std::thread::scope(|scope| {
            for caller in 0..16 {
                scope.spawn(move || apply(wallets, &format!("{round}/{caller}"), deposit));
            }
        });
        let answer = get(&wallets.admin("a"), ROUTES);
        let servers: Value = serde_json::from_str(&answer.1).expect("JSON");
        let mut groups = servers[0]["groups"].as_array().into_iter().flatten();
        let accounts = groups.find(|group| group["group"] == "accounts").filter(|group| is_filled(group));
        accounts.map(|accounts| (answer, accounts.clone())).ok_or_else(|| servers.to_string())
    });
    // On a slow machine, a window can pass before the first deposit.
    for windows in accounts["history"].as_object_mut().expect("an object").values_mut() {
        windows.as_array_mut().expect("an array").retain(is_filled);
    }
    transcript.answer(&format!("GET {ROUTES}"), answer);
    transcript.value("each of its groups", &accounts);
}

/// The store of a busy machine can be late. A command that is repeated with its id is applied once.
fn apply(wallets: &Wallets, id: &str, command: &Value) {
    within(TIMEOUT, || wallets.try_apply("ann", id, command).map(drop));
}

fn is_filled(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => items.iter().any(is_filled),
        Value::Object(fields) => fields.values().all(is_filled),
        _ => true,
    }
}

fn next_id(wallets: &Wallets, key: &str) -> String {
    wallets.messages(key)[0]["id"].as_str().expect("a message with an id").to_owned()
}

fn routes(wallets: &Wallets, transcript: &mut Transcript<'_>) {
    let admin = &wallets.admin("a");
    for route in READS {
        transcript.answer(&format!("GET {ROUTES}{route}"), get(admin, &format!("{ROUTES}{route}")));
    }
    let of_ann = format!("{ROUTES}/messages?group=accounts&key=ann");
    let page: Value = serde_json::from_str(&get(admin, &format!("{of_ann}&limit=1")).1).unwrap_or_default();
    for (name, value) in [("after", &page["next"]), ("id", &page["messages"][0]["id"])] {
        let (status, _) = get(admin, &format!("{of_ann}&{name}={}", value.as_str().unwrap_or_default()));
        transcript.note(format!("GET {of_ann}&{name}=VALUE => {status}"));
    }
    for (verb, key, id_of) in
        [("retry", "ann", "ann"), ("retry", "damaged", "damaged"), ("drop", "ann", "ann"), ("drop", "nobody", "ann")]
    {
        let body = json!({ "group": "accounts", "key": key, "id": next_id(wallets, id_of) }).to_string();
        let route = format!("{ROUTES}/{verb}");
        transcript.answer(&format!("POST {route} for {key}"), http(admin, "POST", &route, &body));
    }
    let mut post = |verb: &str, what: &str, body: Value| {
        let route = format!("{ROUTES}/{verb}");
        transcript.answer(&format!("POST {route} with {what}"), http(admin, "POST", &route, &body.to_string()));
    };
    let id = next_id(wallets, "ann");
    post("retry", "unknown_fields", json!({ "group": "accounts", "key": "ann", "id": id, "unknown_fields": "ignore" }));
    for (what, group, key, id, request) in ASKS {
        post("ask", what, json!({ "group": group, "key": key, "id": id, "request": request }));
    }
}

fn command(wallets: &Wallets, line: &str, transcript: &mut Transcript<'_>) {
    transcript.command(line, &wallets.run(line));
}
