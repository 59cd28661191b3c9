//! The command `backup`, which writes a whole store to a file, and changes nothing.
//!
//! It reads one snapshot. A commit changes a sender's state and stores its messages at once, and another deletes a
//! message and changes its receiver. So a snapshot of all groups has each message's effect exactly once.

use std::io::{self, Write};
use std::path::Path;

use super::archive::{Archive, Purpose};
use super::file::{Contents, Manifest, Writer};
use super::progress::Progress;
use super::snapshot::Snapshot;
use super::streams::Output;
use super::{say, warn};

pub(super) async fn backup(url: &str, path: &Path) -> io::Result<()> {
    let archive = Archive::open("store", url, Purpose::Read).await?;
    let mut output = Output::create(path)?;
    let (sink, store) = (output.writer(), archive.name().to_owned());
    let write = async move |snapshot: &Snapshot<'_>| {
        let all = snapshot.groups().await?;
        let groups = all.to_back_up()?;
        for warning in all.omissions() {
            warn(&warning)?;
        }
        let contents = Contents::Backup(Manifest {
            store,
            time: snapshot.time().await?,
            groups: snapshot.headers(&groups).await?,
        });
        let mut writer = Writer::create(sink, &contents)?;
        let mut progress = Progress::new("backed up", contents.headers());
        for (index, group) in groups.iter().enumerate() {
            if index > 0 {
                writer.end_group()?;
            }
            write_rows(snapshot, group.id, &mut writer, &mut progress).await?;
        }
        Ok((contents, writer))
    };
    let (contents, mut writer) = archive.read(write).await?;
    // A stream cannot be taken back, so it becomes whole only once the snapshot has proved to be of one moment.
    if !contents.headers().is_empty() {
        writer.end_group()?;
    }
    output.finish()?;
    for header in contents.headers() {
        say(&format!("backed up {}: {}", header.name, header.counts));
    }
    Ok(())
}

pub(super) async fn write_rows(
    snapshot: &Snapshot<'_>,
    group: u32,
    writer: &mut Writer<impl Write>,
    progress: &mut Progress,
) -> io::Result<()> {
    let write = async |item| {
        progress.add_row();
        writer.add(item)
    };
    snapshot.items(group, &snapshot.heads(group).await?, write).await
}
