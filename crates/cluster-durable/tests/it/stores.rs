//! The stores that need no server.

use cluster_durable::store::{self, Tables, check_conformance};
use cluster_manager::pool::in_words;
use cluster_testkit::SimStore;
use futures_util::future::try_join_all;

use crate::fleet::LATENCY;

pub(crate) async fn refusal(url: &str) -> String {
    in_words(&store::connect(url).await.err().unwrap_or_else(|| panic!("{url} was accepted")))
}

#[tokio::test(start_paused = true)]
async fn the_simulated_store_conforms() {
    check_conformance(&SimStore::new(Tables::default(), LATENCY, 4)).await.unwrap();
}

#[tokio::test]
async fn sqlite_is_created_once_conforms_and_refuses_a_newer_format() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("my störe.db");
    let url = format!("sqlite:{}\r\n", path.display());
    let stores = try_join_all((0..6).map(|_| store::connect(&url))).await.unwrap();
    check_conformance(&*stores[0]).await.unwrap();
    rusqlite::Connection::open(&path).unwrap().execute("UPDATE durable_format SET version = 2", []).unwrap();
    assert!(refusal(&url).await.contains("format 2"));
}

#[tokio::test]
async fn a_wrong_url_is_refused_with_its_cause_and_without_its_password() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes"), "no database ".repeat(100)).unwrap();
    let dir = dir.path().display();
    for (url, cause) in [
        (String::new(), "must be `postgres://"),
        ("mysql://u:secret@localhost/d".into(), "must be `postgres://"),
        ("sqlite::memory:".into(), "name a file"),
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
