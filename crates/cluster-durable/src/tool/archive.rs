//! A store as a command sees it: opened for one purpose, and used in transactions.

use std::io;

use cluster_sites::internal::PLANTING;

use super::change::Change;
use super::roles::{Groups, Role};
use super::rows::{Item, Table};
use super::snapshot::Snapshot;
use super::{failed, is_silent, say, warn};
use crate::store::session::Session;
pub(super) use crate::store::sql::Purpose;
use crate::store::sql::{Dialect, Row, Statement, Survey, Transaction};

/// The most rows that one statement deletes, which keeps each hold of SQLite's write lock short.
const DELETED_MAX: u32 = 5_000;

pub(super) struct Archive {
    session: Session,
    survey: Survey,
}

impl Archive {
    /// Connects, and tells the user under this `title` where the URL has led.
    pub(super) async fn open(title: &str, url: &str, purpose: Purpose) -> io::Result<Self> {
        let (mut session, mut survey) = Session::open(url, purpose).await?;
        let name = &survey.name;
        say(&format!("{title}: {name}"));
        if purpose != Purpose::Create && !survey.objects.contains("durable_format") {
            return Err(failed(format!("{name}: no node has used this database or schema")));
        }
        if let Some(number) = survey.later_migration {
            warn(&format!(
                "warning: {name} is newer than this program, so a copy may lack the data of migration {number}: use the \
                 `cluster-durable` of your service's release"
            ))?;
        }
        if survey.is_ambiguous && is_silent() {
            warn(&format!("warning: the URL may not be meant for {name}"))?;
        }
        if purpose != Purpose::Read {
            if survey.is_ambiguous {
                return Err(failed(format!(
                    "the URL could mean another store than {name}, so that is left as it is: follow the warning above, \
                     write out the host, port, user, database and schema, or unset the variable that the warning names"
                )));
            }
            session.migrate(purpose).await?;
            survey.objects.extend(Snapshot::LATER_TABLES.map(String::from));
        }
        Ok(Self { session, survey })
    }

    pub(super) fn name(&self) -> &str {
        &self.survey.name
    }

    /// All that `work` reads is of one moment.
    pub(super) async fn read<T>(&self, work: impl AsyncFnOnce(&Snapshot<'_>) -> io::Result<T>) -> io::Result<T> {
        self.session.transact(Transaction::Snapshot, work(&Snapshot::new(&self.session, &self.survey))).await
    }

    pub(super) async fn groups(&self) -> io::Result<Groups> {
        self.read(async |snapshot| snapshot.groups().await).await
    }

    /// Streams the rows of a fenced group, which cannot change. SQLite cannot reuse its log while a snapshot is open, so
    /// there none is open while `each` runs, which may write to the same file.
    pub(super) async fn fenced_items(
        &self,
        group: u32,
        mut each: impl AsyncFnMut(Item) -> io::Result<()>,
    ) -> io::Result<()> {
        let heads = self.read(async |snapshot| snapshot.heads(group).await).await?;
        if self.session.dialect() == Dialect::Postgres {
            return self.read(async |snapshot| snapshot.items(group, &heads, each).await).await;
        }
        for table in Table::ALL {
            let mut after = None;
            loop {
                let page = self.read(async |snapshot| snapshot.page(table, group, &mut after).await).await?;
                if page.is_empty() {
                    break;
                }
                for row in page {
                    each(table.item(row, &heads)).await?;
                }
            }
        }
        Ok(())
    }

    /// Runs one atomic step of a command, during which no other command takes one and no node creates a group.
    pub(super) async fn change<T>(&self, work: impl AsyncFnOnce(&Change<'_>) -> io::Result<T>) -> io::Result<T> {
        self.write(Transaction::LockNames, work(&Change::new(&self.session, &self.survey))).await
    }

    /// As [`change`](Self::change), and no node commits meanwhile either.
    pub(super) async fn change_exclusively<T>(
        &self,
        work: impl AsyncFnOnce(&Change<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        pause_for_test("PLANTED_PAUSES_BEFORE_LOCK");
        self.write(Transaction::LockCommits, work(&Change::new(&self.session, &self.survey))).await
    }

    /// Inserts rows, each with its group's id and then the table's [columns](Table::columns).
    pub(super) async fn load(&self, table: Table, rows: impl Iterator<Item = Row>) -> io::Result<()> {
        let columns = format!("group_id, {}", table.columns());
        self.write(Transaction::Write, self.session.load(table.name(), &columns, rows)).await
    }

    pub(super) const fn dialect(&self) -> Dialect {
        self.session.dialect()
    }

    async fn write<T>(&self, kind: Transaction, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let result = self.session.transact(kind, work).await?;
        pause_for_test("PLANTED_PAUSES");
        Ok(result)
    }

    /// Deletes the data of all removed groups.
    pub(super) async fn sweep(&self) -> io::Result<()> {
        let ids = Vec::from_iter(self.groups().await?.with(Role::Removed).iter().map(|group| group.id.to_string()));
        if ids.is_empty() {
            return Ok(());
        }
        for table in Table::ALL.map(Table::name) {
            let removed = format!("FROM {table} WHERE group_id IN ({})", ids.join(", "));
            let delete = match self.session.dialect() {
                Dialect::Postgres => format!("DELETE {removed}"),
                Dialect::Sqlite => {
                    format!("DELETE FROM {table} WHERE rowid IN (SELECT rowid {removed} LIMIT {DELETED_MAX})")
                }
            };
            let first = Statement::new(&format!("SELECT 1 {removed} LIMIT 1"), []);
            while !self.session.transact(Transaction::Snapshot, self.session.query(first.clone())).await?.is_empty() {
                self.write(Transaction::Write, self.session.execute(&delete)).await?;
            }
        }
        Ok(())
    }
}

/// Lets a test take a command from commit to commit, and kill it or run another in between.
fn pause_for_test(variable: &str) {
    if PLANTING && std::env::var_os(variable).is_some() {
        say("paused");
        let _ = io::stdin().read_line(&mut String::new());
    }
}
