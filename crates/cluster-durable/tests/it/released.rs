//! What replicas of 0.6.0 have stored or exported is still whole, and is acted on.
//!
//! One replica served `copies` and stopped. Another served `texts`, answered [`requests`], and was killed once the message for
//! `stuck` had failed. So it still has its row and its shards, and nothing has reached `copies`. The exports are of the SQLite
//! file. All clocks were set to 2024, so that the tests do not depend on the date. The replicas' cluster had another name than
//! that of the tests, which therefore dial no stored address.

use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{self, Arbiter, Selection, Store};
use cluster_durable::{Durable, DurableError, Settings};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{Copies, S, SHARDS, Step, append, tell};
use crate::node::Node;
use crate::postgres::until;
use crate::tool::{run, sqlite};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/stored/0.6.0");

const OVERDUE: Duration = Duration::from_secs(3_600);
const FAR_AHEAD: Duration = Duration::from_secs(1_000 * 365 * 24 * 3_600);

const ID: Option<&str> = Some("first");

fn timer(name: &str, text: &str, delay: Duration) -> Step {
    Step::Timer(name.into(), vec![append(text)], delay)
}

/// By key. Each was asked under [`ID`], and first appends its key.
fn requests() -> [(&'static str, Vec<Step>); 7] {
    let copy = |key: &str, steps: &[Step], delay| Step::Copy(key.into(), steps.to_vec(), delay);
    let answer = Step::Original("sender".into(), vec![append(" answered")]);
    [
        ("cancelled", vec![timer("t", " never", FAR_AHEAD), timer("kept", " never", FAR_AHEAD)]),
        ("erased", vec![timer("t", " never", FAR_AHEAD)]),
        ("named", vec![timer("t", " fired", OVERDUE)]),
        ("replaced", vec![timer("t", " never", FAR_AHEAD)]),
        (
            "sender",
            vec![
                copy("plain", &[append("1")], None),
                copy("plain", &[append("2"), answer], None),
                copy("timed", &[append("3")], Some(OVERDUE)),
            ],
        ),
        ("stuck", vec![tell("stuck", &[Step::Require("mended".into()), append(" applied")])]),
        ("unnamed", vec![Step::Send("unnamed".into(), vec![append(" fired")], OVERDUE)]),
    ]
    .map(|(key, steps)| (key, [vec![append(key)], steps].concat()))
}

/// The key of each message and timer of a group, sorted.
async fn waiting(store: &dyn Store, name: &str, only_failing: bool) -> Vec<String> {
    let (group, _) = store.find(name).await.unwrap().unwrap();
    let mut selection = Selection::default();
    (selection.limit, selection.only_failing) = (100, only_failing);
    let messages = store.messages(group, &selection).await.unwrap().messages;
    let mut keys = Vec::from_iter(messages.into_iter().map(|message| message.key));
    keys.sort();
    keys
}

async fn serve_and_check(url: &str, shards_of_copies: u32) {
    let store = store::connect(url).await.unwrap();
    let waiting_in = async |name| waiting(&*store, name, false).await;
    assert_eq!(
        waiting_in("texts").await,
        ["cancelled", "cancelled", "erased", "named", "replaced", "stuck", "unnamed"]
    );
    assert_eq!(waiting_in("copies").await, ["plain", "plain", "timed"]);
    assert_eq!(waiting(&*store, "texts", true).await, ["stuck"]);

    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    let node = Node::start(Arc::clone(&store), settings.clone()).await;
    let copies = Durable::new(&node.cluster, "copies", shards_of_copies).unwrap();
    copies.serve(Copies, Arc::clone(&store), settings).await.unwrap();
    node.ask("stuck", &[append(" mended")]).await;
    assert_eq!(node.texts.keys("", None, 100, 60 * S).await.unwrap(), requests().map(|(key, _)| key));
    node.ask("cancelled", &[Step::Cancel("t".into())]).await;
    node.ask("replaced", &[timer("t", " anew", Duration::ZERO)]).await;
    node.ask("erased", &[Step::Erase]).await;
    until(async || waiting_in("copies").await.is_empty() && waiting_in("texts").await == ["cancelled"]).await;

    for (key, steps) in requests() {
        match node.texts.ask_with_id(key, ID, steps, 60 * S).await {
            repeated if key == "erased" => assert!(matches!(repeated, Err(DurableError::IdReused)), "{repeated:?}"),
            repeated => assert_eq!(repeated.unwrap(), key.len(), "{key}"),
        }
    }
    let texts =
        ["cancelled", "", "named fired", "replaced anew", "sender answered", "stuck mended applied", "unnamed fired"];
    for ((key, _), text) in requests().into_iter().zip(texts) {
        assert_eq!(node.text(key).await, text);
    }
    for (key, text) in [("plain", "12"), ("timed", "3")] {
        assert_eq!(copies.read(key, None, 60 * S).await.unwrap().state, text);
    }
}

async fn import_and_check(url: &str) {
    run(url, &["import", &format!("{STORED}/texts.export")], &[]).await.unwrap();
    run(url, &["import", &format!("{STORED}/copies.export"), "--shards=3"], &[]).await.unwrap();
    serve_and_check(url, 3).await;
}

const REPLICAS: &str = "SELECT string_agg(name, ' ') FROM durable_nodes";

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_sqlite_file_of_0_6_0() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    std::fs::write(&path, std::fs::read(format!("{STORED}/replicas.db")).unwrap()).unwrap();
    let replicas = || rusqlite::Connection::open(&path)?.query_row(REPLICAS, [], |row| row.get::<_, String>(0));
    assert_eq!(replicas().unwrap(), "killed");
    serve_and_check(&sqlite(&dir, "a"), SHARDS).await;
    assert!(!replicas().unwrap().contains("killed"));
}

#[tokio::test]
async fn exports_of_0_6_0_are_imported_into_sqlite() {
    import_and_check(&sqlite(&tempfile::tempdir().unwrap(), "a")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_postgres_database_of_0_6_0_and_another_schema_takes_its_exports() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    server.sql(&std::fs::read_to_string(format!("{STORED}/replicas.sql")).unwrap()).await.unwrap();
    assert_eq!(server.sql(REPLICAS).await.unwrap(), "killed");
    serve_and_check(&server.url(), SHARDS).await;
    assert!(!server.sql(REPLICAS).await.unwrap().contains("killed"));
    import_and_check(&(server.url() + "&schema=imported")).await;
}
