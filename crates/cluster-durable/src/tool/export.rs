//! The command `export`, which writes one stopped group to a file, and `reopen`, which takes back its `--close`.
//!
//! A group that moves is fenced before it is read, as in `move`. So the file has all that any node has acknowledged, even
//! one that was only paused. The rows stay until `remove`, because nothing here shows that the file has been imported.

use std::io;
use std::path::Path;

use super::archive::{Archive, Purpose};
use super::backup::write_rows;
use super::change::{Change, overtaken};
use super::file::{Contents, Writer};
use super::progress::Progress;
use super::roles::{GroupRow, Role, has_exported_rows};
use super::snapshot::Snapshot;
use super::streams::Output;
use super::{Source, failed, quiescence, say};

pub(super) async fn run(url: &str, source: &Source, path: &Path, closes: bool) -> io::Result<()> {
    let archive = Archive::open("store", url, if closes { Purpose::Change } else { Purpose::Read }).await?;
    let groups = archive.groups().await?;
    let closed = groups.exported(&source.group).filter(|_| closes);
    let mut group = groups.find(&source.group).or_else(|error| closed.ok_or(error))?.clone();
    let mut output = Output::create(path)?;
    if group.role == Role::Open {
        quiescence::check_group(&archive, source).await?;
        if closes {
            group = archive.change_exclusively(async |change| close(change, &group).await).await?;
            say("the group is closed here; if this command is interrupted, run it again, or run `reopen`");
        }
    } else {
        // This writes, so the fence has reached the synchronous standbys even if its own commit was interrupted.
        archive.change(async |change| change.advance_export(&group, group.role).await).await?;
    }
    let group = &group;
    // Every change moves a head, except for a message from another group, which changes the counts.
    let state = async |snapshot: &Snapshot<'_>| Ok((snapshot.header(group).await?, snapshot.shards(group.id).await?));
    let before = archive.read(state).await?;
    let contents = Contents::Export(before.0.clone());
    let mut writer = Writer::create(output.writer(), &contents)?;
    let mut progress = Progress::new("exported", contents.headers());
    archive.read(async |snapshot| write_rows(snapshot, group.id, &mut writer, &mut progress).await).await?;
    if closes && !archive.groups().await?.0.contains(group) {
        return Err(overtaken());
    }
    // A paused node that wakes up still changes its beat.
    let after = archive.read(state).await?;
    if after.0 != before.0 || (!closes && after.1 != before.1) {
        return Err(failed(
            "the group has changed meanwhile: stop all nodes that serve it or send to it, and try again",
        ));
    }
    writer.end_group()?;
    output.finish()?;
    if closes {
        archive.change(async |change| change.finish_export(group).await).await?;
    }
    say(&format!("exported {}: {}", group.name, before.0.counts));
    for other in groups.with(Role::Open).iter().filter(|other| other.id != group.id) {
        say(&format!("the group {:?} is not in this export; `backup` and `move` take all groups", other.name));
    }
    Ok(())
}

/// Returns the group's row as it is afterwards.
async fn close(change: &Change<'_>, group: &GroupRow) -> io::Result<GroupRow> {
    let groups = change.groups().await?;
    if groups.find(&group.name)? != group {
        return Err(overtaken());
    }
    if groups.exported(&group.name).is_some() {
        return Err(has_exported_rows(&group.name));
    }
    change.fence_for_export(group).await?;
    change.groups().await?.exported(&group.name).cloned().ok_or_else(overtaken)
}

pub(super) async fn reopen(url: &str, name: &str) -> io::Result<()> {
    let reopen = async |change: &Change<'_>| {
        let groups = change.groups().await?;
        let Some(group) = groups.exported(name) else {
            let closed = Vec::from_iter(
                [Role::Exporting, Role::Exported]
                    .map(|role| groups.with(role))
                    .concat()
                    .into_iter()
                    .map(|group| group.name),
            );
            return Err(failed(format!(
                "`export --close` has left the rows of {closed:?} here, and not of this group: see `cluster-durable groups`"
            )));
        };
        change.cancel_arrivals(name).await?;
        change.reopen(group).await
    };
    Archive::open("store", url, Purpose::Change).await?.change(reopen).await?;
    say("the group can be served here again");
    Ok(())
}
