//! Delays the calls to a database by less than a millisecond.
//!
//! [`Distance`](crate::distance::Distance) cannot, because tokio's timers round up to that. So each direction of a connection
//! has a thread here. It carries one piece at a time, which suits only clients that wait for each answer.

use std::fs::{self, Permissions};
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use crate::distance::SOCKET;

pub(super) struct Relay {
    dir: TempDir,
    _tasks: JoinSet<io::Result<()>>,
}

impl Relay {
    /// `host` is the directory of the database's socket. A connection lasts until either end closes it.
    pub(super) fn new(host: &Path, delay: Duration) -> io::Result<Self> {
        let dir = tempfile::tempdir_in(host)?;
        let socket = dir.path().join(SOCKET);
        let listener = UnixListener::bind(&socket)?;
        // `pgbench` may run as another user. The database's directory keeps all others out.
        for path in [dir.path(), &socket] {
            fs::set_permissions(path, Permissions::from_mode(0o777))?;
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, host.join(SOCKET), delay));
        Ok(Self { dir, _tasks: tasks })
    }

    pub(super) fn host(&self) -> &Path {
        self.dir.path()
    }
}

async fn accept(listener: UnixListener, server: PathBuf, delay: Duration) -> io::Result<()> {
    let mut threads = JoinSet::new();
    loop {
        let client = listener.accept().await?.0.into_std()?;
        client.set_nonblocking(false)?;
        let server = UnixStream::connect(&server)?;
        for (from, to, delay) in [(client.try_clone()?, server.try_clone()?, delay), (server, client, Duration::ZERO)] {
            threads.spawn_blocking(move || carry(&from, &to, delay));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the delay is what is measured")]
fn carry(mut from: &UnixStream, mut to: &UnixStream, delay: Duration) -> io::Result<()> {
    let mut piece = vec![0; 1 << 16];
    while let Ok(len @ 1..) = from.read(&mut piece) {
        std::thread::sleep(delay);
        to.write_all(&piece[..len])?;
    }
    to.shutdown(Shutdown::Both)
}
