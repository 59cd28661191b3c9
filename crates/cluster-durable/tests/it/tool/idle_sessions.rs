//! Commands on a PostgreSQL whose timeouts are meant for the service.

use outside_tools::skip_without;

use super::rig::{FENCED, Kind, Paused, Replica, Stores, is_open, succeed};
use crate::fleet::SHARDS;

const OTHERS: &str = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

async fn until_no_session_is_left(stores: &Stores) {
    stores.server.until(&format!("SELECT count(*) {OTHERS}"), "0").await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_move_outlasts_the_timeout_of_idle_sessions_on_both_sides() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let (source, target) = (stores.filled(Kind::Postgres).await, stores.unused(Kind::Postgres));
    let [impatient_source, impatient_target] =
        [&source, &target].map(|url| format!("{url}&options=-cidle_session_timeout%3D2s"));
    let mover = Paused::after(FENCED, &impatient_source, &["move", "--to", &impatient_target]).await.unwrap();
    until_no_session_is_left(&stores).await;
    mover.resume().await.unwrap();
    Replica::start(&target, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_restore_outlasts_the_end_of_its_session_but_not_that_of_its_server() {
    skip_without!(POSTGRES);
    let mut stores = Stores::new().await;
    let url = stores.unused(Kind::Postgres);
    let restore = Paused::after(2, &url, &["restore", &stores.backup]).await.unwrap();
    stores.server.restart().await.unwrap();
    assert!(restore.resume().await.unwrap_err().contains("has restarted or failed over"));
    assert!(!is_open(&url).await);

    let restore = Paused::after(2, &url, &["restore", &stores.backup]).await.unwrap();
    stores.server.sql(&format!("SELECT pg_terminate_backend(pid) {OTHERS}")).await.unwrap();
    until_no_session_is_left(&stores).await;
    restore.resume().await.unwrap();
    Replica::start(&url, SHARDS).await.unwrap().audit("").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_load_has_none_of_the_timeouts_of_its_role() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let url = stores.server.url();
    succeed(&url, &["restore", &stores.backup]).await;
    let timeouts = "'statement_timeout', 'lock_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout'";
    let spy = format!(
        "CREATE TABLE seen (setting text);
        CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO seen SELECT setting FROM pg_settings WHERE name IN ({timeouts}); RETURN NULL;
        END $$;
        CREATE TRIGGER spy AFTER INSERT ON durable_states EXECUTE FUNCTION spy();
        DO $$ DECLARE timeout text; BEGIN
            FOR timeout IN SELECT name FROM pg_settings WHERE name IN ({timeouts}) LOOP
                EXECUTE format('ALTER ROLE postgres SET %I = 60000', timeout);
            END LOOP;
        END $$"
    );
    stores.server.sql(&spy).await.unwrap();
    succeed(&url, &["move", "--shards=texts=2"]).await;
    assert_eq!(stores.server.sql("SELECT DISTINCT setting FROM seen").await.unwrap(), "0");
}
