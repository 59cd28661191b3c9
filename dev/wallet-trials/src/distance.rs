//! Puts a database at a distance, stalls the way to it, and counts the bytes on that way.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use outside_tools::postgres::Postgres;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub(crate) const SOCKET: &str = ".s.PGSQL.5432";

/// The pieces that are on their way in one direction. The sender waits for room.
const PIECES_MAX: usize = 256;

pub(crate) struct Distance {
    dir: TempDir,
    stalled_until: watch::Sender<Instant>,
    traffic: Arc<Traffic>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Traffic {
    calls: AtomicU64,
    answers: AtomicU64,
}

#[derive(Clone)]
struct Way {
    delay: Duration,
    stalled_until: watch::Receiver<Instant>,
    traffic: Arc<Traffic>,
}

impl Distance {
    pub(crate) fn new(database: &Postgres, round_trip: Duration) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let listener = UnixListener::bind(dir.path().join(SOCKET))?;
        let (stalled_until, stalls) = watch::channel(Instant::now());
        let server = database.host().join(SOCKET);
        let traffic = Arc::new(Traffic::default());
        let way = Way { delay: round_trip / 2, stalled_until: stalls, traffic: Arc::clone(&traffic) };
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(way.clone().connect(client, server.clone()));
            }
        });
        Ok(Self { dir, stalled_until, traffic, _tasks: tasks })
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@/postgres?host={}", self.dir.path().display())
    }

    /// The bytes of calls and of answers since this was last asked.
    pub(crate) fn take_traffic(&self) -> [u64; 2] {
        [&self.traffic.calls, &self.traffic.answers].map(|bytes| bytes.swap(0, Ordering::Relaxed))
    }

    pub(crate) fn stall(&self, span: Duration) {
        self.stalled_until.send_replace(Instant::now() + span);
    }
}

impl Way {
    async fn connect(self, client: UnixStream, server: PathBuf) -> io::Result<()> {
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = UnixStream::connect(server).await?.into_split();
        let calls = self.carry(from_client, to_server, &self.traffic.calls);
        let answers = self.carry(from_server, to_client, &self.traffic.answers);
        tokio::try_join!(calls, answers).map(drop)
    }

    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf, bytes: &AtomicU64) -> io::Result<()> {
        let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
        let read = async move {
            loop {
                let mut piece = Vec::with_capacity(1 << 16);
                if from.read_buf(&mut piece).await? == 0 || sender.send((Instant::now(), piece)).await.is_err() {
                    return Ok(());
                }
            }
        };
        let write = async move {
            while let Some((sent, piece)) = pieces.recv().await {
                let arrives = (sent + self.delay).max(*self.stalled_until.borrow());
                sleep_until(arrives).await;
                to.write_all(&piece).await?;
                bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
            }
            Ok(())
        };
        tokio::try_join!(read, write).map(drop)
    }
}
