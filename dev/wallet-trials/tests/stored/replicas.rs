//! The stores that killed replicas have left, and from 0.7.0 a backup and a restore that was killed.
//!
//! The backup was taken from PostgreSQL while the replica ran. After the kill, a second replica reserved the same name, and was
//! killed too. So each store has the rows of both, and the first still has its shards.
//!
//! With 0.8.0, the first replica was paused until the second had registered under its name, and both were then killed. In PostgreSQL,
//! it had raised the horizon of the floors, and a message had been inserted before that horizon.
//!
//! The stores of 0.9.0 were left like those of 0.7.0. They have the index of named timers, which holds the reminder.

use outside_tools::skip_without;

use super::accounts::{assert_closed, assert_whole};
use super::files::{Stores, Tool, path_of};

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_sqlite_file_of_0_7_0() {
    let stores = Stores::of("0.7.0");
    assert_whole(&stores.load("replicas.db").await).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_sqlite_file_of_0_8_0() {
    let stores = Stores::of("0.8.0");
    assert_whole(&stores.load("replicas.db").await).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_sqlite_file_of_0_9_0() {
    let stores = Stores::of("0.9.0");
    assert_whole(&stores.load("replicas.db").await).await;
}

async fn take_over_postgres(stores: &Stores, migration: &str) {
    let url = stores.load("replicas.sql").await;
    let query = async |query| stores.sql("replicas.sql", query).await;
    let killed = "SELECT count(*) FROM durable_nodes WHERE name = 'killed'";
    assert_eq!(query("SELECT max(number) FROM durable_migrations").await, migration);
    assert_eq!(query(killed).await, "2");
    assert_whole(&url).await;
    assert_eq!(query(killed).await, "0");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_postgres_database_of_0_7_0_and_evicts_its_replicas() {
    skip_without!(POSTGRES);
    take_over_postgres(&Stores::of("0.7.0"), "6").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_postgres_database_of_0_8_0_and_raises_its_horizon() {
    skip_without!(POSTGRES);
    let stores = Stores::of("0.8.0");
    take_over_postgres(&stores, "7").await;
    let has_floors =
        "SELECT durable_floor_epoch() IS NOT NULL AND to_timestamp(last_value) > '2025-01-01' FROM durable_horizon";
    assert_eq!(stores.sql("replicas.sql", has_floors).await, "t");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_takes_over_a_postgres_database_of_0_9_0_and_finds_its_index_of_named_timers() {
    skip_without!(POSTGRES);
    let stores = Stores::of("0.9.0");
    take_over_postgres(&stores, "8").await;
    assert_eq!(stores.sql("replicas.sql", "SELECT durable_has_name_index()").await, "t");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_backup_of_0_7_0_is_restored_into_postgres() {
    skip_without!(POSTGRES);
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.7.0");
    let url = stores.empty("restored.sql").await;
    tool.succeed(&url, &["restore", &path_of("0.7.0", "wallet.backup")]).await;
    assert_whole(&url).await;
}

#[tokio::test]
async fn a_backup_of_0_7_0_is_verified_and_restored_into_sqlite() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.7.0");
    let url = stores.empty("restored.db").await;
    let listed = tool.succeed(&url, &["verify", &path_of("0.7.0", "wallet.backup")]).await;
    assert!(listed.starts_with("accounts: 32 shards, 2 states"), "{listed}");
    assert!(listed.contains("\npayouts: 8 shards, 1 states"), "{listed}");
    tool.succeed(&url, &["restore", &path_of("0.7.0", "wallet.backup")]).await;
    assert_whole(&url).await;
}

#[tokio::test]
async fn a_store_that_0_7_0_has_half_restored_is_closed_until_the_restore_is_repeated() {
    let Some(tool) = Tool::find() else { return };
    let stores = Stores::of("0.7.0");
    let url = stores.load("restoring.db").await;
    let copies = async || tool.succeed(&url, &["groups"]).await.matches("an unfinished copy").count();
    assert_closed(&url, "it is being restored").await;
    assert_eq!(copies().await, 2);
    tool.succeed(&url, &["restore", &path_of("0.7.0", "wallet.backup")]).await;
    assert_eq!(copies().await, 0);
    assert_whole(&url).await;
}
