//! What the wallet makes of a token, a URL and a provider, or of their absence.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use axum::Json;
use axum::http::StatusCode;
use cluster_durable::store;
use cluster_manager::Token;
use outside_tools::postgres::Postgres;
use outside_tools::processes::{Processes, Signal};
use outside_tools::skip_without;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::process::Command;

fn wallet(processes: &Processes, variables: &[(&str, &str)]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_wallet"));
    command.args(["serve", "--http=127.0.0.1:0"]).current_dir(processes.dir()).stdout(Stdio::piped());
    command.env_clear().env("CLUSTER_RUNTIME_DIR", processes.dir()).envs(variables.iter().copied());
    command
}

/// Makes the store of a service that has run before, and so needs no `init`.
async fn create_group(url: &str, name: &str) {
    store::connect(url).await.unwrap().open(name, wallet::SHARDS, 1).await.unwrap();
}

fn url_of(processes: &Processes, file: &str) -> String {
    format!("sqlite:{}", processes.dir().join(file).display())
}

async fn deposit(url: &str) -> String {
    call(url, "POST /accounts/a", r#"{"deposit":{"amount":5}}"#).await
}

async fn call(url: &str, request: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    let head = format!("{request} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn without_settings_two_processes_share_a_file_a_private_token_and_loopback() {
    for (variables, file) in [(&[][..], "durable.db"), (&[("DATABASE_URL", "\"sqlite://my db?mode=rwc\"")], "my db")] {
        let mut processes = Processes::new().unwrap();
        for name in ["a", "b"] {
            processes.spawn(name, &mut wallet(&processes, variables)).unwrap();
        }
        let urls = [processes.first_line("a").await.unwrap(), processes.first_line("b").await.unwrap()];
        assert!(
            deposit(&urls[0]).await.contains(r#""balance":5"#) && deposit(&urls[1]).await.contains(r#""balance":10"#)
        );
        let token = std::fs::metadata(processes.dir().join(format!("{file}.token"))).unwrap();
        assert_eq!(token.permissions().mode() & 0o777, 0o600);
        assert!(processes.log("a").unwrap().contains("listens on 127.0.0.1:"), "{:?}", processes.log("a"));

        let socket = processes.dir().join(format!("cluster-{}/admin", std::os::unix::fs::MetadataExt::uid(&token)));
        let (mut admin, mut members) = (UnixStream::connect(socket).await.unwrap(), String::new());
        admin.write_all(b"GET /members HTTP/1.0\r\nhost: localhost\r\n\r\n").await.unwrap();
        admin.read_to_string(&mut members).await.unwrap();
        for name in ["a", "b"] {
            assert!(members.contains(&format!("local-{}", processes.pid(name).unwrap())), "{members}");
        }
        processes.signal("a", Signal::TERM).unwrap();
        assert!(processes.wait("a").await.unwrap().success());
        assert!(deposit(&urls[1]).await.contains(r#""balance":15"#));
    }
}

#[tokio::test]
async fn replicas_that_start_together_with_one_host_name_form_a_cluster_and_one_keeps_the_name() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let (token, url) = (Token::generate().unwrap().reveal(), server.url());
    create_group(&url, wallet::GROUP).await;
    let variables = [("CLUSTER_TOKEN", token.as_str()), ("DATABASE_URL", &url), ("CLUSTER_BIND", "127.0.0.1:0")];
    let mut processes = Processes::new().unwrap();
    for name in ["a", "b", "c"] {
        processes.spawn(name, &mut wallet(&processes, &variables)).unwrap();
    }
    for (name, balance) in [("a", 5), ("b", 10), ("c", 15)] {
        let answer = deposit(&processes.first_line(name).await.unwrap()).await;
        assert!(answer.contains(&format!(r#""balance":{balance}"#)), "{answer}");
    }
    server.until("SELECT count(*) FROM durable_nodes", "3").await.unwrap();
    let host = server.sql("SELECT min(name) FROM durable_nodes").await.unwrap();
    let suffixed = format!("SELECT count(DISTINCT name) FROM durable_nodes WHERE name LIKE '{host:.52}-________'");
    assert_eq!(server.sql(&suffixed).await.unwrap(), "2");

    // A name that the user has given never changes.
    processes.spawn("named", wallet(&processes, &variables).env("CLUSTER_NAME", &host)).unwrap();
    assert_eq!(processes.wait("named").await.unwrap().code(), Some(1));
    assert!(processes.log("named").unwrap().contains("is taken"));

    // Nor does that of a replica of another cluster.
    let other_token = Token::generate().unwrap().reveal();
    processes.spawn("other", wallet(&processes, &variables).env("CLUSTER_TOKEN", other_token)).unwrap();
    processes.first_line("other").await.unwrap();
    server.until(&format!("SELECT count(*) FROM durable_nodes WHERE name = '{host}'"), "2").await.unwrap();
    assert_eq!(server.sql(&suffixed).await.unwrap(), "2");
    processes.check_alive().unwrap();
}

#[tokio::test]
async fn a_node_with_a_token_stays_unready_on_a_wrong_path_and_in_the_store_of_another_group() {
    let token = Token::generate().unwrap().reveal();
    let voters = [("WALLET_ARBITER", "voters"), ("CLUSTER_ROSTER", "a"), ("CLUSTER_STATE", "a.json")];
    for variables in [&[][..], &voters] {
        for (file, reason) in [("typo.db", "the file does not exist"), ("orders.db", "it has neither this group")] {
            let mut processes = Processes::new().unwrap();
            create_group(&url_of(&processes, "orders.db"), "orders").await;
            let mut command = wallet(&processes, variables);
            command.envs([("CLUSTER_TOKEN", token.as_str()), ("CLUSTER_NAME", "a"), ("CLUSTER_BIND", "127.0.0.1:0")]);
            processes.spawn("a", command.env("DATABASE_URL", format!("sqlite:{file}"))).unwrap();
            let answer = call(&processes.first_line("a").await.unwrap(), "GET /readyz", "").await;
            let log = processes.log("a").unwrap();
            assert!(log.contains(reason) && log.contains("`cluster-durable init`"), "{log}");
            assert!(answer.starts_with("HTTP/1.0 503"), "{answer}");
            assert!(!processes.dir().join("typo.db").exists());
            let orders = store::connect(&url_of(&processes, "orders.db")).await.unwrap();
            assert_eq!(orders.find(wallet::GROUP).await.unwrap(), None);
        }
    }
}

#[tokio::test]
async fn a_machine_without_the_advertised_network_exits_and_says_what_it_has() {
    let token = Token::generate().unwrap().reveal();
    let variables =
        [("CLUSTER_TOKEN", token.as_str()), ("DATABASE_URL", "sqlite:a.db"), ("CLUSTER_BIND", "127.0.0.1:0")];
    for (advertise, words) in [
        ("10.0.0.0/8", "no address in the network 10.0.0.0/8, but on [127.0.0.1 (lo"),
        ("127.0.0.2/31", "no address in the network"),
        ("::/0", "no address in the network"),
        ("wg9", "no address of an interface named wg9"),
        ("fd00::1:7946", "write the address in brackets"),
        ("10.0.0.0/33", "give an IP address with or without a port"),
        ("10.0.0", "give an IP address with or without a port"),
        (&token, "give an IP address with or without a port"),
    ] {
        let mut processes = Processes::new().unwrap();
        processes.spawn("a", wallet(&processes, &variables).env("CLUSTER_ADVERTISE", advertise)).unwrap();
        assert_eq!(processes.wait("a").await.unwrap().code(), Some(2));
        let error = processes.log("a").unwrap();
        assert!(error.contains("CLUSTER_ADVERTISE") && error.contains(words) && !error.contains(&token), "{error}");
    }
}

#[tokio::test]
async fn a_payout_is_repeated_under_its_own_key_and_a_declined_one_is_refunded() {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    let pay = move |Json(payment): Json<Value>| {
        let mut seen = seen.lock().unwrap();
        seen.push(payment["idempotency_key"].as_str().unwrap().to_owned());
        std::future::ready([StatusCode::BAD_GATEWAY, StatusCode::OK, StatusCode::PAYMENT_REQUIRED][seen.len() - 1])
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let provider = format!("http://{}/pay", listener.local_addr().unwrap());
    let mut processes = Processes::new().unwrap();
    processes.spawn("a", &mut wallet(&processes, &[("WALLET_PROVIDER", &provider)])).unwrap();
    let url = processes.first_line("a").await.unwrap();
    let show = async |query: String| {
        let answer = call(&url, &format!("GET /accounts/a{query}"), "").await;
        serde_json::from_str::<Value>(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let customer = async {
        deposit(&url).await;
        let settle = r#"{"settle":{"reference":"rent","is_paid":false}}"#;
        assert!(call(&url, "POST /accounts/a", settle).await.contains("403 Forbidden"));
        for reference in ["rent", "tax"] {
            let payout = format!(r#"{{"payout":{{"reference":"{reference}","amount":2}}}}"#);
            assert!(call(&url, "POST /accounts/a", &payout).await.contains("done"));
            let mut account = show(String::new()).await;
            if account.get("payouts").is_some() {
                account = show(format!("?unless={}", account["revision"])).await;
            }
            assert!(account["balance"] == 3 && account.get("payouts").is_none(), "{account}");
        }
    };
    tokio::select! {
        biased;
        () = customer => assert_eq!(*calls.lock().unwrap(), ["a/rent", "a/rent", "a/tax"]),
        ended = axum::serve(listener, axum::Router::new().fallback(pay)).into_future() => panic!("{ended:?}"),
    }
}

#[tokio::test]
async fn half_of_the_settings_is_an_error_that_creates_nothing() {
    let token = Token::generate().unwrap().reveal();
    let server = "postgres://app:secret@127.0.0.1:1/app";
    for (variables, words) in [
        (&[("CLUSTER_TOKEN", token.as_str())][..], "DATABASE_URL is missing"),
        (&[("CLUSTER_TOKEN", &token), ("DATABASE_URL", " \"\"")], "DATABASE_URL is missing"),
        (&[("CLUSTER_TOKEN_FILE", "token")], "DATABASE_URL is missing"),
        (&[("DATABASE_URL", "sqlite:wallet.db # the store")], "has a comment"),
        (&[("DATABASE_URL", server)], "CLUSTER_TOKEN is missing"),
        (&[("DATABASE_URL", server), ("CLUSTER_TOKEN", "")], "CLUSTER_TOKEN is missing"),
        (&[("DATABASE_URL", server), ("CLUSTER_TOKEN", "secret")], "CLUSTER_TOKEN: it is not a token"),
        (&[("DATABASE_URL", "mysql://app:secret@127.0.0.1/app"), ("CLUSTER_TOKEN", &token)], "must be `postgres://"),
    ] {
        let processes = Processes::new().unwrap();
        let output = wallet(&processes, variables).output().await.unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(words) && !error.contains("secret"), "{error}");
        assert_eq!(std::fs::read_dir(processes.dir()).unwrap().count(), 0);
    }
}

/// Runs a wallet that has a token and this settings file for one deposit. Returns the reply and the log.
async fn deposit_with_settings(processes: &mut Processes, settings: &str, variables: &[(&str, &str)]) -> [String; 2] {
    std::fs::write(processes.dir().join("cluster.toml"), format!("bind = '127.0.0.1:0'\n{settings}")).unwrap();
    let mut command = wallet(processes, variables);
    command.env("CLUSTER_CONFIG", "cluster.toml").env("CLUSTER_TOKEN", Token::from_bytes([7; 32]).reveal());
    processes.spawn("a", &mut command).unwrap();
    let reply = deposit(&processes.first_line("a").await.unwrap()).await;
    processes.signal("a", Signal::TERM).unwrap();
    processes.wait("a").await.unwrap();
    [reply, processes.log("a").unwrap()]
}

const OWN_VOTER: &str = "name = 'a'\nroster = ['a']\nstate = 'a.json'";

#[tokio::test]
async fn a_settings_file_creates_no_file_beside_a_url() {
    let url = ("DATABASE_URL", "sqlite:chosen.db");
    for (settings, variables) in [
        ("zone = 'a'", &[url][..]),
        ("", &[url, ("CLUSTER_STATE", "a.json")]),
        (OWN_VOTER, &[url, ("WALLET_ARBITER", "voters")]),
    ] {
        let mut processes = Processes::new().unwrap();
        create_group(&url_of(&processes, "chosen.db"), wallet::GROUP).await;
        let [reply, log] = deposit_with_settings(&mut processes, settings, variables).await;
        assert!(!processes.dir().join("wallet.db").exists(), "{log}");
        assert!(reply.contains(r#""balance":5"#), "{reply}\n{log}");
    }
}

#[tokio::test]
async fn an_existing_file_of_voters_is_served_with_a_warning_if_the_url_names_another_store() {
    let mut processes = Processes::new().unwrap();
    create_group(&url_of(&processes, "wallet.db"), wallet::GROUP).await;
    let [_, log] = deposit_with_settings(&mut processes, OWN_VOTER, &[("DATABASE_URL", "sqlite:./wallet.db")]).await;
    assert!(!log.contains("DATABASE_URL"), "{log}");
    let url = format!("postgres://app:s3cret@/app?host={}", processes.dir().display());
    let [reply, log] = deposit_with_settings(&mut processes, OWN_VOTER, &[("DATABASE_URL", &url)]).await;
    assert!(reply.contains(r#""balance":10"#), "{reply}\n{log}");
    let names_both = |line: &str| ["WARN", "wallet.db", "DATABASE_URL"].iter().all(|word| line.contains(word));
    assert!(log.lines().any(names_both) && !log.contains("s3cret"), "{log}");
}
