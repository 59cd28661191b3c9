//! Runs the statements of `docs/guide/fencing-sql.md` on real databases.
//!
//! Each test starts its server in a temporary directory. `cargo test -p counter --test fencing_sql` needs Debian's
//! `postgresql`. With `-- --ignored` it needs `mariadb-server-core` and `mariadb-client-core`, on which the settings
//! for `MySQL` are tested too.

#![cfg(unix)]

mod mariadb;
mod session;

use counter::sql::guide;
use counter::sql::postgres::Postgres;

use mariadb::MariaDb;
use session::Session;

const SHARDS: u32 = 4;

/// The two highest tokens that the page allows for.
const OLD: u64 = (1 << 53) - 2;
const NEW: u64 = OLD + 1;

#[tokio::test]
async fn the_guides_sql_fences_on_postgresql() {
    if let Err(missing) = Postgres::find() {
        outside_tools::report_missing(&format!("PostgreSQL ({missing})"));
        return;
    }
    let server = Postgres::new().await.unwrap();
    let connect = || {
        let mut psql = server.program("psql");
        psql.args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"]);
        Session::new(psql, r"\echo :ROW_COUNT")
    };
    Database { connect: &connect, timeouts: guide::under("PostgreSQL") }.check().await;
}

#[tokio::test]
#[ignore = "needs MariaDB, which the gate does not install"]
async fn the_guides_sql_fences_on_mariadb() {
    for settings in ["MariaDB", "MySQL"] {
        let server = MariaDb::new().await;
        Database { connect: &|| server.connect(), timeouts: guide::under(settings) }.check().await;
    }
}

struct Database<'a> {
    connect: &'a dyn Fn() -> Session,
    timeouts: &'a str,
}

impl Database<'_> {
    async fn check(&self) {
        self.run(&guide::schema(SHARDS)).await.unwrap();
        self.run("CREATE TABLE notes (token BIGINT);").await.unwrap();
        self.an_owner_writes_until_it_has_a_successor(0).await;
        self.a_silent_owner_does_not_block_its_successor(1).await;
        self.the_wait_for_a_foreign_lock_ends(2).await;
        self.another_number_of_shards_is_refused(3).await;
    }

    async fn an_owner_writes_until_it_has_a_successor(&self, shard: u32) {
        for (step, token, rows) in [
            ("the first load", OLD, 1),
            ("a write", OLD, 1),
            ("another write", OLD, 1),
            ("the successor's load", NEW, 1),
            ("a late write", OLD, 0),
            ("the successor's write", NEW, 1),
        ] {
            assert_eq!(self.run(&guide::fence(shard, SHARDS, token)).await, Ok(rows), "{step}");
        }
    }

    async fn a_silent_owner_does_not_block_its_successor(&self, shard: u32) {
        let mut owner = (self.connect)();
        let fence = guide::fence(shard, SHARDS, OLD);
        let write = format!("{} BEGIN; {fence} INSERT INTO notes VALUES ({OLD});", self.timeouts);
        assert_eq!(owner.run(&write).await, Ok(1));
        assert_eq!(self.run(&guide::fence(shard, SHARDS, NEW)).await, Ok(1), "the load after a silent owner");
        owner.run("COMMIT;").await.expect_err("the former owner has committed");
        assert_eq!(self.run("DELETE FROM notes;").await, Ok(0), "the former owner's write has landed");
    }

    async fn the_wait_for_a_foreign_lock_ends(&self, shard: u32) {
        let mut without_timeouts = (self.connect)();
        assert_eq!(without_timeouts.run(&format!("BEGIN; {}", guide::fence(shard, SHARDS, OLD))).await, Ok(1));
        let error = self.run(&guide::fence(shard, SHARDS, NEW)).await.unwrap_err();
        assert!(error.contains("lock timeout") || error.contains("Lock wait timeout"), "{error}");
    }

    async fn another_number_of_shards_is_refused(&self, shard: u32) {
        for (shard, count) in [(shard, 2 * SHARDS), (SHARDS, 2 * SHARDS), (0, SHARDS / 2)] {
            assert_eq!(self.run(&guide::fence(shard, count, NEW)).await, Ok(0), "shard {shard} of {count}");
        }
        assert_eq!(self.run(&guide::fence(shard, SHARDS, OLD)).await, Ok(1), "the rightful owner");
    }

    /// Uses a new connection with the page's timeouts.
    async fn run(&self, sql: &str) -> Result<u64, String> {
        (self.connect)().run(&format!("{}{sql}", self.timeouts)).await
    }
}
