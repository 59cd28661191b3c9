//! A real Prometheus scrapes a wallet, whose database has one trouble after another.

use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde_json::Value;

use super::wallets::Wallets;
use super::{UNDECODABLE, deposit, transfer};
use crate::agent::{TIMEOUT, has, new_token, within};
use crate::prometheus::{Prometheus, RULES};

const GROUP: &str = "accounts";
const DASHBOARD: &str = include_str!("../../../../../deploy/grafana/cluster.json");

/// Makes each commit take one and a half seconds.
const SLOW_COMMITS: &str = "
    CREATE FUNCTION nap() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_sleep(1.5 - extract(epoch FROM clock_timestamp() - now())); RETURN NULL;
    END $$;
    CREATE TRIGGER nap AFTER UPDATE ON durable_shards EXECUTE FUNCTION nap()";

async fn scraped(server: &Postgres, rules: &str) -> Option<(Wallets, Prometheus)> {
    let mut wallets = Wallets::on(&server.url())?;
    wallets.start(&["a"]).await;
    wallets.apply("ann", "1", &deposit(100));
    let prometheus = Prometheus::start(rules, &[wallets.admin("a")]);
    within(TIMEOUT, || prometheus.finds("count_over_time(cluster_durable_requests_total[1m]) > 2"));
    assert_eq!(prometheus.query("ALERTS").unwrap(), [] as [Value; 0]);
    Some((wallets, prometheus))
}

#[tokio::test]
async fn the_dashboard_has_data_and_a_bad_state_a_restore_and_an_outage_raise_their_alerts() {
    skip_without!(POSTGRES, PROMETHEUS);
    let mut server = Postgres::new().await.unwrap();
    let Some((wallets, prometheus)) = scraped(&server, RULES).await else { return };
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = targets
        .map(|target| target["expr"].as_str().unwrap().replace("$job", "service").replace("$__rate_interval", "1m"));
    let queries =
        Vec::from_iter(queries.filter(|query| query.contains("cluster_shard") || query.contains("cluster_durable_")));
    assert!(!queries.is_empty());
    queries.iter().for_each(|query| prometheus.finds(query).unwrap());

    server
        .sql(&format!("INSERT INTO durable_states SELECT id, 'bob', '\\x{UNDECODABLE}' FROM durable_groups"))
        .await
        .unwrap();
    wallets.apply("ann", "2", &transfer("bob", 10));
    within(TIMEOUT, || {
        wallets.try_balance("bob").unwrap_err();
        prometheus
            .fires_for(GROUP, "ClusterDurableRequestsFailing")
            .and(prometheus.fires_for(GROUP, "ClusterStoredMessagesStuck"))
    });
    // Row by row, it could deadlock with a commit.
    server.sql("LOCK durable_shards IN EXCLUSIVE MODE; UPDATE durable_shards SET sequence = 0").await.unwrap();
    within(TIMEOUT, || prometheus.fires_for(GROUP, "ClusterStoreWentBack"));
    server.crash();
    within(TIMEOUT, || {
        prometheus.fires_for(GROUP, "ClusterShardsUnowned").and(prometheus.fires_for(GROUP, "ClusterStoreFailing"))
    });
}

#[tokio::test]
async fn a_lock_on_the_messages_and_slow_commits_raise_their_alerts_and_the_runbook_finds_them() {
    skip_without!(POSTGRES, PROMETHEUS);
    let server = Postgres::new().await.unwrap();
    let late_after_5_s = RULES.replace("lag_seconds[5m])) > 60", "lag_seconds[5m])) > 5");
    let Some((mut wallets, prometheus)) = scraped(&server, &late_after_5_s).await else { return };
    wallets.apply("ann", "2", &serde_json::json!({ "hold": { "amount": 30, "seconds": 2 } }));
    let mut psql = server.program("psql");
    wallets.processes.spawn("lock", psql.args(["-c", "BEGIN; LOCK durable_messages; SELECT pg_sleep(90)"])).unwrap();
    within(TIMEOUT, || {
        prometheus
            .fires_for(GROUP, "ClusterStoreFailing")
            .and(prometheus.fires_for(GROUP, "ClusterStoredMessagesStuck"))?;
        prometheus.finds("cluster_durable_message_lag_seconds > 5 and cluster_durable_messages_failed_total == 0")
    });
    let said = wallets.follow("A slow database", 0).await.unwrap();
    let holder = said.lines().find(|line| line.contains("LOCK durable_messages")).unwrap().split('|').next().unwrap();
    server.sql(&format!("SELECT pg_terminate_backend({holder})")).await.unwrap();
    within(TIMEOUT, || {
        has(wallets.balance("ann").to_string(), "100").and(prometheus.finds("cluster_durable_message_lag_seconds < 1"))
    });

    server.sql(SLOW_COMMITS).await.unwrap();
    within(TIMEOUT, || {
        wallets.balance("ann");
        let doctor = wallets.shell("cluster doctor").unwrap_or_else(|said| said);
        prometheus.fires_for(GROUP, "ClusterStoreSlow").and(has(doctor, "the store takes 1."))
    });
}

#[tokio::test]
async fn a_replica_with_another_token_raises_the_alert_for_disputed_shards() {
    skip_without!(PROMETHEUS);
    let Some(mut wallets) = Wallets::on_sqlite() else { return };
    wallets.start(&["a"]).await;
    wallets.token = new_token();
    let stranger = wallets.launch("b").await;
    let prometheus = Prometheus::start(RULES, &[wallets.admin("a"), stranger]);
    within(TIMEOUT, || prometheus.fires_for(GROUP, "ClusterShardsDisputed"));
}
