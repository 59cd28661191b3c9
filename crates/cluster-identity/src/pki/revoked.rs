//! Reads and writes revocations: from the files of a directory of keys, and from any other files given.

use std::path::{Path, PathBuf};

use super::Pki;
use crate::files::{Access, file_error, place, read, read_text};
use crate::revocation::{Known, Reading, RevocationFile};
use crate::{PkiError, Revocations, Role, default_provider, encoded};

/// The file of revoked members, clients and certificates, and the file with the authorities' revocation lists.
const REVOKED: &str = "revoked";
const LISTS: &str = "ca.crl";

impl Pki {
    /// Also refuses certificates on the authorities' revocation lists in this file, which must exist. Can be called
    /// more than once.
    #[must_use]
    pub fn with_revocation_list(mut self, list: impl Into<PathBuf>) -> Self {
        self.lists.push(RevocationFile::of_lists(list.into()));
        self
    }

    /// Also refuses the members, clients and certificates named in this file, which must exist. Can be called more than
    /// once.
    #[must_use]
    pub fn with_revoked(mut self, revoked: impl Into<PathBuf>) -> Self {
        self.revoked.push(RevocationFile::of_entries(revoked.into()));
        self
    }

    /// All revocations: from the directory's files `revoked` and `ca.crl` (an authority's revocation lists), if they
    /// exist, and from the files added to this `Pki`.
    ///
    /// # Errors
    /// A file cannot be read or has an invalid line. The previous revocations should then stay in force.
    pub fn revocations(&self) -> Result<Revocations, PkiError> {
        self.reading().whole()
    }

    pub(crate) fn reading(&self) -> Reading {
        let (path, none) = (self.dir.join(LISTS), Revocations::none());
        let lists = is_there(&path).and_then(|is_there| if is_there { none.with_lists_in(&path) } else { Ok(none) });
        let added = self.revoked.iter().chain(&self.lists).map(RevocationFile::read);
        [self.own_revocations(), lists].into_iter().chain(added).collect()
    }

    /// The [revocations](Self::revocations), with their lists [verified](Revocations::check) as these holders would do
    /// it. The holders need not have certificates yet.
    ///
    /// # Errors
    /// A file cannot be read or has an invalid line, or a list cannot be verified.
    pub fn checked_revocations(&self, holders: &[Role]) -> Result<Revocations, PkiError> {
        let chain_of = |holder| encoded::certificates(&read(&self.path(holder, "crt")).ok()?).ok();
        let others: Vec<_> = holders.iter().filter_map(chain_of).flatten().collect();
        let (revoked, algorithms) = (self.revocations()?, &default_provider().signature_verification_algorithms);
        revoked.check_with(&Known { trusted: &self.authorities()?, others: &others, algorithms })?;
        Ok(revoked)
    }

    /// The revocations from the file `revoked` alone.
    fn own_revocations(&self) -> Result<Revocations, PkiError> {
        let path = self.dir.join(REVOKED);
        if is_there(&path)? { Revocations::none().with_entries_in(&path) } else { Ok(Revocations::none()) }
    }

    /// Revokes all certificates of a node or client, by adding its name to the file `revoked`. Returns whether it was
    /// not there yet. Running nodes notice the change by themselves.
    ///
    /// # Errors
    /// The file cannot be read or written, or has an invalid line.
    pub fn revoke(&self, holder: &Role) -> Result<bool, PkiError> {
        let path = self.dir.join(REVOKED);
        if self.own_revocations()?.holds(holder) {
            return Ok(false);
        }
        // The file is written as UTF-8, whatever it was.
        let mut text = if path.exists() { read_text(&path)?.0 } else { String::new() };
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text += &match holder {
            Role::Node(node) => format!("{node}\n"),
            Role::Client(client) => format!("client/{client}\n"),
        };
        place(&path, text.as_bytes(), Access::Everybody)?;
        Ok(true)
    }
}

/// Returns `false` only if the file certainly does not exist: a file that cannot be read must not clear the
/// revocations.
fn is_there(path: &Path) -> Result<bool, PkiError> {
    path.try_exists().map_err(|e| file_error(path, e))
}
