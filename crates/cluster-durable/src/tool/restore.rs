//! The commands that load a file: `restore` for a whole store, and `import` for one group.
//!
//! Both close the names that are new to the store, fill staged groups, and publish all of those in one step once the
//! file has proved whole. After a failure the names stay closed, or a node that waits would serve them empty.
//!
//! A restore deletes the old groups in the transaction that publishes the new ones. The old groups stay open during the
//! load, so a node that starts then serves them, and the restore fails. A node that was only paused can commit nothing
//! afterwards, and is unready with `durable_group_replaced` until it is restarted.
//!
//! It replaces only groups of which the backup was taken in this very store. A group's origin shows that: each creation
//! and each copy by this program draws a new one, and the store keeps those of its former groups. Nothing records where a
//! copy came from, so a backup of the store from which this one was restored or moved is refused too. A copy by other
//! means, such as `pg_dump`, keeps the origins, and passes for its original.

use std::io;
use std::path::Path;

use super::archive::{Archive, Purpose};
use super::change::Change;
use super::file::{Contents, Reader};
use super::group::Header;
use super::loader::Loader;
use super::progress::Progress;
use super::roles::{GroupRow, Role};
use super::{at, failed, quiescence, say, streams};
use crate::store::Head;
use crate::store::closure::Closure;

struct Load<'a> {
    archive: &'a Archive,
    path: &'a Path,
    headers: &'a [Header],
    /// The groups that go when the new ones are published, with the heads that they must still have then.
    replaced: Vec<(GroupRow, Vec<Head>)>,
}

pub(super) async fn restore(url: &str, path: &Path, may_replace: bool) -> io::Result<()> {
    // The file is opened first, so that a wrong one creates no store.
    let (reader, contents) = streams::input(path).and_then(Reader::open).map_err(at(path))?;
    let Contents::Backup(manifest) = contents else {
        return Err(at(path)(failed("it is an export of one group: load it with `import`")));
    };
    say(&manifest.to_string());
    let archive = Archive::open("store", url, Purpose::Create).await?;
    let groups = archive.groups().await?;
    let present = groups.with(Role::Open);
    let is_missing = |name: &&String| manifest.groups.iter().all(|header| header.name != **name);
    let missing = Vec::from_iter(present.iter().map(|group| &group.name).filter(is_missing));
    if !missing.is_empty() {
        return Err(failed(format!(
            "the store has the groups {missing:?}, which the backup lacks, so it may be another store's: check the file and \
             the URL, or `remove` those groups first"
        )));
    }
    let is_foreign =
        |header: &&Header| groups.has(&header.name, Role::Open) && !groups.has_had(&header.name, header.origin);
    let foreign = Vec::from_iter(manifest.groups.iter().filter(is_foreign).map(|header| &header.name));
    if !foreign.is_empty() {
        return Err(failed(format!(
            "the backup has the groups {foreign:?} from another store, so this one may hold the only copy of its own: check \
             the file and the URL; if you mean it, as after a move, back this store up and `remove` those groups first"
        )));
    }
    if !present.is_empty() && !may_replace {
        let names = Vec::from_iter(present.iter().map(|group| &group.name));
        return Err(failed(format!("the store has the groups {names:?}: add --replace to delete them for good")));
    }
    quiescence::check_store(&archive).await?;
    let mut replaced = Vec::new();
    for group in &present {
        replaced.push((group.clone(), archive.read(async |snapshot| snapshot.heads(group.id).await).await?));
    }
    Load { archive: &archive, path, headers: &manifest.groups, replaced }.run("restored", reader).await?;
    archive.sweep().await
}

pub(super) async fn import(url: &str, path: &Path, shards: Option<u32>) -> io::Result<()> {
    let (reader, contents) = streams::input(path).and_then(Reader::open).map_err(at(path))?;
    let Contents::Export(header) = contents else {
        return Err(at(path)(failed("it is a backup of a whole store: load it with `restore`")));
    };
    let archive = Archive::open("store", url, Purpose::Create).await?;
    let header = Header { shards: shards.unwrap_or(header.shards), ..header };
    Load { archive: &archive, path, headers: &[header], replaced: Vec::new() }.run("imported", reader).await
}

impl Load<'_> {
    async fn run(&self, verb: &'static str, reader: Reader<impl io::Read>) -> io::Result<()> {
        let staged = self.archive.change(async |change| self.reserve(change).await).await?;
        if let Err(error) = self.fill_and_publish(&staged, reader, Progress::new(verb, self.headers)).await {
            // If the clean-up fails too, the next attempt finishes it.
            let _ = self.abandon(&staged).await;
            return Err(error);
        }
        for Header { name, shards, counts, .. } in self.headers {
            say(&format!("{verb} {name} into {shards} shards: {counts}"));
        }
        Ok(())
    }

    async fn reserve(&self, change: &Change<'_>) -> io::Result<Vec<u32>> {
        let groups = change.groups().await?;
        for Header { name, .. } in self.headers {
            groups.check_no_move_needs(name)?;
            if groups.has(name, Role::Closed(Closure::MovedOut)) {
                return Err(failed(format!(
                    "the group {name:?} has moved to another store, and both could then be served: give that store's URL, \
                     or if it is no longer used, `remove` the group here first"
                )));
            }
            change.cancel_arrivals(name).await?;
            if self.replaced.iter().all(|(group, _)| group.name != *name) {
                change.close(name, Closure::Importing).await?;
            }
        }
        change.stage(self.headers).await
    }

    async fn fill_and_publish(
        &self,
        staged: &[u32],
        mut reader: Reader<impl io::Read>,
        mut progress: Progress,
    ) -> io::Result<()> {
        self.archive.sweep().await?;
        for (id, header) in staged.iter().zip(self.headers) {
            let mut loader = Loader::new(self.archive, *id, header);
            while let Some(page) = reader.read().map_err(at(self.path))? {
                for item in page {
                    progress.add_row();
                    loader.add(item).await?;
                }
            }
            loader.flush().await?;
        }
        let publish = async |change: &Change<'_>| self.publish(change, staged).await;
        if self.replaced.is_empty() {
            self.archive.change(publish).await
        } else {
            self.archive.change_exclusively(publish).await
        }
    }

    async fn publish(&self, change: &Change<'_>, staged: &[u32]) -> io::Result<()> {
        let open = change.groups().await?.with(Role::Open);
        for (group, heads) in &self.replaced {
            if !open.contains(group) || change.now.heads(group.id).await? != *heads {
                return Err(failed(format!(
                    "the group {:?} has been used meanwhile, so nothing is replaced: stop all nodes, and try again",
                    group.name
                )));
            }
            change.discard(group.id).await?;
        }
        for (id, header) in staged.iter().zip(self.headers) {
            change.publish(*id, header).await?;
        }
        Ok(())
    }

    /// Looks at the roles first, because a commit that was reported as failed may have published the groups.
    async fn abandon(&self, staged: &[u32]) -> io::Result<()> {
        let discard = async |change: &Change<'_>| {
            let groups = change.groups().await?;
            for GroupRow { id, name, .. } in groups.with(Role::Staged).iter().filter(|it| staged.contains(&it.id)) {
                change.discard(*id).await?;
                if groups.has(name, Role::Closed(Closure::Importing)) {
                    say(&format!("nodes wait for the group {name:?} until you load it again, or `remove` it"));
                }
            }
            Ok(())
        };
        self.archive.change(discard).await?;
        self.archive.sweep().await
    }
}
