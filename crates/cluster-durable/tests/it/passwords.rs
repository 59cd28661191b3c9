//! A password that changes, and errors that tell their cause.

use std::sync::{Arc, Mutex};

use cluster_durable::Settings;
use cluster_durable::store::{self, Now, Options, Store, StoreError, StoreErrorKind};
use cluster_manager::pool::identity::internal::display_chain;
use futures_util::future::try_join_all;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{S, append};
use crate::node::Node;
use crate::postgres::until;

async fn server() -> Postgres {
    let mut server = Postgres::new().await.unwrap();
    // Before PostgreSQL 14, the default is MD5, with which no login by SCRAM succeeds.
    server.options.push("--password_encryption=scram-sha-256".into());
    server.write("data/pg_hba.conf", "local all app scram-sha-256\nlocal all all trust\n").unwrap();
    server.restart().await.unwrap();
    server.sql("CREATE USER app SUPERUSER PASSWORD 'first'").await.unwrap();
    server
}

async fn change_password(server: &Postgres, password: &str) {
    server.sql(&format!("ALTER USER app PASSWORD '{password}'")).await.unwrap();
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'").await.unwrap();
}

async fn is_refused(store: &dyn Store) -> bool {
    let outcome = store.open("g", 1, 0).await;
    outcome.is_err_and(|error| StoreError::find(&error).unwrap().kind() == StoreErrorKind::Login)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_new_password_is_read_from_a_file_or_a_callback_and_an_old_one_is_seldom_tried() {
    skip_without!(POSTGRES);
    let server = server().await;
    let current = Arc::new(Mutex::new(String::new()));
    let publish = |password: &str| {
        server.write("plain", format!("\u{feff}{password}\r\n")).unwrap();
        let escaped = password.replace(':', "\\:");
        server.write("table", format!("# All.\r\n*:*:*:other:x\r\n*:5432:postgres:app:{escaped}\r\n")).unwrap();
        password.clone_into(&mut current.lock().unwrap());
    };
    publish("first");
    let (url, dir) = (format!("{}&user=app", server.url()), server.host().display());
    let asked = Arc::clone(&current);
    let callback = Options::default().password(move || std::future::ready(Ok(asked.lock().unwrap().clone())));
    let stores = [
        store::connect(&format!("{url}&password_file={dir}/plain")).await.unwrap(),
        store::connect(&format!("{url}&passfile={dir}/table")).await.unwrap(),
        store::connect_with(&url, callback).await.unwrap(),
    ];

    change_password(&server, "sec:ond").await;
    let began = tokio::time::Instant::now();
    for store in &stores {
        until(async || is_refused(&**store).await).await;
        for _ in 0..200 {
            assert!(is_refused(&**store).await);
        }
    }
    let logins = std::fs::read_to_string(server.host().join("log")).unwrap().matches("authentication failed").count();
    let allowed = stores.len() * (2 + began.elapsed().as_secs() as usize);
    assert!((stores.len()..=allowed).contains(&logins), "{logins} logins in {:?}", began.elapsed());

    publish("sec:ond");
    for store in &stores {
        store.open("g", 1, 0).await.unwrap();
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_node_serves_on_its_open_connection_after_the_password_has_changed_and_health_names_the_login() {
    skip_without!(POSTGRES);
    let server = server().await;
    let store = store::connect(&format!("{}&user=app&password=first", server.url())).await.unwrap();
    server.sql("ALTER USER app PASSWORD 'second'").await.unwrap();
    let node = Node::start(store, Settings::default()).await;
    until(async || {
        let write = async |key: u32| node.texts.ask(&key.to_string(), vec![append("x")], 30 * S).await;
        try_join_all((0..40).map(write)).await.unwrap();
        assert_eq!(node.problem("durable_store_fails").await, None);
        node.problem("durable_store_hindered").await.is_some_and(|it| it.contains("password authentication failed"))
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn calls_share_the_open_connection_whatever_fails_a_new_one_until_that_is_mended() {
    skip_without!(POSTGRES);
    let server = server().await;
    let url = format!("{}&user=app&password_file={}/plain", server.url(), server.host().display());
    for (change, file, words) in [
        ("ALTER USER app PASSWORD 'second'", &b"first"[..], "password authentication failed"),
        ("ALTER USER app NOLOGIN", b"first", "is not permitted to log in"),
        ("", b"", "is empty"),
    ] {
        server.write("plain", "first").unwrap();
        let store = store::connect(&url).await.unwrap();
        let hindrance_after_calls = async || {
            try_join_all((0..20).map(|_| store.find("g"))).await.unwrap();
            store.poll(&[], Now::at(0)).await.unwrap().hindrance
        };
        server.sql(change).await.unwrap();
        server.write("plain", file).unwrap();
        until(async || hindrance_after_calls().await.is_some_and(|it| it.contains(words))).await;

        server.sql("ALTER USER app LOGIN PASSWORD 'third'").await.unwrap();
        server.write("plain", "third").unwrap();
        until(async || hindrance_after_calls().await.is_none()).await;

        change_password(&server, "first").await;
        until(async || is_refused(&*store).await).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_password_file_is_read_as_any_editor_saves_it_and_is_named_if_it_is_wrong() {
    skip_without!(POSTGRES);
    let server = server().await;
    let utf16 = |text: &str| Vec::from_iter(format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes));
    for (option, content, complaint) in [
        ("password_file", b"first\r".to_vec(), None),
        ("password_file", utf16("first"), None),
        ("passfile", b"# All.\r*:*:*:app:first\r".to_vec(), None),
        ("passfile", utf16("*:*:*:app:first"), None),
        ("password_file", Vec::new(), Some("saved\" is empty")),
        ("password_file", b"first \n".to_vec(), Some("saved\", with any spaces")),
        ("passfile", b"*:*:*:app:first \n".to_vec(), Some("saved\", with any spaces")),
    ] {
        server.write("saved", &content).unwrap();
        let url = format!("{}&user=app&{option}={}/saved", server.url(), server.host().display());
        match (store::connect(&url).await.map(drop), complaint) {
            (Ok(()), None) => {}
            (Err(error), Some(words)) if display_chain(&error).contains(words) => {}
            (outcome, _) => panic!("{option} with {content:?}: {outcome:?}"),
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_program_can_tell_the_causes_of_a_failed_start_apart() {
    skip_without!(POSTGRES);
    let mut server = server().await;
    server.sql("CREATE USER guest; REVOKE CREATE ON SCHEMA public FROM PUBLIC").await.unwrap();
    let base = server.url();
    let cause = async |options: &str| {
        let error = store::connect(&format!("{base}&{options}")).await.err().unwrap();
        let cause = StoreError::find(&error).unwrap();
        (cause.kind(), cause.code().map(str::to_owned))
    };
    for (options, kind, code) in [
        ("user=app&password=wrong", StoreErrorKind::Login, Some("28P01")),
        ("user=app&passfile=/missing", StoreErrorKind::Login, None),
        ("dbname=missing", StoreErrorKind::Invalid, Some("3D000")),
        ("colour=red", StoreErrorKind::Invalid, None),
        ("user=guest", StoreErrorKind::Denied, Some("42501")),
        ("options=--default_transaction_read_only%3Don", StoreErrorKind::ReadOnly, None),
        ("port=1", StoreErrorKind::Unreachable, None),
    ] {
        assert_eq!(cause(options).await, (kind, code.map(str::to_owned)), "{options}");
    }
    // Without `hot_standby`, a standby never ends its start.
    server.crash();
    server.write("data/standby.signal", "").unwrap();
    let mut starting = server.program("postgres");
    starting
        .args(["--hot_standby=off", "--listen_addresses=", "-k"])
        .arg(server.host())
        .stderr(std::process::Stdio::null());
    let mut starting = starting.kill_on_drop(true).spawn().unwrap();
    until(async || cause("").await == (StoreErrorKind::Unavailable, Some("57P03".into()))).await;
    server.program("pg_ctl").args(["stop", "--silent", "--mode=immediate"]).status().await.unwrap();
    starting.wait().await.unwrap();
}
