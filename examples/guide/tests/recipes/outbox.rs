//! Audits balances against the transactions that have used the recipe for an outbox.

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::task::JoinSet;

use crate::fixtures::{Command, TIMEOUT, connect, nodes, serve_bank};

include!(block!("an-outbox-in-your-own-transaction-3.rust"));

const TABLE: &str = include_str!(block!("an-outbox-in-your-own-transaction-1.sql"));
const SIGN_UP: &str = include_str!(block!("an-outbox-in-your-own-transaction-2.sql"));

/// Ends a relay's connection after its request has been applied, and before the row is deleted.
const FAULT: &str = "
    CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RAISE division_by_zero; END';
    CREATE TRIGGER fault BEFORE DELETE ON outbox EXECUTE FUNCTION fault()";

#[tokio::test]
async fn each_committed_row_is_applied_once_although_a_relay_ends_before_it_deletes_the_row() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let mut tasks = JoinSet::new();
    let db = connect(&server, &mut tasks).await;
    for statements in ["CREATE TABLE users (name TEXT PRIMARY KEY)", TABLE, FAULT] {
        db.batch_execute(statements).await.unwrap();
    }
    let [first, second] = nodes().await;
    let accounts = serve_bank(&first, &server.url()).await;
    for name in ["ann", "erased"] {
        db.batch_execute(&SIGN_UP.replace("ann", name)).await.unwrap();
        relay(&connect(&server, &mut tasks).await, &accounts).await.unwrap_err();
        assert_eq!(accounts.read(name, None, TIMEOUT).await.unwrap().state, 500);
    }
    accounts.ask("erased", Command::Erase, TIMEOUT).await.unwrap();
    drop(first);
    let accounts = serve_bank(&second, &server.url()).await;
    db.batch_execute("DROP TRIGGER fault ON outbox; UPDATE outbox SET due = due - interval '30 s'").await.unwrap();

    // This transaction begins before the following ones, and commits after their rows have been relayed.
    let slow = connect(&server, &mut tasks).await;
    slow.batch_execute(&SIGN_UP.replace("ann", "slow").replace("COMMIT;", "")).await.unwrap();
    db.batch_execute(&SIGN_UP.replace("ann", "undone").replace("COMMIT", "ROLLBACK")).await.unwrap();
    db.batch_execute(&SIGN_UP.replace("ann", "misspelt").replace("Deposit", "Depot")).await.unwrap();
    db.batch_execute(&SIGN_UP.replace("ann", "")).await.unwrap();
    let backlog = r#"INSERT INTO outbox (key, request) SELECT 'busy', '{"Deposit": 1}' FROM generate_series(1, 150)"#;
    db.batch_execute(backlog).await.unwrap();

    // An application runs its relay as a task, so the future must be `Send`.
    let mut relays = JoinSet::new();
    for _ in 0..2 {
        let db = connect(&server, &mut tasks).await;
        let accounts = accounts.clone();
        relays.spawn(async move { relay(&db, &accounts).await.unwrap() });
    }
    assert_eq!(relays.join_all().await.iter().sum::<usize>(), 2 + 2 + 150, "repeats, bad rows and the backlog");
    slow.batch_execute("COMMIT").await.unwrap();
    assert_eq!(relay(&db, &accounts).await.unwrap(), 1);

    for (name, balance) in [("ann", 500), ("erased", 0), ("slow", 500), ("undone", 0), ("misspelt", 0), ("busy", 150)] {
        assert_eq!(accounts.read(name, None, TIMEOUT).await.unwrap().state, balance, "{name}");
    }
    assert_eq!(server.sql("SELECT key, error IS NOT NULL FROM outbox ORDER BY key").await.unwrap(), "|t\nmisspelt|t");
}
