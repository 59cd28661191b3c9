//! The counters' store on PostgreSQL, with the guide's SQL. Each transaction sleeps in the database, so the store's
//! capacity is the number of connections divided by that latency, on any machine that is fast enough.

use std::io;
use std::path::Path;
use std::time::Duration;

use counter::sql::{guide, postgres};
use counter::store::{Counts, Store};
use deadpool_postgres::tokio_postgres::{Config, NoTls};
use deadpool_postgres::{GenericClient, Hook, HookError, Manager, Pool, PoolError, Runtime};

/// The size of each server's pool.
pub(super) const CONNECTIONS: usize = 10;

/// The longest wait for a connection.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

const TABLE: &str = "CREATE TABLE counts (shard INT, key TEXT, value BIGINT NOT NULL, PRIMARY KEY (shard, key));";
const READ: &str = "SELECT key, value FROM counts WHERE shard = $1";
const WRITE: &str = "INSERT INTO counts VALUES ($1, $2, $3) ON CONFLICT (shard, key) DO UPDATE SET value = $3";

pub(super) struct Pooled {
    pool: Pool,
    shards: u32,
    fence: String,
    latency: Duration,
}

impl Pooled {
    pub(super) fn new(host: &Path, shards: u32, latency: Duration) -> io::Result<Self> {
        let mut config = Config::new();
        config.host_path(host).user(postgres::USER);
        let set_timeouts = Hook::async_fn(|client, _| {
            Box::pin(async { client.batch_execute(guide::under("PostgreSQL")).await.map_err(HookError::Backend) })
        });
        let pool = Pool::builder(Manager::new(config, NoTls))
            .max_size(CONNECTIONS)
            .runtime(Runtime::Tokio1)
            .wait_timeout(TIMEOUT)
            .create_timeout(TIMEOUT)
            .post_create(set_timeouts)
            .build()
            .map_err(io::Error::other)?;
        Ok(Self { pool, shards, fence: guide::fence("$1", shards, "$2"), latency })
    }

    pub(super) async fn create_tables(&self) -> Result<(), PoolError> {
        Ok(self.pool.get().await?.batch_execute(&(guide::schema(self.shards) + TABLE)).await?)
    }

    /// Fences and, if a count is given, sets it. Returns whether the token was accepted.
    async fn transact(&self, shard: i32, token: i64, count: Option<(&str, u64)>) -> Result<bool, PoolError> {
        let mut client = self.pool.get().await?;
        let transaction = client.transaction().await?;
        let fence = transaction.prepare_cached(&self.fence).await?;
        if transaction.execute(&fence, &[&shard, &token]).await? == 0 {
            return Ok(false);
        }
        if let Some((key, value)) = count {
            let write = transaction.prepare_cached(WRITE).await?;
            transaction.execute(&write, &[&shard, &key, &value.cast_signed()]).await?;
        }
        self.delay(&transaction).await?;
        transaction.commit().await?;
        Ok(true)
    }

    async fn fenced(&self, shard: u32, token: u64, count: Option<(&str, u64)>) -> io::Result<()> {
        if self.transact(shard.cast_signed(), token.cast_signed(), count).await.map_err(io::Error::other)? {
            return Ok(());
        }
        Err(io::Error::other(format!("shard {shard} has a later owner than that of token {token}")))
    }

    async fn select(&self, shard: i32) -> Result<Counts, PoolError> {
        let client = self.pool.get().await?;
        self.delay(&client).await?;
        let rows = client.query(&client.prepare_cached(READ).await?, &[&shard]).await?;
        Ok(rows.iter().map(|row| (row.get("key"), i64::cast_unsigned(row.get("value")))).collect())
    }

    async fn delay(&self, client: &impl GenericClient) -> Result<(), PoolError> {
        let sleep = client.prepare_cached("SELECT pg_sleep($1)").await?;
        client.execute(&sleep, &[&self.latency.as_secs_f64()]).await?;
        Ok(())
    }
}

impl Store for Pooled {
    async fn fence(&self, shard: u32, token: u64) -> io::Result<()> {
        self.fenced(shard, token, None).await
    }

    async fn read(&self, shard: u32) -> io::Result<Counts> {
        self.select(shard.cast_signed()).await.map_err(io::Error::other)
    }

    async fn write(&self, shard: u32, token: u64, key: &str, value: u64) -> io::Result<()> {
        self.fenced(shard, token, Some((key, value))).await
    }
}
