//! The changes of groups' roles, of which a command combines several into one atomic step.
//!
//! A step holds a lock, so what it has read stays true until it commits.

use std::hash::{BuildHasher as _, RandomState};
use std::io;

use super::failed;
use super::group::Header;
use super::roles::{GroupRow, Groups, MoveId, Role, SourcePhase, TargetPhase, taken};
use super::snapshot::{IS_ERASURE, Snapshot};
use crate::store::closure::{Closure, tombstone};
use crate::store::session::Session;
use crate::store::sql::{Dialect, Statement, Survey, Value};

/// How many origins a copy chooses from.
/// An *origin* is the number by which nodes tell apart groups of one name in different databases.
const ORIGINS: u64 = 1 << 20;

pub(super) struct Change<'a> {
    session: &'a Session,
    /// Sees the changes so far.
    pub(super) now: Snapshot<'a>,
}

pub(super) fn overtaken() -> io::Error {
    failed("another command has changed the store meanwhile: see `cluster-durable groups`")
}

impl<'a> Change<'a> {
    pub(super) const fn new(session: &'a Session, survey: &'a Survey) -> Self {
        Self { session, now: Snapshot::new(session, survey) }
    }

    pub(super) async fn groups(&self) -> io::Result<Groups> {
        self.now.groups().await
    }

    /// Adds a row without shards, and returns its id.
    pub(super) async fn insert(&self, name: &str, role: Role, origin: u64) -> io::Result<u32> {
        let insert = "INSERT INTO durable_groups (name, shards, origin) VALUES (?, 0, ?) RETURNING id";
        let rows = self.session.query(Statement::new(insert, [Value::Text(role.label(name)), origin.into()])).await?;
        let id = rows.first().ok_or_else(|| failed("the new group is not there"))?.number(0) as u32;
        self.add_placeholder(id).await.map(|()| id)
    }

    /// Adds the shard -1, because a node refuses a store in which a group has no row of a shard.
    async fn add_placeholder(&self, id: u32) -> io::Result<()> {
        self.session.execute(&format!("INSERT INTO durable_shards VALUES ({id}, -1, 0, 0, 0)")).await
    }

    async fn delete_shards(&self, id: u32) -> io::Result<()> {
        let tables = ["durable_owners", "durable_shards", "durable_versions"];
        self.session.execute(&tables.map(|table| format!("DELETE FROM {table} WHERE group_id = {id};")).concat()).await
    }

    async fn rename(&self, id: u32, label: String, shards: u32) -> io::Result<()> {
        let update = format!("UPDATE durable_groups SET name = ?, shards = {shards} WHERE id = {id}");
        self.session.query(Statement::new(&update, [Value::Text(label)])).await.map(drop)
    }

    pub(super) async fn set_origin(&self, id: u32, origin: u64) -> io::Result<()> {
        self.session.execute(&format!("UPDATE durable_groups SET origin = {origin} WHERE id = {id}")).await
    }

    /// Takes one side of a move from a phase to the next, as a compare-and-set. Returns its rows.
    pub(super) async fn advance(&self, from: Role, to: Role) -> io::Result<Vec<GroupRow>> {
        let rows = self.groups().await?.with(from);
        for group in &rows {
            self.rename(group.id, to.label(&group.name), 0).await?;
        }
        if rows.is_empty() { Err(overtaken()) } else { Ok(rows) }
    }

    /// Gives the rows of an export a role, as a compare-and-set.
    pub(super) async fn advance_export(&self, group: &GroupRow, to: Role) -> io::Result<()> {
        if !self.groups().await?.0.contains(group) {
            return Err(overtaken());
        }
        self.rename(group.id, to.label(&group.name), 0).await
    }

    /// Closes a name, or changes the reason. Fails if an open group has it.
    pub(super) async fn close(&self, name: &str, reason: Closure) -> io::Result<()> {
        self.free(name).await?;
        self.insert(name, Role::Closed(reason), reason as u64).await.map(drop)
    }

    /// Frees a name if it is closed. Fails if an open group has it.
    pub(super) async fn free(&self, name: &str) -> io::Result<()> {
        match self.groups().await?.visible(name) {
            None => Ok(()),
            Some(GroupRow { role: Role::Open, .. }) => Err(taken(name)),
            Some(GroupRow { id, .. }) => self.delete(*id).await,
        }
    }

    /// Deletes a row that has never had data.
    async fn delete(&self, id: u32) -> io::Result<()> {
        self.delete_shards(id).await?;
        self.session.execute(&format!("DELETE FROM durable_groups WHERE id = {id}")).await
    }

    /// Makes the mark of `init` the newest row.
    pub(super) async fn await_service(&self) -> io::Result<()> {
        for mark in self.groups().await?.with(Role::Init) {
            self.delete(mark.id).await?;
        }
        self.insert("", Role::Init, 0).await.map(drop)
    }

    /// Leaves a group to the sweep. From then on no node can commit to it, or send to it.
    pub(super) async fn discard(&self, id: u32) -> io::Result<()> {
        self.delete_shards(id).await?;
        self.add_placeholder(id).await?;
        self.rename(id, Role::Removed.label(&id.to_string()), 0).await
    }

    /// Discards an open or exported group, and leaves its [`tombstone`].
    pub(super) async fn remove(&self, GroupRow { id, name, .. }: &GroupRow) -> io::Result<()> {
        self.clear_tombstone(name).await?;
        self.discard(*id).await?;
        self.rename(*id, tombstone(name), 0).await
    }

    /// Lets nodes create a removed group again.
    pub(super) async fn clear_tombstone(&self, group: &str) -> io::Result<()> {
        for GroupRow { id, name, role, .. } in self.groups().await?.with(Role::Removed) {
            if role.label(&name) == tombstone(group) {
                self.rename(id, role.label(&id.to_string()), 0).await?;
            }
        }
        Ok(())
    }

    /// Discards the old rows of a move. If an earlier move had brought them here, its record leads to their successor.
    pub(super) async fn discard_retired(&self, group: &GroupRow) -> io::Result<()> {
        let groups = self.groups().await?;
        let is_its_record = |record: &&GroupRow| {
            matches!(record.role, Role::Target(_, TargetPhase::Published)) && record.origin == u64::from(group.id)
        };
        if let Some(successor) = groups.successor(group) {
            for record in groups.named(&group.name).filter(is_its_record) {
                self.set_origin(record.id, successor).await?;
            }
        }
        self.forget_destination(group).await?;
        self.discard(group.id).await
    }

    /// Deletes the record of where a move has taken this group.
    async fn forget_destination(&self, source: &GroupRow) -> io::Result<()> {
        let Role::Source(id, _) = source.role else { return Ok(()) };
        for record in self.groups().await?.with(Role::Destination(id)) {
            self.delete(record.id).await?;
        }
        Ok(())
    }

    /// Ends every import, restore or move that has yet to publish this name here.
    pub(super) async fn cancel_arrivals(&self, name: &str) -> io::Result<()> {
        for group in self.groups().await?.named(name) {
            if let Role::Target(id, phase @ (TargetPhase::Planned | TargetPhase::Copying)) = group.role {
                self.cancel_move(id, phase).await?;
            }
        }
        self.discard_staged(name).await
    }

    /// Ends a move to this store for good. Its names stay closed.
    pub(super) async fn cancel_move(&self, id: MoveId, phase: TargetPhase) -> io::Result<()> {
        let groups = self.groups().await?;
        let records = self.advance(Role::Target(id, phase), Role::Target(id, TargetPhase::Cancelled)).await?;
        for GroupRow { name, .. } in &records {
            self.discard_staged(name).await?;
            if groups.has(name, Role::Closed(Closure::MovingIn)) {
                self.close(name, Closure::MoveUndone).await?;
            }
        }
        Ok(())
    }

    async fn discard_staged(&self, name: &str) -> io::Result<()> {
        for group in self.groups().await?.named(name).filter(|group| group.role == Role::Staged) {
            self.discard(group.id).await?;
        }
        Ok(())
    }

    /// Adds a hidden group for each header, and returns their ids. Earlier ones of these names can no longer be published.
    pub(super) async fn stage(&self, headers: &[Header]) -> io::Result<Vec<u32>> {
        let mut ids = Vec::new();
        for Header { name, origin, .. } in headers {
            self.discard_staged(name).await?;
            // If some nodes still use the original, or another copy, they notice by the origin. The lower one wins.
            let origin = origin.wrapping_sub(1 + RandomState::new().hash_one(name) % (*origin).clamp(1, ORIGINS));
            ids.push(self.insert(name, Role::Staged, origin).await?);
        }
        Ok(ids)
    }

    /// Gives a staged group its name and its shards.
    pub(super) async fn publish(&self, id: u32, header: &Header) -> io::Result<()> {
        let Header { name, shards, version, token, sequence, clock, .. } = header;
        if !self.groups().await?.is_staged(id) {
            return Err(failed(format!("another import or a removal of the group {name:?} has begun meanwhile")));
        }
        self.free(name).await?;
        self.delete_shards(id).await?;
        self.rename(id, name.clone(), *shards).await?;
        let mut inserts = format!(
            "WITH RECURSIVE numbers (shard) AS (SELECT 0 UNION ALL SELECT shard + 1 FROM numbers WHERE shard + 1 < {shards})
            INSERT INTO durable_shards SELECT {id}, shard, {token}, {sequence}, {clock} FROM numbers;"
        );
        if *version > 1 {
            inserts += &format!("INSERT INTO durable_versions VALUES ({id}, {version});");
        }
        if header.is_store_arbiter {
            inserts += &format!(
                "INSERT INTO durable_owners SELECT group_id, shard, NULL, token FROM durable_shards WHERE group_id = {id};"
            );
        }
        self.session.execute(&inserts).await
    }

    /// Hides an open group and closes its name. No node of any release can commit to it any more, or send to it.
    pub(super) async fn fence(&self, group: &GroupRow, by: MoveId) -> io::Result<()> {
        self.fence_as(group, Role::Source(by, SourcePhase::Fenced), Closure::MovingOut).await
    }

    /// As [`fence`](Self::fence).
    pub(super) async fn fence_for_export(&self, group: &GroupRow) -> io::Result<()> {
        self.fence_as(group, Role::Exporting, Closure::Exporting).await
    }

    /// Records that the file is whole, with a reason that every release knows, and that stops no backup of other groups.
    pub(super) async fn finish_export(&self, group: &GroupRow) -> io::Result<()> {
        self.advance_export(group, Role::Exported).await?;
        self.close(&group.name, Closure::MovedOut).await
    }

    async fn fence_as(&self, GroupRow { id, name, .. }: &GroupRow, role: Role, reason: Closure) -> io::Result<()> {
        if self.session.dialect() == Dialect::Postgres {
            // The sweep of an owner that finds no head would take these erasures for finished.
            let erasures = format!("FROM durable_receipts erasure WHERE group_id + 0 = {id} AND {IS_ERASURE}");
            let blank = format!("durable_blank(group_id, shard, set_byte(id, 0, 255), {})", i32::MAX);
            self.session
                .execute(&format!("SELECT durable_begin(); SELECT {blank} {erasures}; DELETE {erasures}"))
                .await?;
        }
        self.negate_shards(*id).await?;
        self.rename(*id, role.label(name), 0).await?;
        self.close(name, reason).await
    }

    /// Records in a move's source that the target has taken over.
    pub(super) async fn retire(&self, id: MoveId, phase: SourcePhase) -> io::Result<()> {
        let groups = self.groups().await?;
        if groups.outgoing() == Some((id, SourcePhase::Retired)) {
            return Ok(());
        }
        for group in self.advance(Role::Source(id, phase), Role::Source(id, SourcePhase::Retired)).await? {
            if groups.has(&group.name, Role::Closed(Closure::MovingOut)) {
                self.close(&group.name, Closure::MovedOut).await?;
            }
        }
        Ok(())
    }

    /// Reverses a [fence](Self::fence) exactly.
    pub(super) async fn reopen(&self, group @ GroupRow { id, name, .. }: &GroupRow) -> io::Result<()> {
        self.forget_destination(group).await?;
        self.free(name).await?;
        self.negate_shards(*id).await?;
        // A replica that had opened the group just before the fence may have adopted the negative numbers.
        self.session.execute(&format!("DELETE FROM durable_owners WHERE group_id = {id} AND shard < 0")).await?;
        self.rename(*id, name.clone(), self.now.heads(*id).await?.len() as u32).await
    }

    /// Every commit and every new owner needs its shard's head. This keeps the heads, but where no node looks for them.
    async fn negate_shards(&self, id: u32) -> io::Result<()> {
        self.session.execute(&format!("UPDATE durable_shards SET shard = -1 - shard WHERE group_id = {id}")).await
    }
}
