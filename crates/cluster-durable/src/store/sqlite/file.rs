//! Parses the URL of an SQLite file, and notices by the inode when the open file is deleted or replaced.
//!
//! The check follows each transaction, so that nothing is acknowledged that was written to a deleted file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use cluster_manager::types::internal::sync::Mutex;

use crate::store::{StoreError, StoreErrorKind, leftovers};

/// Linux's limit. A longer text is no path, and is not repeated in an error.
const PATH_LEN_MAX: usize = 4_096;

#[derive(Clone)]
pub(super) struct Url {
    pub(super) path: String,
    pub(super) may_create: bool,
    /// What the path seems to hold by mistake. Such a file is created only with an explicit `?mode=rwc`.
    leftover: Option<&'static str>,
}

pub(super) fn is_no_file() -> StoreError {
    StoreErrorKind::Invalid.with("name a file: a database in memory would lose all state")
}

impl Url {
    /// Takes what follows `sqlite:`.
    pub(super) fn parse(text: &str) -> Result<Self, StoreError> {
        if text.len() > PATH_LEN_MAX {
            return Err(StoreErrorKind::Invalid.with(format!("the path of SQLite is longer than {PATH_LEN_MAX} bytes")));
        }
        let (path, query) = text.split_once('?').map_or((text, None), |(path, query)| (path, Some(query)));
        let leftover = if query.is_none() { leftovers::find(below_existing_directory(path)) } else { None };
        let url = Self { path: path.to_owned(), may_create: query != Some("mode=rw") && leftover.is_none(), leftover };
        if !matches!(query, None | Some("mode=rw" | "mode=rwc")) {
            let advice = match leftovers::has_comment(text) {
                true => "its URL has a comment, which needs a line of its own in an env file",
                false => "name a file, with no option but `?mode=rw` if it must exist, or `?mode=rwc`",
            };
            return Err(StoreErrorKind::Invalid.with(advice).at(&url.name()));
        }
        if path.contains('%') {
            tracing::warn!(path, "a % in the path of SQLite is taken as it stands, whereas sqlx would decode it");
        }
        Ok(url)
    }

    #[cfg(feature = "tool")]
    pub(super) const fn of_existing(path: String) -> Self {
        Self { path, may_create: false, leftover: None }
    }

    /// The file that opening would create.
    fn new_file(&self) -> io::Result<Option<String>> {
        let path = self.path.strip_prefix("file:").map_or_else(|| self.path.clone(), path_in_uri);
        let is_new = self.may_create && !matches!(&*path, "" | ":memory:") && !std::fs::exists(&path)?;
        Ok(is_new.then_some(path))
    }

    /// Whether opening would create the file, in a directory that exists.
    pub(super) fn is_new(&self) -> bool {
        let path = self.new_file().ok().flatten().and_then(|path| std::path::absolute(path).ok());
        path.is_some_and(|path| path.parent().is_some_and(Path::is_dir))
    }

    /// Creates a missing file so that only its owner can read it. SQLite gives its log the same mode.
    pub(super) fn create_private(&self) -> io::Result<()> {
        // Closing a file drops all locks that this process has on it, so no other thread may open it before that.
        static CREATING: Mutex<()> = Mutex::new(());
        let _creating = CREATING.lock();
        let Some(path) = self.new_file()? else { return Ok(()) };
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        // Unlike `create_new`, this follows a link to a missing file, as SQLite does.
        options.append(true).create(true).open(path).map(drop)
    }

    /// Says if the path is missing. SQLite's error is the same whatever keeps it from opening a file.
    pub(super) fn explain(&self, error: StoreError) -> StoreError {
        let Ok(path) = std::path::absolute(&self.path) else { return error };
        if let Some(leftover) = self.leftover.filter(|_| !path.exists()) {
            return StoreErrorKind::Invalid.with(format!(
                "the file does not exist, and is not created because its name {leftover}: correct the URL, or add \
                 `?mode=rwc` if you mean that name"
            ));
        }
        let needed = if self.may_create { path.parent().unwrap_or(&path) } else { &path };
        let is_missing = !self.path.starts_with("file:") && matches!(needed.try_exists(), Ok(false));
        if is_missing { error.advising(&format!("{needed:?} does not exist")) } else { error }
    }

    /// The store's name, with which each error begins.
    pub(super) fn name(&self) -> String {
        format!("SQLite at {:?}", self.path)
    }
}

/// The file that SQLite opens for what follows `file:`. It is empty if that is not UTF-8, which no store's path may be.
fn path_in_uri(uri: &str) -> String {
    let uri = uri.strip_prefix("//localhost").filter(|path| path.starts_with('/')).unwrap_or(uri);
    let mut rest = uri.split('#').next().unwrap_or_default().as_bytes();
    let mut path = Vec::new();
    while let [first, after @ ..] = rest {
        let escaped = after.get(..2).filter(|_| *first == b'%').and_then(|digits| hex::decode(digits).ok());
        rest = if escaped.is_some() { &after[2..] } else { after };
        path.push(escaped.map_or(*first, |bytes| bytes[0]));
    }
    String::from_utf8(path.into_iter().take_while(|byte| *byte != 0).collect()).unwrap_or_default()
}

/// The end of a path. The name of a directory that exists is no mistake, whatever it holds.
fn below_existing_directory(path: &str) -> &str {
    let path = path.strip_prefix("file:").unwrap_or(path);
    let mut splits = path.rmatch_indices(std::path::is_separator).map(|(at, _)| path.split_at(at + 1));
    splits.find(|(directory, _)| Path::new(directory).is_dir()).map_or(path, |(_, rest)| rest)
}

/// The database and its log. SQLite goes on writing to files that were deleted, and reports success.
pub(super) struct Files([(PathBuf, Option<Identity>); 2]);

/// The device and the inode.
type Identity = (u64, u64);

#[cfg(unix)]
fn identity(path: &Path) -> Option<Identity> {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// On Windows, an open file cannot be deleted.
#[cfg(not(unix))]
const fn identity(_: &Path) -> Option<Identity> {
    None
}

impl Files {
    /// Notes which files the paths lead to now. The database must be open, so that its log exists.
    pub(super) fn as_they_are(path: &str) -> Self {
        Self([path.to_owned(), format!("{path}-wal")].map(PathBuf::from).map(|path| {
            let opened = identity(&path);
            (path, opened)
        }))
    }

    pub(super) fn check(&self) -> Result<(), StoreError> {
        match self.0.iter().find(|(path, opened)| opened.is_some() && identity(path) != *opened) {
            Some((path, _)) => Err(StoreErrorKind::Schema.with(format!(
                "the file {path:?} of SQLite was deleted, moved or replaced: stop all nodes, put it or a backup in place, and \
                 start them again"
            ))),
            None => Ok(()),
        }
    }
}
