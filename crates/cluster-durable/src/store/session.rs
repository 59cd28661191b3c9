//! One connection of the program `cluster-durable`, to either kind of database.
//!
//! Unlike a node's calls, a session keeps a transaction open between statements, streams results, and loads rows in
//! bulk. Opening one creates no table, and only [`Session::migrate`] prepares it for writes.

use std::io;

use super::calls::bounded;
use super::migrations::NewStore;
use super::sql::{Dialect, Purpose, Row, Statement, Survey, Transaction};
use super::{StoreErrorKind, is_postgres, postgres, sqlite, unquoted, why_unknown};

pub(crate) enum Session {
    Postgres(Box<postgres::session::Session>),
    Sqlite(Box<sqlite::session::Session>),
}

/// Whether the URL itself holds a password. One that cannot be parsed is refused when it is opened.
pub(crate) fn has_password(url: &str) -> bool {
    let url = unquoted(url);
    is_postgres(url) && postgres::session::has_password(url)
}

impl Session {
    pub(crate) async fn open(url: &str, purpose: Purpose) -> io::Result<(Self, Survey)> {
        let url = unquoted(url);
        if let Some(path) = url.strip_prefix("sqlite:") {
            let (session, survey) = sqlite::session::Session::open(path.strip_prefix("//").unwrap_or(path), purpose)?;
            return Ok((Self::Sqlite(Box::new(session)), survey));
        }
        if !is_postgres(url) {
            return Err(StoreErrorKind::Invalid.with(why_unknown(url)).into());
        }
        let (session, survey) = postgres::session::Session::open(url, purpose).await?;
        Ok((Self::Postgres(Box::new(session)), survey))
    }

    pub(crate) const fn dialect(&self) -> Dialect {
        match self {
            Self::Postgres(_) => Dialect::Postgres,
            Self::Sqlite(_) => Dialect::Sqlite,
        }
    }

    /// Creates the tables that the store lacks.
    pub(crate) async fn migrate(&mut self, purpose: Purpose) -> io::Result<()> {
        let new = if purpose == Purpose::Create { NewStore::Expected } else { NewStore::Unexpected };
        match self {
            Self::Postgres(session) => session.migrate(new).await,
            Self::Sqlite(session) => session.migrate(new),
        }
    }

    /// Commits if `work` succeeds. The methods below may be called only within it.
    pub(crate) async fn transact<T>(
        &self,
        kind: Transaction,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let attempt = async {
            match self {
                Self::Postgres(session) => session.begin(kind).await?,
                Self::Sqlite(session) => session.begin(kind)?,
            }
            let result = work.await?;
            self.execute("COMMIT").await.map(|()| result)
        };
        let outcome = Box::pin(attempt).await;
        if outcome.is_err() {
            // If this fails too, the end of the connection rolls back.
            let _ = bounded(self.execute("ROLLBACK")).await;
        }
        outcome
    }

    /// Runs statements that have no values, and discards their rows.
    pub(crate) async fn execute(&self, statements: &str) -> io::Result<()> {
        match self {
            Self::Postgres(session) => session.execute(statements).await,
            Self::Sqlite(session) => session.execute(statements),
        }
    }

    pub(crate) async fn query(&self, statement: Statement) -> io::Result<Vec<Row>> {
        match self {
            Self::Postgres(session) => session.query(statement).await,
            Self::Sqlite(session) => session.query(&statement),
        }
    }

    /// Passes on each row of a query as it arrives, so memory does not grow with the result.
    pub(crate) async fn stream(&self, query: &str, each: impl AsyncFnMut(Row) -> io::Result<()>) -> io::Result<()> {
        match self {
            Self::Postgres(session) => session.stream(query, each).await,
            Self::Sqlite(session) => session.stream(query, each).await,
        }
    }

    /// Inserts rows, each of which has a value for each of the `columns`.
    pub(crate) async fn load(&self, table: &str, columns: &str, rows: impl Iterator<Item = Row>) -> io::Result<()> {
        match self {
            Self::Postgres(session) => session.load(table, columns, rows).await,
            Self::Sqlite(session) => session.load(table, columns, rows),
        }
    }
}
