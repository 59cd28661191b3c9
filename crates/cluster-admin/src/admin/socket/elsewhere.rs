//! Systems without Unix sockets: the admin socket is refused.

use std::future::{Ready, ready};
use std::io;
use std::path::Path;

use super::Stream;

/// There is no such socket here.
#[derive(Debug)]
pub enum Socket {}

fn unsupported<T>() -> io::Result<T> {
    let advice = "this system has no Unix sockets: use a loopback address with --admin-role operate, or --remote";
    Err(io::Error::new(io::ErrorKind::Unsupported, advice))
}

impl Socket {
    pub(super) fn bind(_path: &Path, _mode: u32) -> io::Result<Self> {
        unsupported()
    }

    pub(super) fn bind_default() -> io::Result<Self> {
        unsupported()
    }

    /// Connects to the socket at its default path.
    pub fn connect_default() -> Ready<io::Result<Box<dyn Stream>>> {
        ready(unsupported())
    }

    pub(super) fn path(&self) -> &Path {
        match *self {}
    }

    pub(super) fn accept(&self) -> Ready<io::Result<Box<dyn Stream>>> {
        match *self {}
    }

    /// Connects to the socket at this path.
    pub fn connect(_path: &Path) -> Ready<io::Result<Box<dyn Stream>>> {
        ready(unsupported())
    }
}
