//! The files that revocations come from. Each is read for itself, so that a fault in one does not hold up the others.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_types::internal::sync::Mutex;

use super::Revocations;
use crate::PkiError;

/// A file of entries or of authorities' lists.
#[derive(Debug, Clone)]
pub(crate) struct RevocationFile {
    path: PathBuf,
    reader: fn(Revocations, &Path) -> Result<Revocations, PkiError>,
    /// What a pipe has said. A second read would find it empty, or wait for ever.
    piped: Arc<Mutex<Option<Revocations>>>,
}

impl RevocationFile {
    pub(crate) fn of_entries(path: PathBuf) -> Self {
        Self { path, reader: Revocations::with_entries_in, piped: Arc::default() }
    }

    pub(crate) fn of_lists(path: PathBuf) -> Self {
        Self { path, reader: Revocations::with_lists_in, piped: Arc::default() }
    }

    pub(crate) fn read(&self) -> Result<Revocations, PkiError> {
        let read = || (self.reader)(Revocations::none(), &self.path);
        if !self.path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            return read();
        }
        let mut piped = self.piped.lock();
        let first = piped.take().map_or_else(read, Ok)?;
        Ok(piped.insert(first).clone())
    }
}

/// What the readable files revoke, and the faults of the others.
#[derive(Default)]
pub(crate) struct Reading {
    read: Revocations,
    faults: Vec<PkiError>,
}

impl FromIterator<Result<Revocations, PkiError>> for Reading {
    fn from_iter<I: IntoIterator<Item = Result<Revocations, PkiError>>>(files: I) -> Self {
        let mut all = Self::default();
        for file in files {
            match file {
                Ok(more) => all.read = all.read.and(more),
                Err(fault) => all.faults.push(fault),
            }
        }
        all
    }
}

impl Reading {
    /// All revocations, or the first fault.
    pub(crate) fn whole(self) -> Result<Revocations, PkiError> {
        self.faults.into_iter().next().map_or(Ok(self.read), Err)
    }

    /// All revocations, or an error that carries those of the readable files.
    pub(crate) fn whole_or_part(self) -> Result<Revocations, PkiError> {
        match self.faults.len() {
            0 => Ok(self.read),
            1 if self.read.is_empty() => self.whole(),
            _ => Err(PkiError::PartlyRead { read: Box::new(self.read), faults: self.faults }),
        }
    }
}
