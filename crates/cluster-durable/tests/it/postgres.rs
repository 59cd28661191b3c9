//! A real PostgreSQL: directly, over TLS, behind PgBouncer, and with a client that stops in mid-call.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::sync::Arc;

use cluster_durable::store::{self, Commit, Head, Heartbeat, Message, Position, Receipt, check_conformance};
use futures_util::future::try_join_all;
use outside_tools::openssl::Openssl;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use outside_tools::wait::{self, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use crate::fleet::{MS, S};
use crate::stores::{first_due, refusal};

pub(crate) const SOCKET: &str = ".s.PGSQL.5432";

pub(crate) async fn until(holds: impl AsyncFn() -> bool) {
    wait::until(60 * S, 20 * MS, async || ensure(holds().await, "the condition holds")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn postgres_is_created_once_conforms_outlasts_a_crash_and_refuses_a_newer_format() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    server.sql("ALTER DATABASE postgres SET synchronous_commit = off").await.unwrap();
    let url = server.url();
    let store = try_join_all((0..6).map(|_| store::connect(&url))).await.unwrap().remove(0);
    check_conformance(&*store).await.unwrap();
    let group = store.open("crash", 1, 0).await.unwrap();
    store.fence(group, 0, 7).await.unwrap();
    server.restart().await.unwrap();
    assert_eq!(store.fence(group, 0, 8).await.unwrap().token, 7);
    server.sql("UPDATE durable_format SET version = 2").await.unwrap();
    assert!(refusal(&url).await.contains("format 2"));
    let named = format!("PostgreSQL at {}: ", server.host().display());
    drop(server);
    until(async || store.fence(group, 0, 9).await.is_err()).await;
    let outage = store.fence(group, 0, 9).await.unwrap_err().to_string();
    assert!(outage.starts_with(&named), "{outage}");
}

#[tokio::test]
async fn a_heartbeat_waits_neither_for_the_locks_of_other_calls_nor_for_their_connections() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    let mut heartbeat = Heartbeat::default();
    (heartbeat.is_new, heartbeat.body, heartbeat.adopted) = (true, Some("body".into()), vec![group]);
    heartbeat.beat = 1;
    store.arbitrate(&heartbeat).await.unwrap();
    let mut psql = server.program("psql");
    let lock = "BEGIN; SELECT FROM durable_shards FOR UPDATE; SELECT pg_sleep(60)";
    let _holder = psql.args(["-Xqo/dev/null", "-c", lock]).kill_on_drop(true).spawn().unwrap();
    server.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1").await.unwrap();
    // The lock outlasts the test, so that each of these keeps its connection.
    server.sql("CREATE OR REPLACE FUNCTION durable_begin() RETURNS void LANGUAGE sql AS ''").await.unwrap();
    let beat = async {
        server.until("SELECT count(*) >= 3 FROM pg_stat_activity WHERE wait_event_type = 'Lock'", "t").await.unwrap();
        heartbeat.beat = 2;
        timeout(30 * S, store.arbitrate(&heartbeat)).await
    };
    tokio::select! {
        biased;
        _ = try_join_all((0..8).map(|_| store.fence(group, 0, 0))) => panic!("the fences did not wait"),
        ruling = beat => assert_eq!(ruling.unwrap().unwrap().previous, Some(1)),
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn erasures_do_not_deadlock_with_the_sweep_that_finishes_earlier_ones() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("g", 2, 0).await.unwrap();
    // The sweep goes by the keys' hashes, and so takes the key of shard 0 last.
    let mut keys = ["a", "b"];
    keys.sort_by_key(|key| std::cmp::Reverse(*blake3::hash(key.as_bytes()).as_bytes()));
    let erasure = |shard: u32, sequence: u64| {
        let mut commit = Commit::default();
        commit.shard = shard;
        commit.expected = sequence - 1;
        commit.head.sequence = sequence;
        commit.erased.insert(keys[shard as usize].into());
        commit
    };
    for (shard, key) in (0..).zip(keys) {
        let mut replies = erasure(shard, 1);
        // A commit empties 2,000 replies, and leaves the rest to the sweep.
        for id in (0..2_001).map(|number| format!("{key}{number}")) {
            replies.receipts.insert(id.clone().into(), Receipt { expires: 9, body: "reply".into() });
            replies.receipt_keys.insert(id.into(), key.into());
        }
        store.commit(group, &[replies.into()]).await.unwrap();
        store.commit(group, &[erasure(shard, 2).into()]).await.unwrap();
    }
    // Without a timeout for locks, both calls wait until the test lets them go on.
    server.sql("CREATE OR REPLACE FUNCTION durable_begin() RETURNS void LANGUAGE sql AS ''").await.unwrap();
    let mut psql = server.program("psql");
    let lock = "BEGIN; SELECT FROM durable_receipts WHERE shard = 0 FOR UPDATE; SELECT pg_sleep(600)";
    let _holder = psql.args(["-Xqo/dev/null", "-c", lock]).kill_on_drop(true).spawn().unwrap();
    let holder = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    server.until(&format!("SELECT count(*) {holder}"), "1").await.unwrap();
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let sweep = async {
        server.until(waiting, "1").await.unwrap();
        store.expire(group, &[0, 1], 100).await
    };
    let release = async {
        server.until(waiting, "2").await.unwrap();
        server.sql(&format!("SELECT pg_cancel_backend(pid) {holder}")).await.unwrap();
    };
    let both = [0, 1].map(|shard| Arc::new(erasure(shard, 3)));
    let (committed, swept, ()) = tokio::join!(store.commit(group, &both), sweep, release);
    committed.and(swept).unwrap();
    assert_eq!(server.sql("SELECT count(*), max(length(body)) FROM durable_receipts").await.unwrap(), "4002|0");
}

/// It pools transactions, at the port 6432 in the server's directory.
pub(crate) async fn start_pgbouncer(server: &Postgres) -> tokio::process::Child {
    start_pgbouncer_with(server, "default_pool_size = 2\nserver_reset_query_always = 1").await
}

pub(crate) async fn start_pgbouncer_with(server: &Postgres, more_settings: &str) -> tokio::process::Child {
    start_pgbouncer_as(server, "postgres", more_settings).await
}

/// The pooler logs in as `user`, whatever its clients say.
pub(crate) async fn start_pgbouncer_as(server: &Postgres, user: &str, more_settings: &str) -> tokio::process::Child {
    let dir = server.host().display();
    let settings = format!(
        "[databases]\npostgres = host={dir} user={user}\n[pgbouncer]\nunix_socket_dir = {dir}\nlisten_port = 6432\n\
         auth_type = any\npool_mode = transaction\n{more_settings}\n"
    );
    fs::write(server.host().join("pooler.ini"), settings).unwrap();
    let pooler = server.other_program("pgbouncer").args(["-q", "pooler.ini"]).kill_on_drop(true).spawn().unwrap();
    until(async || UnixStream::connect(server.host().join(".s.PGSQL.6432")).await.is_ok()).await;
    pooler
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn it_conforms_behind_pgbouncer_in_transaction_mode() {
    skip_without!(POSTGRES, PGBOUNCER);
    let server = Postgres::new().await.unwrap();
    let _pooler = start_pgbouncer(&server).await;
    // Both use the same two sessions, and the same names.
    for schema in ["", "&schema=staging"] {
        let store = store::connect(&format!("{}&port=6432{schema}", server.url())).await.unwrap();
        check_conformance(&*store).await.unwrap();
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn tls_checks_the_authority_and_the_name_and_never_falls_back() {
    skip_without!(POSTGRES, OPENSSL);
    let pki = Openssl::new();
    pki.root("ca", "ec:P-256");
    pki.root("other", "ec:P-256");
    pki.member("server", "ca", "ec:P-256", "DNS:localhost");
    let mut server = Postgres::new().await.unwrap();
    server.sql("SET password_encryption = 'scram-sha-256'; ALTER USER postgres PASSWORD 'se@cret'").await.unwrap();
    let rules = b"local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n".to_vec();
    for (name, bytes) in
        [("server.crt", pki.read("server.crt")), ("server.key", pki.read("server.key")), ("pg_hba.conf", rules)]
    {
        let path = server.host().join("data").join(name);
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        chown(&path, Some(server.host().metadata().unwrap().uid()), None).unwrap();
    }
    server.port = outside_tools::free_port().unwrap();
    let port = server.port;
    let url = |password: &str, host: &str, authority: &str| {
        format!("postgres://postgres:{password}@{host}:{port}/postgres?sslrootcert={}", pki.path(authority).display())
    };
    server.options.push("--listen_addresses=127.0.0.1".into());
    server.restart().await.unwrap();
    assert!(refusal(&url("se%40cret", "localhost", "ca.crt")).await.contains("does not support TLS"));
    server.options.push("--ssl=on".into());
    server.restart().await.unwrap();
    store::connect(&url("se%40cret", "localhost", "ca.crt")).await.unwrap().open("g", 1, 0).await.unwrap();
    store::connect(&(url("se%40cret", "localhost", "ca.crt") + "&hostaddr=127.0.0.1")).await.unwrap();
    for (url, cause) in [
        (url("se%40cret", "localhost", "other.crt"), "UnknownIssuer"),
        (url("se%40cret", "127.0.0.1", "ca.crt"), "not valid for name"),
        (url("cret", "localhost", "ca.crt"), "password authentication failed"),
    ] {
        let words = refusal(&url).await;
        assert!(words.contains(cause) && !words.contains("cret"), "{words}");
    }
}

#[tokio::test]
async fn the_statements_of_the_manual_list_and_delete_failing_messages() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let group = store.open("accounts", 1, 0).await.unwrap();
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    for (due, key, failures) in [(1, "savings", 0), (2, "other", 4), (3, "savings", 3)] {
        let position = Position { due, ..Position::default() };
        commit.sent.push(Message { position, key: key.into(), failures, body: "b".into() });
    }
    store.commit(group, &[Arc::new(commit.clone())]).await.unwrap();
    let page = include_str!("../../../../docs/durable/databases.md");
    let mut statements = page.split_once("```sql\n").unwrap().1.lines();
    let listed = server.sql(statements.next().unwrap()).await.unwrap();
    assert_eq!(BTreeSet::from_iter(listed.lines()), ["accounts|other|4", "accounts|savings|3"].into());
    server.sql(statements.next().unwrap()).await.unwrap();
    assert_eq!(first_due(&*store, group, 0).await.unwrap(), commit.sent[..2]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn calls_that_are_given_up_while_the_standby_is_down_leave_no_backends() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    let group = store::connect(&server.url()).await.unwrap().open("g", 8, 0).await.unwrap();
    server.options.push("--synchronous_standby_names=absent".into());
    server.restart().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let waiting = async || server.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'").await.unwrap();
    for shard in 0..8 {
        let before = waiting().await;
        let is_only_a_new_one =
            async || Some(waiting().await).is_some_and(|now| now != before && now.lines().count() == 1);
        tokio::select! {
            ended = store.fence(group, shard, 1) => panic!("it has not waited for the standby: {ended:?}"),
            () = until(is_only_a_new_one) => {}
        }
    }
}

/// Passes on one connection, except for the `Sync` message that ends a commit.
async fn withhold_sync(listener: UnixListener, server: &Postgres) {
    let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
    let (mut from_server, mut to_server) = UnixStream::connect(server.host().join(SOCKET)).await.unwrap().into_split();
    let forward = async {
        loop {
            let mut bytes = Vec::with_capacity(1 << 16);
            assert!(from_client.read_buf(&mut bytes).await.unwrap() > 0);
            let is_commit = String::from_utf8_lossy(&bytes).contains("CALL durable_commit");
            let passed = if is_commit { bytes.strip_suffix(b"S\0\0\0\x04").unwrap() } else { &bytes };
            to_server.write_all(passed).await.unwrap();
        }
    };
    let _ = tokio::join!(forward, tokio::io::copy(&mut from_server, &mut to_client));
}

#[tokio::test]
async fn a_process_that_stops_in_mid_commit_holds_no_lock() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let successor = store::connect(&server.url()).await.unwrap();
    let group = successor.open("g", 1, 0).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    let head = Head { token: 0, sequence: 1, clock: 0 };
    let stopped = async {
        let store =
            store::connect(&format!("postgres://postgres@/postgres?host={}", dir.path().display())).await.unwrap();
        let mut commit = Commit::default();
        commit.head = head;
        store.commit(group, &[Arc::new(commit)]).await
    };
    let fenced = async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'CALL durable_commit%' AND wait_event = 'ClientRead'";
        until(async || server.sql(waiting).await.unwrap() == "1").await;
        successor.fence(group, 0, 1).await
    };
    tokio::select! {
        () = withhold_sync(listener, &server) => unreachable!(),
        ended = stopped => panic!("the commit has ended: {ended:?}"),
        found = fenced => assert_eq!(found.unwrap(), head),
    }
}

/// PostgreSQL then only warns, and reports success.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_commit_fails_if_its_wait_for_the_standby_is_cut_short() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    let group = store::connect(&server.url()).await.unwrap().open("g", 1, 0).await.unwrap();
    let options = ["--synchronous_standby_names=absent", "--synchronous_commit=local", "--client_min_messages=error"];
    server.options.extend(options.map(String::from));
    server.restart().await.unwrap();
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    let commits = [Arc::new(commit)];

    let store = store::connect(&server.url()).await.unwrap();
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let (cancelled, ()) =
        tokio::join!(store.commit(group, &commits), until(async || server.sql(cancel).await.unwrap() == "t"));
    assert!(cancelled.is_err(), "{cancelled:?}");

    let impatient = store::connect(&format!("{}&options=--statement_timeout%3D2000", server.url())).await.unwrap();
    let repeated = impatient.commit(group, &commits).await;
    assert!(repeated.is_err(), "{repeated:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_host_that_hangs_does_not_hide_the_other() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let _hung = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    for [first, second] in [[dir.path(), server.host()], [server.host(), dir.path()]] {
        let url = format!("postgres://postgres@/postgres?host={}&host={}", first.display(), second.display());
        try_join_all((0..6).map(|_| store::connect(&url))).await.unwrap();
    }
    let url = format!("postgres://nobody@/postgres?host={}&host={}", dir.path().display(), server.host().display());
    let error = format!("{:?}", store::connect(&url).await.err().unwrap());
    assert!(error.contains("role \"nobody\" does not exist"), "{error}");
}

#[tokio::test]
async fn one_connection_does_not_wait_for_a_host_that_hangs() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let _hung = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    let url = format!("postgres://postgres@/postgres?host={}&host={}", dir.path().display(), server.host().display());
    store::connect(&url).await.unwrap();
}

/// Accepts one login with these parameters, and hangs up at the first statement.
async fn greet(listener: UnixListener, parameters: &[(&str, &str)]) {
    let message = |kind: u8, body: &[u8]| [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat();
    let (mut client, _) = listener.accept().await.unwrap();
    let len = client.read_u32().await.unwrap();
    client.read_exact(&mut vec![0; len as usize - 4]).await.unwrap();
    let mut greeting = message(b'R', &[0; 4]);
    for (name, value) in parameters {
        greeting.extend(message(b'S', format!("{name}\0{value}\0").as_bytes()));
    }
    greeting.extend(message(b'Z', b"I"));
    client.write_all(&greeting).await.unwrap();
    let _statement = client.read_u8().await;
}

#[tokio::test]
async fn an_engine_that_cannot_work_is_refused_by_name() {
    for (engine, parameters) in [
        ("CockroachDB", &[("server_version", "13.0.0"), ("crdb_version", "CockroachDB CCL v25.4.0")][..]),
        ("YugabyteDB", &[("server_version", "11.2-YB-2024.2.0.0-b0")]),
        ("YugabyteDB", &[("server_version", "15.12-YB-2025.1.0.0-b0")]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
        let url = format!("postgres://u@/d?host={}", dir.path().display());
        let (outcome, ()) = tokio::join!(store::connect(&url), greet(listener, parameters));
        let error = outcome.err().unwrap();
        let cause = store::StoreError::find(&error).unwrap();
        assert!(cause.to_string().contains(engine) && !cause.kind().is_transient(), "{cause}");
    }
}
