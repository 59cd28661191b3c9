//! The queries of the commands, which run within a transaction.
//!
//! They also work on the tables of 0.5.0, because a command that only reads does not migrate them.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;

use super::failed;
use super::group::{Counts, Header, ShardRow};
use super::roles::{GroupRow, Groups, Role};
use super::rows::{Item, Table};
use crate::store::session::Session;
use crate::store::sql::{Dialect, Row, Statement, Survey};
use crate::store::{Group, Head, pointers};

/// Selects, as `erasure`, the rows that PostgreSQL keeps for erasures whose receipts are not all emptied yet.
pub(super) const IS_ERASURE: &str =
    "erasure.id > decode('fe', 'hex') AND erasure.id < decode('ff', 'hex') AND erasure.expires = 1::bigint << 62";

const PAGE_ROWS_MAX: usize = 2_000;
const PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;

pub(super) struct Snapshot<'a> {
    session: &'a Session,
    survey: &'a Survey,
}

/// What the unfinished erasures of a group have yet to do, by the ids of rows.
#[derive(Default)]
struct Erasures {
    deleted: BTreeSet<Bytes>,
    emptied: BTreeSet<Bytes>,
}

impl<'a> Snapshot<'a> {
    /// The tables whose absence the queries allow for.
    pub(super) const LATER_TABLES: [&'static str; 2] = ["durable_owners", "durable_versions"];

    pub(super) const fn new(session: &'a Session, survey: &'a Survey) -> Self {
        Self { session, survey }
    }

    async fn query(&self, text: &str) -> io::Result<Vec<Row>> {
        self.session.query(Statement::new(text, [])).await
    }

    async fn number(&self, text: &str) -> io::Result<u64> {
        Ok(self.query(text).await?.first().map_or(0, |row| row.number(0)))
    }

    /// The store's time in UTC, for people.
    pub(super) async fn time(&self) -> io::Result<String> {
        let select = match self.session.dialect() {
            Dialect::Postgres => "SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS')",
            Dialect::Sqlite => "SELECT datetime()",
        };
        Ok(self.query(select).await?.iter().map(|row| row.text(0)).collect())
    }

    pub(super) async fn groups(&self) -> io::Result<Groups> {
        let group = |row: Row| {
            let group = Group { id: row.number(1) as u32, shards: row.number(2) as u32, origin: row.number(3) };
            let label = row.text(0);
            let (role, name) = Role::parse(&label, group);
            GroupRow { name: name.to_owned(), role, id: group.id, shards: group.shards, origin: group.origin }
        };
        let rows = self.query("SELECT name, id, shards, origin FROM durable_groups ORDER BY id").await?;
        let mut groups = Vec::from_iter(rows.into_iter().map(group));
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Groups(groups))
    }

    /// The group's shards in the order of their numbers, also if a fence has made those negative.
    pub(super) async fn shards(&self, group: u32) -> io::Result<Vec<ShardRow>> {
        let number = "CASE WHEN s.shard < 0 THEN -1 - s.shard ELSE s.shard END";
        let owners = if self.survey.objects.contains("durable_owners") {
            format!(
                "CASE WHEN o.token IS NULL THEN 0 ELSE 1 END, coalesce(beat, 0) FROM durable_shards s
                LEFT JOIN durable_owners o ON o.group_id = {group} AND o.shard = {number}
                LEFT JOIN durable_nodes n ON n.id = o.node"
            )
        } else {
            "0, 0 FROM durable_shards s".to_owned()
        };
        let select = format!("SELECT s.token, sequence, clock, {owners} WHERE s.group_id = {group} ORDER BY {number}");
        let shard = |row: Row| ShardRow {
            head: Head { token: row.number(0), sequence: row.number(1), clock: row.number(2) },
            is_store_arbiter: row.number(3) > 0,
            beat: row.number(4),
        };
        Ok(self.query(&select).await?.into_iter().map(shard).collect())
    }

    pub(super) async fn heads(&self, group: u32) -> io::Result<Vec<Head>> {
        Ok(self.shards(group).await?.iter().map(|shard| shard.head).collect())
    }

    /// Whether a copy has had an owner since it was published. An owner raises its shard's token before it reads anything.
    pub(super) async fn has_had_owner(&self, copy: u32, original: &Header) -> io::Result<bool> {
        Ok(self.heads(copy).await?.iter().any(|head| *head != original.head()))
    }

    pub(super) async fn count_in(&self, table: Table, group: u32) -> io::Result<u64> {
        self.number(&format!("SELECT count(*) FROM {} WHERE group_id = {group}", table.name())).await
    }

    /// Counts the rows that [`items`](Self::items) passes on.
    pub(super) async fn count(&self, group: u32) -> io::Result<Counts> {
        let erased = self.erasures(group).await?.deleted.len() as u64;
        Ok(Counts {
            states: self.count_in(Table::States, group).await?,
            ids: self.count_in(Table::Receipts, group).await?.saturating_sub(erased),
            messages: self.count_in(Table::Messages, group).await?,
        })
    }

    pub(super) async fn header(&self, group: &GroupRow) -> io::Result<Header> {
        let GroupRow { id, name, .. } = group;
        let shards = self.shards(*id).await?;
        if group.role == Role::Open && shards.len() != group.shards as usize {
            return Err(failed(format!("the group {name:?} lacks rows of durable_shards: restore a whole backup")));
        }
        let highest = format!("SELECT coalesce(max(version), 1) FROM durable_versions WHERE group_id = {id}");
        let version = if self.survey.objects.contains("durable_versions") { self.number(&highest).await? } else { 1 };
        Ok(Header::new(group, version as u32, &shards, self.count(*id).await?))
    }

    pub(super) async fn headers(&self, groups: &[GroupRow]) -> io::Result<Vec<Header>> {
        let mut headers = Vec::new();
        for group in groups {
            headers.push(self.header(group).await?);
        }
        Ok(headers)
    }

    /// Streams a group's rows, as they will be once its erasures are finished. `heads` has those of its shards.
    pub(super) async fn items(
        &self,
        group: u32,
        heads: &[Head],
        mut each: impl AsyncFnMut(Item) -> io::Result<()>,
    ) -> io::Result<()> {
        let erasures = self.erasures(group).await?;
        for table in Table::ALL {
            let pass_on = async |row: Row| {
                let mut item = table.item(row, heads);
                match &mut item {
                    Item::Receipt { id, .. } if erasures.deleted.contains(id) => return Ok(()),
                    Item::Receipt { id, body, .. } if erasures.emptied.contains(id) => body.clear(),
                    _ => {}
                }
                each(item).await
            };
            self.session.stream(&table.select(table.columns(), group, None), pass_on).await?;
        }
        Ok(())
    }

    /// Reads the rows of SQLite that follow the one with the `rowid` in `after`, and advances that. The last page is empty.
    pub(super) async fn page(&self, table: Table, group: u32, after: &mut Option<u64>) -> io::Result<Vec<Row>> {
        let sizes = table.select("rowid, length(body)", group, *after);
        let select = table.select(table.columns(), group, *after);
        let (mut rows, mut bytes) = (0, 0);
        for size in self.query(&format!("{sizes} LIMIT {PAGE_ROWS_MAX}")).await? {
            if bytes < PAGE_BYTES_MAX {
                (rows, bytes, *after) = (rows + 1, bytes + size.number(1), Some(size.number(0)));
            }
        }
        self.query(&format!("{select} LIMIT {rows}")).await
    }

    /// Finds what `durable_blank` would change. SQLite finishes each erasure within its commit.
    async fn erasures(&self, group: u32) -> io::Result<Erasures> {
        let mut erasures = Erasures::default();
        if self.session.dialect() == Dialect::Sqlite {
            return Ok(erasures);
        }
        let unfinished = format!(
            "SELECT id, set_byte(id, 0, 255), clock FROM durable_receipts erasure JOIN durable_shards USING (group_id, shard)
            WHERE group_id + 0 = {group} AND {IS_ERASURE}"
        );
        for erasure in self.query(&unfinished).await? {
            erasures.deleted.insert(erasure.blob(0));
            let select = format!(
                "SELECT id FROM durable_receipts
                WHERE id > substr(?, 1, {}) AND id < ? AND group_id + 0 = {group} AND expires + 0 >= ?",
                pointers::PREFIX_LEN
            );
            let values = [erasure.blob(1).into(), erasure.blob(1).into(), erasure.number(2).into()];
            for pointer in self.session.query(Statement::new(&select, values)).await? {
                let id = pointer.blob(0);
                erasures.emptied.insert(id.slice(pointers::HEAD_LEN.min(id.len())..));
                erasures.deleted.insert(id);
            }
        }
        Ok(erasures)
    }
}
