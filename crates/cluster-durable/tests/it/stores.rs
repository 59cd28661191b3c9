//! The stores that need no server.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use cluster_durable::store::{
    self, Bytes, Commit, Found, Group, Lookup, Message, Now, Position, Scan, Scans, Store, Tables, check_conformance,
};
use cluster_manager::pool::identity::internal::display_chain;
use cluster_testkit::SimStore;
use cluster_testkit::storage::StaleServer;
use futures_util::future::try_join_all;

use crate::fleet::LATENCY;
use crate::node::Log;
use crate::wrapper::Abilities;

/// The whole body for each look-up.
pub(crate) async fn bodies(store: &dyn Store, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
    let body = |found| if let Found::Body(body) = found { Some(body) } else { None };
    Ok(store.read(group, &[], lookups, usize::MAX).await?.rows.into_iter().map(body).collect())
}

/// The first nine messages of a shard that are due by the time 9.
pub(crate) async fn first_due(store: &dyn Store, group: Group, shard: u32) -> io::Result<Vec<Message>> {
    let mut scan = Scan::default();
    scan.after.shard = shard;
    scan.limit = 9;
    let mut scans = Scans::default();
    scans.scans.push(scan);
    scans.now = Now::at(9);
    Ok(store.due(group, &scans).await?.rows.remove(0).messages)
}

pub(crate) async fn refusal(url: &str) -> String {
    display_chain(&store::connect(url).await.err().unwrap_or_else(|| panic!("{url} was accepted")))
}

#[tokio::test(start_paused = true)]
async fn the_simulated_store_conforms() {
    for abilities in Abilities::BOTH {
        check_conformance(&*abilities.of(SimStore::new(Tables::default(), LATENCY, 4))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[should_panic = "a read returns the heads that it names"]
async fn a_store_that_reads_from_a_replica_fails_the_check_of_proofs() {
    let store = SimStore::new(Tables::default(), LATENCY, 4);
    store.open("conformance: proofs", 3, (1 << 62) + 1).await.unwrap();
    store.set_stale(Some(StaleServer::Replica { one_in: 1 }));
    check_conformance(&store).await.unwrap();
}

#[tokio::test]
async fn sqlite_logs_its_file_and_a_creation_and_makes_none_with_mode_rw() {
    let (log, _guard) = Log::capture();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().canonicalize().unwrap().join("a%20b.db");
    let url = |query: &str| format!("sqlite://{}{query}", path.display());
    assert!(refusal(&url("?mode=rw")).await.contains(&format!("{path:?} does not exist")) && !path.exists());
    assert!(refusal(&url("/inner.db")).await.contains(&format!("{path:?} does not exist")));
    store::connect(&url("?mode=rwc")).await.unwrap();
    assert!(path.exists());
    for words in ["created tables", "the store is SQLite", path.to_str().unwrap(), "sqlx would decode"] {
        assert!(log.text().contains(words), "{words}: {}", log.text());
    }
    let creations = log.text().matches("created tables").count();
    store::connect(&format!("\"{}\"", url("?mode=rw"))).await.unwrap();
    assert_eq!(log.text().matches("created tables").count(), creations);
}

#[cfg(unix)]
#[tokio::test]
async fn only_its_owner_can_read_a_new_sqlite_store_and_an_existing_one_keeps_its_mode() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    let mode = |name: &str| dir.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
    std::os::unix::fs::symlink("linked.db", dir.path().join("link")).unwrap();
    for (name, scheme, written) in [
        ("a.db", "sqlite:", "a.db"),
        ("b.db", "sqlite://", "b.db?mode=rwc"),
        ("c.db", "sqlite:file:", "c.db"),
        ("d é%.db", "sqlite:file:", "d%20%C3%a9%.db"),
        ("e%20.db", "sqlite:", "e%20.db"),
        ("f.db", "sqlite:file://", "f.db#part"),
        ("g.db", "sqlite:file://localhost", "g.db"),
        ("linked.db", "sqlite:", "link"),
    ] {
        let _store = store::connect(&format!("{scheme}{}/{written}", dir.path().display())).await.unwrap();
        for ending in ["", "-wal", "-shm"] {
            assert_eq!(mode(&format!("{name}{ending}")), 0o600, "{name}{ending}");
        }
    }
    fs::set_permissions(dir.path().join("a.db"), fs::Permissions::from_mode(0o660)).unwrap();
    store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
    assert_eq!(mode("a.db"), 0o660);
}

#[tokio::test]
async fn a_sqlite_file_that_has_vanished_acknowledges_nothing() {
    type Act = fn(&Path) -> io::Result<()>;
    let acts: [Act; 4] = [
        |dir| fs::remove_dir_all(dir),
        |dir| fs::remove_file(dir.join("a.db-wal")),
        |dir| fs::rename(dir.join("a.db"), dir.join("b.db")),
        |dir| fs::copy(dir.join("a.db"), dir.join("b.db")).and_then(|_| fs::rename(dir.join("b.db"), dir.join("a.db"))),
    ];
    for (number, act) in acts.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
        let group = store.open("g", 1, 0).await.unwrap();
        act(dir.path()).unwrap();
        let mut commit = Commit::default();
        commit.head.sequence = 1;
        let error = store.commit(group, &[Arc::new(commit)]).await.unwrap_err().to_string();
        assert!(error.contains("deleted, moved or replaced"), "{number}: {error}");
    }
}

#[tokio::test]
async fn the_log_of_sqlite_shrinks_after_a_long_reader_or_a_large_commit() {
    const MIB: usize = 1024 * 1024;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.db");
    let store = store::connect(&format!("sqlite:{}", path.display())).await.unwrap();
    let group = store.open("g", 1, 0).await.unwrap();
    let mut sequence = 0;
    // Returns the length of the log after commits with these numbers of large states.
    let mut write = async |counts: &[usize]| {
        for count in counts {
            let mut commit = Commit::default();
            commit.expected = sequence;
            sequence += 1;
            commit.head.sequence = sequence;
            commit.states.extend((0..*count).map(|key| (format!("{sequence} {key}"), Some(vec![1; MIB].into()))));
            store.commit(group, &[Arc::new(commit)]).await.unwrap();
        }
        fs::metadata(dir.path().join("a.db-wal")).unwrap().len() as usize
    };
    let reader = rusqlite::Connection::open(&path).unwrap();
    reader.execute_batch("BEGIN").unwrap();
    reader.query_row("SELECT count(*) FROM durable_states", [], |_| Ok(())).unwrap();
    assert!(write(&[3; 4]).await > 12 * MIB);
    drop(reader);
    // The first commit makes the checkpoint, and the second begins the log anew.
    assert!(write(&[0, 0]).await <= 8 * MIB);
    assert!(write(&[12]).await > 12 * MIB);
    assert!(write(&[0, 0]).await <= 8 * MIB);
}

#[tokio::test]
async fn sqlite_is_created_once_conforms_and_refuses_a_newer_format() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("my störe.db");
    let url = format!("sqlite:{}\r\n", path.display());
    rusqlite::Connection::open(&path).unwrap().execute("CREATE TABLE groups (name)", []).unwrap();
    let stores = try_join_all((0..6).map(|_| store::connect(&url))).await.unwrap();
    check_conformance(&*stores[0]).await.unwrap();
    rusqlite::Connection::open(&path).unwrap().execute("UPDATE durable_format SET version = 2", []).unwrap();
    assert!(refusal(&url).await.contains("format 2"));
}

#[tokio::test]
async fn the_statements_of_the_manual_list_and_delete_failing_messages_on_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.db");
    let store = store::connect(&format!("sqlite:{}", path.display())).await.unwrap();
    let group = store.open("accounts", 1, 0).await.unwrap();
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    for (due, failures) in [(1, 0), (2, 3)] {
        let position = Position { due, ..Position::default() };
        commit.sent.push(Message { position, key: "savings".into(), failures, body: "b".into() });
    }
    store.commit(group, &[Arc::new(commit.clone())]).await.unwrap();
    let page = include_str!("../../../../docs/durable/databases.md").split_once("```sql\n").unwrap().1;
    let statements = Vec::from_iter(page.lines().map(|line| line.replace("encode(key, 'escape')", "key")));
    let db = rusqlite::Connection::open(&path).unwrap();
    let listed: (String, String, u32) = db.query_row(&statements[0], [], |row| row.try_into()).unwrap();
    assert_eq!(listed, ("accounts".into(), "savings".into(), 3));
    let deleted: String = db.query_row(&statements[1].replace("durable_json", "hex"), [], |row| row.get(0)).unwrap();
    assert_eq!(deleted, "62");
    assert_eq!(first_due(&*store, group, 0).await.unwrap(), commit.sent[..1]);
}

#[tokio::test]
async fn the_statements_of_the_manual_change_the_arbiter_on_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.db");
    let store = store::connect(&format!("sqlite:{}", path.display())).await.unwrap();
    let (group, other) = (store.open("accounts", 2, 0).await.unwrap(), store.open("other", 2, 0).await.unwrap());
    let blocks = include_str!("../../../../docs/operations/durable-services.md").split("```sql").skip(1);
    let mut statements = blocks.map(|block| block.split("```").next().unwrap());
    let db = rusqlite::Connection::open(&path).unwrap();
    db.execute_batch(statements.next().unwrap()).unwrap();
    assert!(store.fence(group, 1, 5).await.unwrap_err().to_string().contains("the store is the arbiter"));
    store.fence(other, 1, 5).await.unwrap();
    db.execute_batch(statements.next().unwrap()).unwrap();
    assert_eq!(store.fence(group, 1, 5).await.unwrap().token, 0);
}

#[tokio::test]
async fn a_wrong_url_is_refused_with_its_cause_and_without_its_password() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("notes"), "no database ".repeat(100)).unwrap();
    let dir = dir.path().display();
    for (url, cause) in [
        (String::new(), "must be `postgres://"),
        ("mysql://u:secret@localhost/d".into(), "must be `postgres://"),
        ("sqlite::memory:".into(), "name a file"),
        ("sqlite:file::memory:".into(), "name a file"),
        ("sqlite:".into(), "name a file"),
        (format!("sqlite:{dir}/a.db?mode=memory"), "name a file"),
        (format!("sqlite:{}", "secret".repeat(20_000)), "longer than 4096 bytes"),
        (format!("sqlite:{dir}/missing/a.db"), "unable to open"),
        (format!("sqlite:{dir}/notes"), "not a database"),
        (format!("postgres://u:secret@/d?host={dir}"), "No such file"),
        (format!("postgres://u:secret@/d?host={dir}&colour=red"), "unknown option `colour`"),
        (format!("postgres://u:secret@/d?host={dir}&sslrootcert={dir}/notes"), "holds no certificate"),
    ] {
        let words = refusal(&url).await;
        assert!(words.contains(cause) && !words.contains("secret"), "{url}: {words}");
    }
}

#[tokio::test]
async fn an_error_that_main_returns_is_printed_in_words() {
    let error = store::connect("mysql://localhost/d").await.err().unwrap();
    assert!(format!("{error:?}").starts_with("the store cannot be used: its URL must be"), "{error:?}");
}

#[tokio::test]
async fn what_an_env_file_leaves_in_a_path_is_named_and_creates_nothing_unless_the_file_exists() {
    let dir = tempfile::Builder::new().prefix("disk #2 ").tempdir().unwrap();
    let url = |name: &str| format!("sqlite:{}/{name}", dir.path().display());
    for (url, cause) in [
        (url("wallet.db # the store"), "a comment"),
        (url("wallet.db\t#store"), "a comment"),
        (url("wallet.db# the store"), "a comment"),
        (url("wallet.db ; the store"), "a comment"),
        (url("wallet.db # see docs/durable/databases.md"), "a comment"),
        (url("wallet.db # really?"), "a comment"),
        (url("wallet.db?mode=rwc # the store"), "a comment"),
        (format!("\"{}\" # the store", url("wallet.db")), "any comment"),
        (url("wallet.db\""), "a quote"),
        (url("“wallet.db”"), "a quote"),
        (url(" wallet.db"), "a space"),
        (url("wallet.db;"), "a separator"),
        (url("wallet.db\rPORT=80"), "a line break"),
        (url("wallet.db\u{200b}"), "invisible"),
        (url("${STAGE}.db"), "a variable"),
        (url("wallet-$STAGE.db"), "a variable"),
    ] {
        let words = refusal(&url).await;
        assert!(words.contains(cause), "{url}: {words}");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "{url}");
    }
    for name in ["my wallet.db", "wallet#2.db", "ann's.db", "US$.db"] {
        store::connect(&url(name)).await.unwrap();
    }
    store::connect(&url("wallet.db # the store?mode=rwc")).await.unwrap().open("g", 1, 7).await.unwrap();
    let existing = store::connect(&url("wallet.db # the store")).await.unwrap();
    assert_eq!(existing.open("g", 1, 8).await.unwrap().origin, 7);
}
