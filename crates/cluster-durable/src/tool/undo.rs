//! The command `undo-move`, which takes back a move whose target has not been served.
//!
//! It has three steps. The first marks the source's rows, so that `prune` leaves them alone. The second cancels the
//! move at the target for good, and closes what was published. Only then does the third reopen the source.

use std::io;

use super::archive::{Archive, Purpose};
use super::change::{Change, overtaken};
use super::group::Header;
use super::roles::{GroupRow, MoveId, Role, SourcePhase, TargetPhase, taken};
use super::rows::Table;
use super::{failed, say, target};
use crate::store::closure::Closure;

enum Verdict {
    Cancelled,
    /// The target's group of this name has been served, has got messages, or has moved on.
    Used(String),
}

pub(super) async fn run(url: &str, to: &str) -> io::Result<()> {
    let source = Archive::open("source", url, Purpose::Change).await?;
    let (id, phase) = last_move(&source).await?;
    let target = target::open(&source, id, to, Purpose::Change).await?;
    target.groups().await?.check_published(id)?;
    let groups = source.change(async |change| mark(change, id, phase).await).await?;
    let headers = source.read(async |snapshot| snapshot.headers(&groups).await).await?;
    match target.change_exclusively(async |change| cancel(change, id, &headers).await).await? {
        Verdict::Cancelled => {
            reopen(&source, Role::Source(id, SourcePhase::Undoing)).await?;
            target.sweep().await
        }
        Verdict::Used(name) => {
            source.change(async |change| change.retire(id, SourcePhase::Undoing).await).await?;
            let is_within_store = source.groups().await?.incoming(id).is_some();
            let rest = match (target::find_loss(&source, &target, id).await?, is_within_store) {
                (Some(loss), true) => format!("but {loss}: to go back, restore a backup; {}", target::IF_ON_PURPOSE),
                (Some(loss), false) => format!(
                    "but {loss}: to go back and lose what the target has accepted, make sure that no node can serve it, and \
                     run `undo-move --target-is-lost`"
                ),
                (None, true) => {
                    let shards = headers.iter().map(|old| format!(" --shards {}={}", old.name, old.shards));
                    format!("so the old rows are out of date: to go back, run `move{}`", String::from_iter(shards))
                }
                (None, false) => {
                    "so the old rows are out of date: to go back, `prune` the source and `move` the target there".into()
                }
            };
            Err(failed(format!("the group {name:?} has been served or changed since the move, {rest}")))
        }
    }
}

pub(super) async fn without_target(url: &str) -> io::Result<()> {
    let source = Archive::open("source", url, Purpose::Change).await?;
    let (id, phase) = last_move(&source).await?;
    if source.groups().await?.incoming(id).is_some() {
        return Err(failed("this store is the move's target too: leave out --target-is-lost"));
    }
    reopen(&source, Role::Source(id, phase)).await
}

async fn last_move(source: &Archive) -> io::Result<(MoveId, SourcePhase)> {
    let none = "the store has no move to undo: none has fenced it, or that was undone or pruned";
    source.groups().await?.outgoing().ok_or_else(|| failed(none))
}

async fn mark(change: &Change<'_>, id: MoveId, phase: SourcePhase) -> io::Result<Vec<GroupRow>> {
    let groups = change.groups().await?;
    let marked = change.advance(Role::Source(id, phase), Role::Source(id, SourcePhase::Undoing)).await?;
    // A closed name may have been removed, and then taken by a node. That must show before the target is gone.
    let is_within_store = groups.incoming(id).is_some();
    match marked.iter().find(|group| !is_within_store && groups.has(&group.name, Role::Open)) {
        Some(group) => Err(taken(&group.name)),
        None => Ok(marked),
    }
}

/// `headers` describes the source's groups, in the order of their names.
async fn cancel(change: &Change<'_>, id: MoveId, headers: &[Header]) -> io::Result<Verdict> {
    let groups = change.groups().await?;
    let phase = groups.incoming(id).ok_or_else(overtaken)?;
    groups.check_published(id)?;
    if phase == TargetPhase::Published {
        let mut published = Vec::new();
        let is_moved = |group: &GroupRow| headers.iter().any(|header| header.name == group.name);
        let has_other_groups = !groups.with(Role::Open).iter().all(is_moved);
        for (record, header) in groups.with(Role::Target(id, phase)).iter().zip(headers) {
            match groups.find(&record.name) {
                Ok(group)
                    if u64::from(group.id) == record.origin
                        && is_unused(change, group, header, has_other_groups).await? =>
                {
                    published.push(group);
                }
                _ => return Ok(Verdict::Used(record.name.clone())),
            }
        }
        for group in published {
            change.discard(group.id).await?;
            change.close(&group.name, Closure::MoveUndone).await?;
        }
    }
    if phase != TargetPhase::Cancelled {
        change.cancel_move(id, phase).await?;
    }
    Ok(Verdict::Cancelled)
}

/// Without an owner, a group can only gain messages. Rows that it has lost are a reason to go back, but such a loss
/// could hide messages that other groups of the store have sent.
async fn is_unused(change: &Change<'_>, group: &GroupRow, source: &Header, has_other_groups: bool) -> io::Result<bool> {
    let has_had_owner = change.now.has_had_owner(group.id, source).await?;
    let (found, copied) = (change.now.count_in(Table::Messages, group.id).await?, source.counts.messages);
    Ok(!has_had_owner && (found == copied || found < copied && !has_other_groups))
}

async fn reopen(source: &Archive, role: Role) -> io::Result<()> {
    let reopen = async |change: &Change<'_>| {
        for group in change.advance(role, role).await? {
            change.reopen(&group).await?;
        }
        Ok(())
    };
    source.change(reopen).await?;
    say("the move is undone, and the source can be served again");
    Ok(())
}
