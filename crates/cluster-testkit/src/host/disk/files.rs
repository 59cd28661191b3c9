//! The files of a disk: what was written, what would survive a power cut, and what a power cut leaves.
//!
//! A write reaches the disk when its file is synced. A name reaches the disk when its new file or the directory is
//! synced. Unsynced changes may be lost completely or in part and in any order, as with a kernel that writes pages back
//! whenever it likes (Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014).

use std::collections::BTreeMap;
use std::io;

use cluster_types::{Rng, Seed};

use crate::scenario::DiskFault;

/// Identifies a file independently of its name.
pub(super) type FileId = u64;

/// One change to the contents of a file.
#[derive(Debug, Clone)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    Length(usize),
}

impl Change {
    fn apply(&self, contents: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => {
                let end = at + bytes.len();
                if contents.len() < end {
                    contents.resize(end, 0);
                }
                contents[*at..end].copy_from_slice(bytes);
            }
            Self::Length(length) => contents.resize(*length, 0),
        }
    }

    /// The first half of the change.
    fn torn(&self) -> Self {
        match self {
            Self::Write { at, bytes } => Self::Write { at: *at, bytes: bytes[..bytes.len() / 2].to_vec() },
            Self::Length(length) => Self::Length(*length),
        }
    }
}

#[derive(Debug, Default)]
struct File {
    /// What is certainly on the disk.
    safe: Vec<u8>,
    /// What a process reads.
    now: Vec<u8>,
    /// The changes since then, in order.
    unsafe_yet: Vec<Change>,
    /// How many of these changes a lying disk has acknowledged as synced.
    confirmed: usize,
}

impl File {
    /// Reserves the memory for a file of this length. The disk is full if there is none.
    fn reserve(&mut self, length: usize) -> io::Result<()> {
        let more = length.saturating_sub(self.now.len());
        self.now.try_reserve(more).map_err(|e| io::Error::new(io::ErrorKind::StorageFull, e))
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.now);
        self.unsafe_yet.push(change);
    }

    /// Makes the first `count` pending changes safe.
    fn save(&mut self, count: usize) {
        let saved: Vec<Change> = self.unsafe_yet.drain(..count).collect();
        saved.iter().for_each(|change| change.apply(&mut self.safe));
        self.confirmed = 0;
    }

    fn sync(&mut self, fault: Option<DiskFault>) {
        let all = self.unsafe_yet.len();
        match fault {
            Some(DiskFault::LostSync) => self.confirmed = all,
            Some(DiskFault::TornWrite) => {
                self.save(all.saturating_sub(1));
                self.confirmed = self.unsafe_yet.len();
            }
            _ => self.save(all),
        }
    }

    /// The machine goes down: synced data stays, and the seed decides which of the other changes survive.
    fn go_down(&mut self, fault: Option<DiskFault>, draws: &mut Rng) {
        let mut changes = std::mem::take(&mut self.unsafe_yet);
        let confirmed = std::mem::take(&mut self.confirmed);
        if fault == Some(DiskFault::TornWrite) && confirmed > 0 {
            changes[..confirmed].iter().for_each(|change| change.torn().apply(&mut self.safe));
            changes.clear();
        } else if fault == Some(DiskFault::LostSync) {
            changes.clear();
        }
        for change in survivors(&changes, draws) {
            change.apply(&mut self.safe);
        }
        self.now.clone_from(&self.safe);
    }
}

/// The unsynced changes that survive: none, all up to a torn one, or a random subset.
fn survivors(changes: &[Change], draws: &mut Rng) -> Vec<Change> {
    if changes.is_empty() {
        return Vec::new();
    }
    match draws.below(3) {
        0 => Vec::new(),
        1 => {
            let whole = draws.below(changes.len() as u64) as usize;
            let torn = changes.get(whole).map(Change::torn);
            changes[..whole].iter().cloned().chain(torn).collect()
        }
        _ => changes.iter().filter(|_| draws.below(2) == 0).cloned().collect(),
    }
}

/// One change to the file names.
#[derive(Debug, Clone)]
enum Naming {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

type Names = BTreeMap<String, FileId>;

impl Naming {
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Create(name, file) => drop(names.insert(name.clone(), *file)),
            Self::Remove(name) => drop(names.remove(name)),
            Self::Rename(from, to) => {
                if let Some(file) = names.remove(from) {
                    names.insert(to.clone(), file);
                }
            }
        }
    }
}

/// All files of one disk.
#[derive(Debug, Default)]
pub(super) struct Files {
    files: BTreeMap<FileId, File>,
    names: Names,
    safe_names: Names,
    /// The name changes since then, in order. They form a journal: a change becomes safe only together with those
    /// before it.
    unsafe_names: Vec<Naming>,
    /// How many of these changes a lying disk has acknowledged as synced.
    confirmed_names: usize,
    next: FileId,
    cuts: u64,
}

fn no_such(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("there is no file {name:?}"))
}

impl Files {
    fn name(&mut self, naming: Naming) {
        naming.apply(&mut self.names);
        self.unsafe_names.push(naming);
    }

    /// Returns the file with this name, and creates it if it does not exist.
    pub(super) fn open(&mut self, name: &str) -> FileId {
        if let Some(file) = self.names.get(name) {
            return *file;
        }
        self.next += 1;
        self.files.insert(self.next, File::default());
        self.name(Naming::Create(name.to_owned(), self.next));
        self.next
    }

    pub(super) fn find(&self, name: &str) -> Option<FileId> {
        self.names.get(name).copied()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    /// # Errors
    /// There is no file named `from`.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.find(from).ok_or_else(|| no_such(from))?;
        self.name(Naming::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    /// # Errors
    /// There is no file with this name.
    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        self.find(name).ok_or_else(|| no_such(name))?;
        self.name(Naming::Remove(name.to_owned()));
        Ok(())
    }

    /// # Errors
    /// The disk that held the file has been lost since.
    pub(super) fn contents(&self, file: FileId) -> io::Result<&[u8]> {
        self.files.get(&file).map(|file| file.now.as_slice()).ok_or_else(gone)
    }

    fn file(&mut self, file: FileId) -> io::Result<&mut File> {
        self.files.get_mut(&file).ok_or_else(gone)
    }

    /// # Errors
    /// Like [`contents`](Self::contents).
    pub(super) fn write(&mut self, file: FileId, at: Option<usize>, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(file)?;
        let at = at.unwrap_or(file.now.len());
        file.reserve(at.saturating_add(bytes.len()))?;
        file.change(Change::Write { at, bytes: bytes.to_vec() });
        Ok(())
    }

    /// # Errors
    /// Like [`contents`](Self::contents).
    pub(super) fn set_len(&mut self, file: FileId, length: usize) -> io::Result<()> {
        let file = self.file(file)?;
        file.reserve(length)?;
        file.change(Change::Length(length));
        Ok(())
    }

    /// Makes the contents of a file safe, and the name under which it was created, as ext4, XFS and btrfs do.
    ///
    /// # Errors
    /// Like [`contents`](Self::contents).
    pub(super) fn sync(&mut self, file: FileId, fault: Option<DiskFault>) -> io::Result<()> {
        self.file(file)?.sync(fault);
        let created = |naming: &Naming| matches!(naming, Naming::Create(_, of) if *of == file);
        if let Some(n) = self.unsafe_names.iter().position(created) {
            self.save_names(n + 1, fault);
        }
        Ok(())
    }

    /// Makes all name changes safe.
    pub(super) fn sync_names(&mut self, fault: Option<DiskFault>) {
        self.save_names(self.unsafe_names.len(), fault);
    }

    fn save_names(&mut self, count: usize, fault: Option<DiskFault>) {
        if fault == Some(DiskFault::LostSync) {
            self.confirmed_names = self.confirmed_names.max(count);
            return;
        }
        self.unsafe_names.drain(..count).for_each(|naming| naming.apply(&mut self.safe_names));
        self.confirmed_names = self.confirmed_names.saturating_sub(count);
    }

    /// Makes everything safe that a lying disk has acknowledged.
    pub(super) fn persist_acked(&mut self) {
        self.files.values_mut().for_each(|file| file.save(file.confirmed));
        self.save_names(self.confirmed_names, None);
    }

    /// Simulates a crash of the machine.
    pub(super) fn go_down(&mut self, fault: Option<DiskFault>, seed: Seed) {
        self.cuts += 1;
        let seed = seed.derive("cut", self.cuts);
        let done = std::mem::take(&mut self.unsafe_names);
        self.confirmed_names = 0;
        let kept = seed.below(0, done.len() as u64 + 1) as usize;
        done[..kept].iter().for_each(|naming| naming.apply(&mut self.safe_names));
        self.names.clone_from(&self.safe_names);
        let names = &self.names;
        self.files.retain(|id, _| names.values().any(|named| named == id));
        for (id, file) in &mut self.files {
            file.go_down(fault, &mut seed.derive("file", *id).stream());
        }
    }

    /// Loses everything. Open files no longer exist.
    pub(super) fn wipe(&mut self) {
        *self = Self { next: self.next, cuts: self.cuts, ..Self::default() };
    }
}

fn gone() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the file is gone: its disk was lost, or its machine went down")
}

#[cfg(test)]
mod tests;
