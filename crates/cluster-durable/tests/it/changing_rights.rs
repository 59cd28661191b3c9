//! A right that changes while a store connects to a real PostgreSQL, between each two of its requests in turn.

use cluster_durable::{DurableError, store};
use cluster_manager::pool::identity::internal::display_chain;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{UnixListener, UnixStream};

use crate::node::Log;
use crate::rights::server;

const GRANT: &str = "GRANT USAGE ON SCHEMA shop TO app";
const REVOKE: &str = "REVOKE USAGE ON SCHEMA shop FROM app";

/// Connects through a relay, which runs `change` before it passes on the request with this number. Returns the outcome,
/// and whether the store sent that many requests.
async fn connect_with_change_before(
    request: usize,
    change: &str,
    server: &Postgres,
    url: &str,
) -> (Result<(), DurableError>, bool) {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!(".s.PGSQL.{}", server.port);
    let listener = UnixListener::bind(dir.path().join(&socket)).unwrap();
    let url = url.replace(server.host().to_str().unwrap(), dir.path().to_str().unwrap());
    let mut has_changed = false;
    let relay = async {
        let (mut from_store, mut to_store) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) =
            UnixStream::connect(server.host().join(&socket)).await.unwrap().into_split();
        let requests = async {
            let mut buffer = vec![0; 1 << 16];
            for number in 0.. {
                let Ok(len @ 1..) = from_store.read(&mut buffer).await else { break };
                if number == request {
                    server.sql(change).await.unwrap();
                    has_changed = true;
                }
                to_server.write_all(&buffer[..len]).await.unwrap();
            }
        };
        tokio::join!(requests, copy(&mut from_server, &mut to_store))
    };
    let outcome = tokio::select! {
        biased;
        outcome = store::connect(&url) => outcome.map(drop),
        _ = relay => panic!("the connection ended while the store was using it"),
    };
    (outcome, has_changed)
}

/// The error of each attempt to connect. `change` comes before the login in the first attempt, and never in the last.
/// `reset` runs before each, and none may create tables in `public`.
async fn errors_by_request(server: &Postgres, url: &str, reset: &str, change: &str) -> Vec<Option<String>> {
    let mut errors = Vec::new();
    loop {
        let request = errors.len();
        server.sql(reset).await.unwrap();
        let (outcome, has_changed) = connect_with_change_before(request, change, server, url).await;
        let stray_tables = server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").await.unwrap();
        assert_eq!(stray_tables, "0", "{change} before request {request}");
        errors.push(outcome.err().map(|error| display_chain(&error)));
        if !has_changed {
            return errors;
        }
    }
}

/// A server with the tables in `shop`, and the URL of a user who has this path and may create in `public`.
async fn server_with_path(path: &str) -> (Postgres, String) {
    let (server, url) = server().await;
    server
        .sql(&format!("GRANT CREATE ON SCHEMA public TO app; ALTER USER app SET search_path = {path}"))
        .await
        .unwrap();
    (server, url.replace("&schema=shop", ""))
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_grant_to_the_user_or_through_a_role_creates_no_other_tables_and_no_warning() {
    skip_without!(POSTGRES);
    let (server, url) = server_with_path("shop, public").await;
    server.sql("CREATE ROLE staff; GRANT USAGE ON SCHEMA shop TO staff").await.unwrap();
    let (log, _guard) = Log::capture_at(tracing::Level::WARN);
    for grant in [GRANT, "GRANT staff TO app"] {
        let errors = errors_by_request(&server, &url, &format!("{REVOKE}; REVOKE staff FROM app"), grant).await;
        assert!(matches!(errors[..], [None, .., Some(_)]), "{grant}: {errors:?}");
        assert!(errors.iter().flatten().all(|error| error.contains(GRANT)), "{grant}: {errors:?}");
        assert_eq!(log.text(), "", "{grant}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_revoke_creates_no_other_tables() {
    skip_without!(POSTGRES);
    let (server, url) = server_with_path("shop, public").await;
    let errors = errors_by_request(&server, &url, GRANT, REVOKE).await;
    assert!(matches!(&errors[..], [Some(first), .., None] if first.contains(GRANT)), "{errors:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_change_on_an_earlier_schema_creates_no_tables_behind_a_closed_one() {
    skip_without!(POSTGRES);
    let (server, url) = server_with_path("own, shop, public").await;
    server.sql(&format!("{REVOKE}; CREATE SCHEMA own")).await.unwrap();
    let [grant, revoke] = [GRANT, REVOKE].map(|statement| statement.replace("shop", "own"));
    for (reset, change) in [(&grant, &revoke), (&revoke, &grant)] {
        let errors = errors_by_request(&server, &url, reset, change).await;
        for advice in [GRANT, r#"let this user create in the schema "own""#] {
            assert!(errors.iter().flatten().any(|error| error.contains(advice)), "{change}: {errors:?}");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_grant_does_not_let_a_newer_format_pass() {
    skip_without!(POSTGRES);
    let (server, url) = server().await;
    server.sql("UPDATE shop.durable_format SET version = 2").await.unwrap();
    let errors = errors_by_request(&server, &url, REVOKE, GRANT).await;
    assert!(errors.iter().all(Option::is_some), "{errors:?}");
    assert!(errors[0].as_ref().unwrap().contains("format 2"), "{errors:?}");
}
