//! Runs openraft's own test suite on the log and the state machine, and checks what that suite leaves open.

use cluster_raft::RaftId;
use cluster_raft::openraft::alias::{EntryOf, LogIdOf};
use cluster_raft::openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use cluster_raft::openraft::testing::log::{StoreBuilder, Suite};
use cluster_raft::openraft::testing::log_id;
use cluster_raft::openraft::type_config::TypeConfigExt;
use cluster_raft::openraft::{Entry, EntryPayload, RaftLogReader, RaftSnapshotBuilder, StorageError};
use futures_util::{FutureExt, stream};
use raft_kv::change::{Batch, Change, LogTypes, Ticket, Write};
use raft_kv::store::{Log, Machine, Store};
use tempfile::TempDir;

enum Place {
    Disk,
    Memory,
}

impl StoreBuilder<LogTypes, Log, Machine, TempDir> for Place {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<LogTypes>> {
        let dir = tempfile::tempdir().expect("a directory");
        let store = match self {
            Self::Disk => Store::open(dir.path()),
            Self::Memory => Store::over(redb::backends::InMemoryBackend::new()),
        };
        let (log, machine) = store.expect("a store").halves();
        Ok((dir, log, machine))
    }
}

fn id(index: u64) -> LogIdOf<LogTypes> {
    log_id::<LogTypes>(1, RaftId::from(1), index)
}

fn blank(index: u64) -> EntryOf<LogTypes> {
    Entry { log_id: id(index), payload: EntryPayload::Blank }
}

#[tokio::test]
async fn the_store_is_what_raft_needs() {
    for place in [Place::Disk, Place::Memory] {
        Box::pin(Suite::test_all(place)).await.expect("it keeps its promises");
    }
}

/// Without a limit, a new leader reads hundreds of megabytes for each append, and is replaced before it sends one.
#[tokio::test]
async fn entries_for_one_append_are_read_up_to_a_mebibyte() {
    let (mut log, _machine) = Store::over(redb::backends::InMemoryBackend::new()).expect("a store").halves();
    let entry = |(index, len): (u64, usize)| {
        let write = Write { ticket: Ticket::default(), change: Change::Put("k".to_owned(), vec![7; len].into()) };
        Entry { log_id: id(index), payload: EntryPayload::Normal(Batch(vec![write])) }
    };
    log.blocking_append((0..).zip([2_000_000, 400_000, 400_000, 400_000, 10, 10]).map(entry)).await.expect("written");
    for (start, wanted) in [(0, &[0][..]), (1, &[1, 2, 3]), (3, &[3, 4, 5])] {
        let read = log.limited_get_log_entries(start, 6).await.expect("read");
        assert_eq!(read.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), wanted);
    }
    assert_eq!(log.try_get_log_entries(0..6).await.expect("read").len(), 6, "other reads are complete");
}

/// There may be room for snapshots only next to the store. Files of a process that was killed must not stay there
/// forever.
#[tokio::test]
async fn snapshots_are_beside_the_store_and_go_when_nobody_needs_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let names = || {
        let names = dir.path().read_dir().expect("it is there").map(|entry| entry.expect("a name").file_name());
        let mut names: Vec<_> = names.map(|name| name.into_string().expect("text")).collect();
        names.sort_unstable();
        names
    };
    let (log, mut machine) = Store::open(dir.path()).expect("a store").halves();
    let made = machine.build_snapshot().await.expect("made");
    assert!(matches!(&*names(), [made, store] if made.starts_with("snapshot-") && store == "store.redb"));
    drop((log, machine, made));
    assert_eq!(names(), ["store.redb"]);
    std::fs::write(dir.path().join("snapshot-left"), "half of one").expect("written");
    let _store = Store::open(dir.path()).expect("a store");
    assert_eq!(names(), ["store.redb"]);
}

/// Openraft builds a snapshot in a task of its own, while the state machine may install a later one.
#[test]
fn a_snapshot_that_took_long_to_build_does_not_replace_a_later_one() {
    // With one thread for the disk, its work is done in the order in which it was asked for.
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
    runtime.block_on(async {
        let blanks = |count| stream::iter((0..count).map(|index| Ok((blank(index), None))));
        let (_dir, _log, mut leader) = Place::Disk.build().await.expect("a store");
        leader.apply(blanks(2)).await.expect("applied");
        let later = leader.build_snapshot().await.expect("built");
        let (_dir, _log, mut machine) = Place::Disk.build().await.expect("a store");
        machine.apply(blanks(1)).await.expect("applied");

        let (open, gate) = std::sync::mpsc::sync_channel::<()>(0);
        let busy = tokio::task::spawn_blocking(move || gate.recv());
        let mut builder = machine.get_snapshot_builder().await;
        let mut building = Box::pin(builder.build_snapshot());
        assert!((&mut building).now_or_never().is_none());
        drop((open, busy));
        machine.install_snapshot(&later.meta, later.snapshot).await.expect("installed");
        assert_eq!(building.await.expect("built").meta.last_log_id, Some(id(0)));
        assert_eq!(machine.get_current_snapshot().await.expect("read").expect("there is one").meta, later.meta);
    });
}

/// The only thread for the disk is kept busy, so no sync can have run. A copy of the file is what a kill would leave.
#[test]
fn appended_entries_are_read_at_once_and_reported_only_when_they_are_on_the_disk() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
    runtime.block_on(async {
        let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let (mut log, _machine) = Store::open(dir.path()).expect("a store").halves();
        let (open, gate) = std::sync::mpsc::sync_channel::<()>(0);
        let busy = tokio::task::spawn_blocking(move || gate.recv());
        let (tell, mut flushed) = LogTypes::oneshot();
        log.append([blank(0)], IOFlushed::noop()).await.expect("appended");
        log.append([blank(1), blank(2)], IOFlushed::signal(tell)).await.expect("appended");
        assert_eq!(log.try_get_log_entries(0..3).await.expect("read").len(), 3);
        assert!((&mut flushed).now_or_never().is_none());

        drop((open, busy));
        flushed.await.expect("reported").expect("written");
        std::fs::copy(dir.path().join("store.redb"), copy.path().join("store.redb")).expect("copied");
        let (mut left, _machine) = Store::open(copy.path()).expect("a store").halves();
        assert_eq!(left.get_log_state().await.expect("read").last_log_id, Some(id(2)));
    });
}
