//! The commands that delete: `remove` for a group or a closed name, and `prune` for the rows that a move has kept.
//!
//! Both mark their groups as removed in one step, and then sweep. Without `--yes`, they only read.

use std::io;

use super::archive::{Archive, Purpose};
use super::change::{Change, overtaken};
use super::group::Counts;
use super::roles::{GroupRow, Groups, Role, SourcePhase, unfinished_move, unpruned};
use super::{Source, failed, quiescence, say, target};

async fn open(url: &str, is_confirmed: bool) -> io::Result<Archive> {
    if !is_confirmed {
        return Archive::open("store", url, Purpose::Read).await;
    }
    let archive = Archive::open("store", url, Purpose::Change).await?;
    // An interrupted command leaves rows, which must go even if nothing else is found to delete.
    archive.sweep().await.map(|()| archive)
}

async fn count(archive: &Archive, group: &GroupRow) -> io::Result<Counts> {
    archive.read(async |snapshot| snapshot.count(group.id).await).await
}

pub(super) async fn remove(url: &str, source: &Source, is_confirmed: bool) -> io::Result<()> {
    let name = &source.group;
    let archive = open(url, is_confirmed).await?;
    let group = removable(&archive.groups().await?, name)?;
    let counts = count(&archive, &group).await?;
    if !is_confirmed {
        return Err(failed(match group.role {
            Role::Closed(reason) => {
                format!("the group {name:?} is closed, because {reason}; add --yes to let nodes create it again, empty")
            }
            Role::Exported => format!(
                "the exported group {name:?} has {counts}: once its file has been imported, add --yes to delete them for good"
            ),
            _ => format!("the group {name:?} has {counts}: add --yes to delete them for good"),
        }));
    }
    if group.role == Role::Open {
        quiescence::check_group(&archive, source).await?;
    }
    let discard = async |change: &Change<'_>| {
        if removable(&change.groups().await?, name)? != group {
            return Err(overtaken());
        }
        change.cancel_arrivals(name).await?;
        if matches!(group.role, Role::Open | Role::Exported) {
            change.remove(&group).await?;
        }
        change.free(name).await
    };
    archive.change(discard).await?;
    archive.sweep().await?;
    say(&format!("removed {name}: {counts}"));
    Ok(())
}

/// The open group of this name, or else its exported rows, or else its unfinished copy, or else the row that closes it.
fn removable(groups: &Groups, name: &str) -> io::Result<GroupRow> {
    for group in groups.named(name) {
        match group.role {
            Role::Source(_, SourcePhase::Retired) => return Err(unpruned(name)),
            Role::Source(..) => return Err(unfinished_move(name)),
            Role::Exporting => {
                return Err(failed(format!(
                    "the export of the group {name:?} is not finished, so these rows may be the only copy: run \
                     `export --close` again, or `reopen`"
                )));
            }
            _ => {}
        }
    }
    let staged = groups.named(name).find(|group| group.role == Role::Staged);
    groups
        .find(name)
        .or_else(|missing| groups.exported(name).or(staged).or(groups.visible(name)).ok_or(missing))
        .cloned()
}

pub(super) async fn prune(url: &str, to: Option<&str>, is_unchecked: bool, is_confirmed: bool) -> io::Result<()> {
    let archive = open(url, is_confirmed).await?;
    let groups = archive.groups().await?;
    let id = match groups.outgoing() {
        Some((id, SourcePhase::Retired)) => id,
        Some(_) => return Err(failed("the store's move is not finished: run `move` again, or `undo-move`")),
        None => {
            say("the store has no old rows of a move");
            return Ok(());
        }
    };
    if let Some(to) = to {
        target::check(&archive, &target::open(&archive, id, to, Purpose::Read).await?, id).await?;
    } else if is_unchecked {
        say("the move's target is not checked, so these rows may be the only copy");
    } else if groups.incoming(id).is_none() {
        return Err(failed(format!(
            "the move's target has not been checked, so the old rows may be the only copy: give the same --to as for the \
             move, or {}",
            target::IF_LOST
        )));
    } else if let Err(loss) = groups.check_published(id) {
        say(&format!("warning: {loss}"));
    } else {
        target::check_rows(&archive, &archive, id).await?;
    }
    let retired = Role::Source(id, SourcePhase::Retired);
    for group in groups.with(retired) {
        say(&format!("the old rows of {}: {}", group.name, count(&archive, &group).await?));
    }
    if !is_confirmed {
        return Err(failed("nothing is deleted without --yes: add --yes to delete these old rows for good"));
    }
    let discard = async |change: &Change<'_>| {
        // This fails if an undo has begun meanwhile, for which these rows are the only ones.
        for group in change.advance(retired, retired).await? {
            change.discard_retired(&group).await?;
        }
        Ok(())
    };
    archive.change(discard).await?;
    archive.sweep().await?;
    say("they are deleted");
    Ok(())
}
