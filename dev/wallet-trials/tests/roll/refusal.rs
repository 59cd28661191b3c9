//! The database cannot tell a replica of 0.8.0 from a later one, so a new replica must stay out by itself.

use std::path::Path;

use outside_tools::postgres::Postgres;
use outside_tools::processes::PATIENCE;
use outside_tools::wait;

use super::wallet_of;
use super::wallets::{POLL_INTERVAL, Wallets, deposit, is_ready};

/// The id and the token of each shard's owner.
const OWNERS: &str = "SELECT * FROM durable_owners ORDER BY group_id, shard";

#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn a_replica_beside_one_of_0_8_0_waits_names_the_way_up_and_harms_nothing() {
    let server = Postgres::new().await.unwrap();
    let mut wallets = Wallets::new();
    let old = wallets.start(&wallet_of("0.8.0"), "old", &server.url()).await;
    assert!(wallets.becomes_ready("old", &old, None).await);
    assert!(deposit(&old, 500).await.ends_with(r#""balance":500}"#));
    server.until("SELECT count(*) FROM durable_shards WHERE token = 0", "0").await.unwrap();
    let owners = server.sql(OWNERS).await.unwrap();

    let new = wallets.start(Path::new(env!("CARGO_BIN_EXE_wallet")), "new", &server.url()).await;
    assert!(!wallets.becomes_ready("new", &new, Some("this node stays out")).await);
    // This waits for 20 s, in which a replica that took the old one for ended would have evicted it.
    let refused = deposit(&new, 50).await;
    assert!(refused.starts_with("HTTP/1.0 503"), "{refused}");
    let log = wallets.processes.log("new").unwrap();
    let obstacle = log.lines().rfind(|line| line.contains("this node stays out")).unwrap();
    assert!(obstacle.contains("0.9.0") && !obstacle.contains("UDP and TCP port"), "{log}");
    assert_eq!((is_ready(&old).await, is_ready(&new).await), (true, false));
    assert_eq!(server.sql(OWNERS).await.unwrap(), owners);
    // The new replica has migrated the database meanwhile.
    assert!(deposit(&old, 7).await.ends_with(r#""balance":507}"#));

    wallets.stop("old").await;
    assert!(wallets.becomes_ready("new", &new, None).await);
    assert!(deposit(&new, 1).await.ends_with(r#""balance":508}"#));
}

/// The replica of 0.9.0 gossips the old one as alive, so only the refusal tells the new one that they cannot talk.
#[tokio::test]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn a_replica_that_joins_through_0_9_0_gives_way_to_one_of_0_8_0_and_names_it() {
    let server = Postgres::new().await.unwrap();
    let mut wallets = Wallets::new();
    let old = wallets.start(&wallet_of("0.8.0"), "old", &server.url()).await;
    assert!(wallets.becomes_ready("old", &old, None).await);
    let between = wallets.start(&wallet_of("0.9.0"), "between", &server.url()).await;
    assert!(wallets.becomes_ready("between", &between, None).await);
    assert!(deposit(&old, 500).await.ends_with(r#""balance":500}"#));

    let new = wallets.start(Path::new(env!("CARGO_BIN_EXE_wallet")), "new", &server.url()).await;
    let first_obstacle = async || {
        let log = wallets.processes.log("new").unwrap();
        log.lines().find(|line| line.contains("this node stays out")).map(str::to_owned).ok_or(log)
    };
    let obstacle = wait::until(PATIENCE, POLL_INTERVAL, first_obstacle).await;
    assert!(obstacle.contains("old at 127.0.0.1") && obstacle.contains("to 0.9.0 first"), "{obstacle}");
    assert_eq!((is_ready(&old).await, is_ready(&between).await, is_ready(&new).await), (true, true, false));
    assert!(deposit(&old, 7).await.ends_with(r#""balance":507}"#));
}
