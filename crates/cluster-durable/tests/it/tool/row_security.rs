//! Commands of a user who is subject to row security, and so cannot know that a copy is whole.

use outside_tools::skip_without;

use super::rig::{Kind, Stores, is_open, succeed};
use super::run;

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn each_command_names_the_remedy_and_a_move_fences_nothing() {
    skip_without!(POSTGRES);
    let stores = Stores::new().await;
    let server = &stores.server;
    server.sql("CREATE USER app; CREATE SCHEMA shop AUTHORIZATION app").await.unwrap();
    let url = format!("{}&schema=shop&user=app", server.url());
    succeed(&url, &["restore", &stores.backup]).await;
    let (other, target) = (stores.filled(Kind::Sqlite).await, stores.unused(Kind::Sqlite));
    for table in ["durable_states", "durable_messages", "durable_shards"] {
        let force = format!("ALTER TABLE shop.{table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY");
        server.sql(&force).await.unwrap();
        let mut remedy = String::new();
        for (store, args) in [
            (&url, &["move", "--to", &target][..]),
            (&url, &["backup", "-"]),
            (&url, &["groups"]),
            (&url, &["export", "--keep-open", "texts", "-"]),
            (&other, &["move", "--to", &url]),
        ] {
            let said = run(store, args, &[]).await.unwrap_err();
            assert!(said.contains("BYPASSRLS") && !said.contains("is fenced"), "{table}, {args:?}: {said}");
            remedy = said.split('`').nth(1).unwrap().to_owned();
        }
        server.sql(&remedy).await.unwrap();
        assert!(is_open(&url).await && is_open(&other).await, "{table}");
    }
    succeed(&url, &["move", "--to", &target]).await;
}
