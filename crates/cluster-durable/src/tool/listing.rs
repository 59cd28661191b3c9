//! The commands that describe a store or a file: `groups` and `verify`.

use std::io::{self, Write as _};
use std::path::Path;

use super::archive::{Archive, Purpose};
use super::file::{Contents, Reader};
use super::group::Header;
use super::roles::{GroupRow, Role, SourcePhase};
use super::snapshot::Snapshot;
use super::{at, init, say, streams};

pub(super) async fn groups(url: &str) -> io::Result<()> {
    let archive = Archive::open("store", url, Purpose::Read).await?;
    let lines = archive.read(describe).await?;
    if lines.is_empty() {
        say("the store has no group");
    }
    let groups = archive.groups().await?;
    if let Some(destination) = groups.destination() {
        say(&format!("the move's target: {destination}"));
    }
    if groups.awaits_service() {
        say(init::AWAITS_SERVICE);
    }
    print(&lines)
}

async fn describe(snapshot: &Snapshot<'_>) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    for GroupRow { name, role, id, shards, .. } in snapshot.groups().await?.0 {
        let what = match role {
            Role::Open => &format!("{shards} shards"),
            Role::Staged => "an unfinished copy",
            Role::Source(_, SourcePhase::Fenced) => "the source of an unfinished `move`",
            Role::Source(_, SourcePhase::Undoing) => "the source of an unfinished `undo-move`",
            Role::Source(_, SourcePhase::Retired) => "old rows that a move has kept until `prune`",
            Role::Exporting => "the source of an unfinished `export --close`",
            Role::Exported => "old rows that an export has kept until `remove`",
            Role::Closed(reason) => {
                lines.push(format!("{name}: closed, because {reason}"));
                continue;
            }
            Role::Removed | Role::Target(..) | Role::Destination(_) | Role::Init | Role::Unknown => continue,
        };
        lines.push(format!("{name}: {what}, {}", snapshot.count(id).await?));
    }
    Ok(lines)
}

pub(super) fn verify(path: &Path) -> io::Result<()> {
    let (mut reader, contents) = streams::input(path).and_then(Reader::open).map_err(at(path))?;
    let mut lines = Vec::new();
    for Header { name, shards, counts, .. } in contents.headers() {
        while reader.read().map_err(at(path))?.is_some() {}
        lines.push(format!("{name}: {shards} shards, {counts}"));
    }
    if let Contents::Backup(manifest) = &contents {
        say(&manifest.to_string());
    }
    say("the file is whole");
    print(&lines)
}

/// A reader that has had enough, such as `head`, is no failure.
fn print(lines: &[String]) -> io::Result<()> {
    match lines.iter().try_for_each(|line| writeln!(io::stdout(), "{line}")) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}
