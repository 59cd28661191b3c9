//! Opens what a command line names as a file: a regular one, a pipe, or `-` for a standard stream.
//!
//! A new file is private, and gets its name only once it is whole and on the disk. On Linux it has no name at all until
//! then, so even a kill leaves nothing behind.
//!
//! A file behind standard output must be empty. If standard error leads into the output, as after `2>&1`, a command says
//! nothing unless it fails, and it fails where it would have warned. If that file already has bytes, the command exits
//! with 1 without a word, because its message would damage an earlier backup.

use std::fs::{self, File};
use std::io::{self, BufReader, IsTerminal as _, Read, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::pipe::{Pipe, STALL_TIMEOUT};
use super::{at, failed};

pub(super) fn input(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin().lock()));
    }
    Ok(Box::new(BufReader::new(File::open(path)?)))
}

pub(super) struct Output {
    path: PathBuf,
    sink: Sink,
}

enum Sink {
    /// A regular file that the caller has opened.
    Redirected(File),
    Pipe(Pipe),
    #[cfg(target_os = "linux")]
    Unnamed(File),
    Temporary(NamedTempFile),
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn is_stdout(path: &Path) -> bool {
    path == Path::new("-") || path == Path::new("/dev/stdout")
}

#[cfg(unix)]
fn duplicate(stream: impl std::os::fd::AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

#[cfg(windows)]
fn duplicate(stream: impl std::os::windows::io::AsHandle) -> io::Result<File> {
    stream.as_handle().try_clone_to_owned().map(File::from)
}

/// Whether messages would end up within this output, as after `2>&1`. A device such as `/dev/null` keeps nothing.
#[cfg(unix)]
pub(super) fn is_stderr(path: &Path) -> bool {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
    let output =
        if is_stdout(path) { duplicate(io::stdout()).and_then(|it| it.metadata()) } else { fs::metadata(path) };
    let stderr = duplicate(io::stderr()).and_then(|it| it.metadata());
    matches!((output, stderr), (Ok(a), Ok(b)) if (a.dev(), a.ino()) == (b.dev(), b.ino()) && !a.file_type().is_char_device())
}

#[cfg(not(unix))]
pub(super) const fn is_stderr(_: &Path) -> bool {
    false
}

fn has_bytes(stream: &File) -> bool {
    stream.metadata().is_ok_and(|found| found.is_file() && found.len() > 0)
}

pub(super) fn stderr_has_bytes() -> bool {
    duplicate(io::stderr()).is_ok_and(|stream| has_bytes(&stream))
}

impl Output {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let is_special = fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir());
        let sink = if is_stdout(path) && io::stdout().is_terminal() {
            return Err(failed("the output is no text: name a file, or pipe it to a program"));
        } else if is_stdout(path) {
            duplicate(io::stdout()).and_then(Sink::stream).map_err(at(path))?
        } else if is_special || path.starts_with("/dev/fd") {
            File::options().append(true).open(path).and_then(Sink::stream).map_err(at(path))?
        } else if path.symlink_metadata().is_ok() {
            return Err(failed(format!(
                "{} exists: remove it, or name another file",
                crate::encoding::format::printable(&path.to_string_lossy())
            )));
        } else {
            Sink::new_file(directory_of(path)).map_err(at(path))?
        };
        Ok(Self { path: path.to_owned(), sink })
    }

    pub(super) fn writer(&mut self) -> &mut dyn Write {
        match &mut self.sink {
            Sink::Redirected(file) => file,
            Sink::Pipe(pipe) => pipe,
            #[cfg(target_os = "linux")]
            Sink::Unnamed(file) => file,
            Sink::Temporary(file) => file,
        }
    }

    /// Fails instead of replacing a file that has appeared meanwhile.
    pub(super) fn finish(self) -> io::Result<()> {
        self.sink.persist(&self.path).map_err(at(&self.path))
    }
}

impl Sink {
    fn stream(stream: File) -> io::Result<Self> {
        if has_bytes(&stream) {
            return Err(failed("it leads to a file that is not empty, and a file holds only one copy: use a new one"));
        }
        if stream.metadata().is_ok_and(|found| found.is_file()) {
            return Ok(Self::Redirected(stream));
        }
        Pipe::new(stream, STALL_TIMEOUT).map(Self::Pipe)
    }

    fn new_file(directory: &Path) -> io::Result<Self> {
        // Not every file system has files without a name.
        #[cfg(target_os = "linux")]
        if let Some(file) = unnamed::create(directory) {
            return Ok(Self::Unnamed(file));
        }
        NamedTempFile::with_prefix_in(".cluster-durable-", directory).map(Self::Temporary)
    }

    fn persist(self, path: &Path) -> io::Result<()> {
        match self {
            // Some file systems report a failed write only now.
            Self::Redirected(file) => return file.sync_all(),
            Self::Pipe(_) => return Ok(()),
            #[cfg(target_os = "linux")]
            Self::Unnamed(file) => {
                file.sync_all()?;
                unnamed::link(&file, path)?;
            }
            Self::Temporary(file) => {
                file.as_file().sync_all()?;
                file.persist_noclobber(path)?;
            }
        }
        // Windows opens no directory, and neither does a user who may only write to it.
        File::open(directory_of(path)).map_or(Ok(()), |directory| directory.sync_all())
    }
}

#[cfg(target_os = "linux")]
mod unnamed {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsRawFd as _;
    use std::path::{Path, PathBuf};

    use rustix::fs::{AtFlags, CWD, Mode, OFlags};

    fn path_in_proc(file: &File) -> PathBuf {
        format!("/proc/self/fd/{}", file.as_raw_fd()).into()
    }

    pub(super) fn create(directory: &Path) -> Option<File> {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR).ok()?);
        path_in_proc(&file).exists().then_some(file)
    }

    pub(super) fn link(file: &File, path: &Path) -> io::Result<()> {
        Ok(rustix::fs::linkat(CWD, path_in_proc(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
    }
}
