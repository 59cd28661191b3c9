//! The command `move`, which takes all groups to another store or to other numbers of shards.
//!
//! Each step but the copy is one transaction on one side, and checks the phase that the step before has left.
//!
//! | step | side | afterwards, nodes can serve |
//! |---|---|---|
//! | plan: record the move's id, and close the names | target | the source |
//! | fence | source | nothing |
//! | stage, copy and verify | target | nothing |
//! | publish | target | the target |
//! | retire | source | the target |
//!
//! The plan precedes the fence for two reasons. A node with the new URL never finds a free name while the source is
//! down. And only one target ever knows the id in a fenced source, so a repeat cannot publish a second copy elsewhere.
//! In a move within one store, the two sides are two connections to it.
//!
//! A move leaves out the names that an earlier move has closed, and warns of each. An unfinished import must first be
//! repeated or removed. If the move is refused because the source is served, the names at the target stay closed until the
//! next move or a `remove`. Each group keeps its arbiter, and each request id its remaining time. A move that has run out
//! of room on SQLite can still be undone.

use std::hash::{BuildHasher as _, RandomState};
use std::io;

use cluster_sites::planted;

use super::archive::{Archive, Purpose};
use super::change::{Change, overtaken};
use super::group::Header;
use super::loader::Loader;
use super::progress::Progress;
use super::roles::{GroupRow, MoveId, Role, SourcePhase, TargetPhase};
use super::rows::{Digest, Item};
use super::snapshot::Snapshot;
use super::{failed, quiescence, say, target};
use crate::store::closure::Closure;

/// The new numbers of shards, by the groups' names.
type Shards = [(String, u32)];

struct Move<'a> {
    id: MoveId,
    source: &'a Archive,
    target: Archive,
    shards: &'a Shards,
}

pub(super) async fn run(url: &str, to: Option<&str>, shards: &Shards) -> io::Result<()> {
    let source = &Archive::open("source", url, Purpose::Change).await?;
    let groups = source.groups().await?;
    // After a finished move within the store, the next one is a new move.
    let is_history =
        |(id, phase): &(MoveId, SourcePhase)| *phase == SourcePhase::Retired && groups.incoming(*id).is_some();
    match groups.outgoing().filter(|last| !is_history(last)) {
        Some((_, SourcePhase::Undoing)) => Err(failed("the last move is being undone: run `undo-move` again first")),
        Some((id, phase)) => {
            check_names(shards, &groups.with(Role::Source(id, phase)))?;
            let target = target::open(source, id, to.unwrap_or(url), Purpose::Change).await?;
            Move { id, source, target, shards }.complete().await
        }
        None => {
            let open = groups.to_move()?;
            for warning in groups.omissions() {
                say(&warning);
            }
            check_names(shards, &open)?;
            // The fence discards the old rows of the last move within the store.
            if let Some((last, _)) = groups.outgoing() {
                target::check_rows(source, source, last).await?;
            }
            if to.is_none() && open.iter().all(|group| has_wanted_shards(group, shards)) {
                say("the groups have these numbers of shards already");
                return Ok(());
            }
            let target = Archive::open("target", to.unwrap_or(url), Purpose::Create).await?;
            let new = Move { id: MoveId(RandomState::new().hash_one(url)), source, target, shards };
            new.target.change(async |change| new.plan(change, &open, to.is_none()).await).await?;
            new.check_source_is_stopped().await?;
            source.change_exclusively(async |change| new.fence(change, &open).await).await?;
            say("the source is fenced; if this command is interrupted, run it again, or run `undo-move`");
            new.complete().await
        }
    }
}

fn wanted_shards(name: &str, shards: &Shards) -> Option<u32> {
    shards.iter().find(|(group, _)| group == name).map(|(_, count)| *count)
}

fn has_wanted_shards(group: &GroupRow, shards: &Shards) -> bool {
    wanted_shards(&group.name, shards).is_none_or(|count| count == group.shards)
}

fn check_names(shards: &Shards, groups: &[GroupRow]) -> io::Result<()> {
    let known = Vec::from_iter(groups.iter().map(|group| &group.name));
    for (name, count) in shards {
        if !known.contains(&name) {
            return Err(failed(format!("--shards names {name:?}, but the store has only {known:?}")));
        }
        if wanted_shards(name, shards) != Some(*count) {
            return Err(failed(format!("--shards gives {name:?} two numbers")));
        }
    }
    Ok(())
}

impl Move<'_> {
    const fn at_target(&self, phase: TargetPhase) -> Role {
        Role::Target(self.id, phase)
    }

    async fn plan(&self, change: &Change<'_>, moved: &[GroupRow], is_within_store: bool) -> io::Result<()> {
        let present = change.groups().await?;
        for GroupRow { name, .. } in moved {
            if !is_within_store && present.has(name, Role::Open) {
                return Err(failed(format!(
                    "the target has a group {name:?} already: remove it there if that is meant, or leave out --to if the \
                     target is the source"
                )));
            }
            present.check_no_move_needs(name)?;
            change.cancel_arrivals(name).await?;
            change.insert(name, self.at_target(TargetPhase::Planned), 0).await?;
            if !is_within_store {
                change.close(name, Closure::MovingIn).await?;
            }
        }
        Ok(())
    }

    /// This can take many seconds, so it follows the plan, which has closed the target's names.
    async fn check_source_is_stopped(&self) -> io::Result<()> {
        let checked = quiescence::check_store(self.source).await;
        if checked.is_err() {
            // A plan that stays would stop the target's backups. If this fails too, the next move cancels it.
            let _ = self.target.change(async |change| change.cancel_move(self.id, TargetPhase::Planned).await).await;
        }
        checked
    }

    async fn fence(&self, change: &Change<'_>, planned: &[GroupRow]) -> io::Result<()> {
        let groups = change.groups().await?;
        if groups.to_move()? != planned {
            return Err(failed("the source's groups have changed meanwhile: stop all nodes, and try again"));
        }
        for group in &groups.0 {
            match group.role {
                Role::Open => change.fence(group, self.id).await?,
                Role::Source(_, SourcePhase::Retired) => change.discard_retired(group).await?,
                Role::Source(..) => return Err(overtaken()),
                _ => {}
            }
        }
        if groups.incoming(self.id).is_none() {
            change.insert(self.target.name(), Role::Destination(self.id), 0).await?;
        }
        Ok(())
    }

    /// Takes the steps after the fence that are still missing.
    async fn complete(&self) -> io::Result<()> {
        match self.target.groups().await?.incoming(self.id) {
            None => return Err(overtaken()),
            Some(TargetPhase::Cancelled) => {
                return Err(failed("the move was cancelled at its target: run `undo-move`, and then move again"));
            }
            Some(TargetPhase::Published) => {
                // This writes, so the target's synchronous standbys have the groups before the source is retired.
                let published = self.at_target(TargetPhase::Published);
                self.target.change(async |change| change.advance(published, published).await).await?;
                self.published().await?;
                say("the target has been published already");
            }
            Some(phase) => {
                let transferred = self.transfer(phase).await;
                // If another command has discarded the copy, this one may have added rows to it after that command's sweep.
                transferred.and(self.target.sweep().await)?;
                self.published().await?;
            }
        }
        target::check_rows(self.source, &self.target, self.id).await?;
        self.source.change(async |change| change.retire(self.id, SourcePhase::Fenced).await).await?;
        self.source.sweep().await?;
        self.report().await
    }

    async fn transfer(&self, phase: TargetPhase) -> io::Result<()> {
        let fenced = Role::Source(self.id, SourcePhase::Fenced);
        // This writes, so the fence has reached the source's synchronous standbys even if its own commit was interrupted.
        let groups = self.source.change(async |change| change.advance(fenced, fenced).await).await?;
        let mut headers = self.source.read(async |snapshot| snapshot.headers(&groups).await).await?;
        for header in &mut headers {
            header.shards = wanted_shards(&header.name, self.shards).unwrap_or(header.shards);
        }
        let stage = async |change: &Change<'_>| {
            change.advance(self.at_target(phase), self.at_target(TargetPhase::Copying)).await?;
            change.stage(&headers).await
        };
        let staged = self.target.change(stage).await?;
        self.target.sweep().await?;
        for ((group, id), header) in groups.iter().zip(&staged).zip(&headers) {
            let sent = self.copy(group.id, *id, header).await?;
            self.target.read(async |snapshot| verify(snapshot, *id, header, sent).await).await?;
        }
        if self.source.groups().await?.with(fenced) != groups {
            return Err(overtaken());
        }
        self.target.change(async |change| self.publish(change, &staged, &headers).await).await?;
        for Header { name, shards, counts, .. } in &headers {
            say(&format!("moved {name} into {shards} shards: {counts}"));
        }
        Ok(())
    }

    async fn copy(&self, from: u32, to: u32, header: &Header) -> io::Result<Digest> {
        let mut progress = Progress::new("copied", std::slice::from_ref(header));
        let mut loader = Loader::new(&self.target, to, header);
        let mut digest = Digest::default();
        let mut rows = 0;
        let copy = async |item: Item| {
            rows += 1;
            progress.add_row();
            digest.add(&item);
            loader.add(item).await
        };
        self.source.fenced_items(from, copy).await?;
        if rows != header.counts.total() {
            return Err(overtaken());
        }
        loader.flush().await.map(|()| digest)
    }

    async fn publish(&self, change: &Change<'_>, staged: &[u32], headers: &[Header]) -> io::Result<()> {
        let records =
            change.advance(self.at_target(TargetPhase::Copying), self.at_target(TargetPhase::Published)).await?;
        // All three lists are in the order of the names.
        for ((record, id), header) in records.iter().zip(staged).zip(headers) {
            change.publish(*id, header).await?;
            change.set_origin(record.id, (*id).into()).await?;
        }
        Ok(())
    }

    /// The target's open groups. Fails if one that this move has published is gone, which the phase does not show.
    async fn published(&self) -> io::Result<Vec<GroupRow>> {
        let groups = self.target.groups().await?;
        if planted!(TrustsPhase) {
            return Ok(groups.with(Role::Open));
        }
        groups.check_published(self.id).map(|()| groups.with(Role::Open))
    }

    /// Fails if the outcome is not all that was asked for.
    async fn report(&self) -> io::Result<()> {
        let published = self.published().await?;
        if let Some(GroupRow { name, shards, .. }) = published.iter().find(|it| !has_wanted_shards(it, self.shards)) {
            return Err(failed(format!(
                "an earlier run has moved {name:?} into {shards} shards: to change that, run `move --shards` on the target"
            )));
        }
        let left = self.source.groups().await?;
        if let Some(GroupRow { name, .. }) = left.with(Role::Open).first().filter(|_| left.incoming(self.id).is_none())
        {
            return Err(failed(format!(
                "the move is finished, but a node has created the group {name:?} in the source since the fence: stop that \
                 node, and export or remove the group"
            )));
        }
        say(
            "the move is finished; the source keeps its old rows until you run `prune` there, with the same --to if any",
        );
        Ok(())
    }
}

/// Reads a staged group back, and compares it with what was read from the source.
async fn verify(target: &Snapshot<'_>, staged: u32, header: &Header, sent: Digest) -> io::Result<()> {
    let mut progress = Progress::new("verified", std::slice::from_ref(header));
    let mut found = Digest::default();
    let add = async |item: Item| {
        progress.add_row();
        found.add(&item);
        Ok(())
    };
    target.items(staged, &vec![header.head(); header.shards as usize], add).await?;
    if !target.groups().await?.is_staged(staged) {
        return Err(overtaken());
    }
    if found != sent {
        return Err(failed(format!(
            "the copy of {:?} differs from its source, so nothing is published: see what else writes to the target, and \
             run `move` again or `undo-move`",
            header.name
        )));
    }
    Ok(())
}
