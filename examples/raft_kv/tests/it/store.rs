//! Runs openraft's own test suite on the log and the state machine. The tests on openraft 0.9 reach the same code,
//! through `store/compat.rs`.

use cluster_raft::RaftId;
use cluster_raft::openraft::storage::{RaftLogStorageExt, RaftStateMachine};
use cluster_raft::openraft::testing::{StoreBuilder, Suite, log_id};
use cluster_raft::openraft::{Entry, EntryPayload, RaftLogReader, RaftSnapshotBuilder, StorageError};
use cluster_raft::v0_10::openraft as new;
use futures_util::FutureExt;
use raft_kv::change::{Batch, Change, LogTypes, Ticket, Types, Write};
use raft_kv::store::{Log, Machine, Store};
use tempfile::TempDir;

struct OnDisk;

impl StoreBuilder<Types, Log, Machine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<RaftId>> {
        let dir = tempfile::tempdir().expect("a directory");
        let (log, machine) = Store::open(dir.path()).expect("a store").halves();
        Ok((dir, log, machine))
    }
}

struct InMemory;

impl StoreBuilder<Types, Log, Machine> for InMemory {
    async fn build(&self) -> Result<((), Log, Machine), StorageError<RaftId>> {
        let (log, machine) = Store::over(redb::backends::InMemoryBackend::new()).expect("a store").halves();
        Ok(((), log, machine))
    }
}

struct Either {
    on_disk: bool,
}

impl new::testing::log::StoreBuilder<LogTypes, Log, Machine, TempDir> for Either {
    async fn build(&self) -> Result<(TempDir, Log, Machine), new::StorageError<LogTypes>> {
        let dir = tempfile::tempdir().expect("a directory");
        let store =
            if self.on_disk { Store::open(dir.path()) } else { Store::over(redb::backends::InMemoryBackend::new()) };
        let (log, machine) = store.expect("a store").halves();
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn the_store_is_what_openraft_0_10_needs() {
    for on_disk in [true, false] {
        Box::pin(new::testing::log::Suite::test_all(Either { on_disk })).await.expect("it keeps its promises");
    }
}

#[test]
fn the_store_is_what_raft_needs() {
    Suite::test_all(OnDisk).expect("kept on the disk");
    Suite::test_all(InMemory).expect("kept in memory");
}

/// Without a limit, a new leader reads hundreds of megabytes for each append, and is replaced before it sends one.
#[tokio::test]
async fn entries_for_one_append_are_read_up_to_a_mebibyte() {
    let (mut log, _machine) = Store::over(redb::backends::InMemoryBackend::new()).expect("a store").halves();
    let entry = |(index, len): (u64, usize)| {
        let write = Write { ticket: Ticket::default(), change: Change::Put("k".to_owned(), vec![7; len].into()) };
        Entry { log_id: log_id(1, RaftId::from(1), index), payload: EntryPayload::Normal(Batch(vec![write])) }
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
        let blank = |index| Entry { log_id: log_id(1, RaftId::from(1), index), payload: EntryPayload::Blank };
        let (_dir, _log, mut leader) = OnDisk.build().await.expect("a store");
        leader.apply([blank(0), blank(1)]).await.expect("applied");
        let later = leader.build_snapshot().await.expect("built");
        let (_dir, _log, mut machine) = OnDisk.build().await.expect("a store");
        machine.apply([blank(0)]).await.expect("applied");

        let (open, gate) = std::sync::mpsc::sync_channel::<()>(0);
        let busy = tokio::task::spawn_blocking(move || gate.recv());
        let mut builder = machine.get_snapshot_builder().await;
        let mut building = Box::pin(builder.build_snapshot());
        assert!((&mut building).now_or_never().is_none());
        drop((open, busy));
        machine.install_snapshot(&later.meta, later.snapshot).await.expect("installed");
        assert_eq!(building.await.expect("built").meta.last_log_id, Some(blank(0).log_id));
        assert_eq!(machine.get_current_snapshot().await.expect("read").expect("there is one").meta, later.meta);
    });
}

/// The only thread for the disk is kept busy, so no sync can have run. A copy of the file is what a kill would leave.
#[test]
fn appended_entries_are_read_at_once_and_reported_only_when_they_are_on_the_disk() {
    use new::storage::{IOFlushed, RaftLogStorage};
    use new::type_config::TypeConfigExt;
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
    runtime.block_on(async {
        let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let (mut log, _machine) = Store::open(dir.path()).expect("a store").halves();
        let id = |index| new::testing::log_id::<LogTypes>(1, RaftId::from(1), index);
        let blank = |index| new::Entry { log_id: id(index), payload: new::EntryPayload::Blank };
        let (open, gate) = std::sync::mpsc::sync_channel::<()>(0);
        let busy = tokio::task::spawn_blocking(move || gate.recv());
        let (tell, mut flushed) = LogTypes::oneshot();
        log.append([blank(0)], IOFlushed::noop()).await.expect("appended");
        log.append([blank(1), blank(2)], IOFlushed::signal(tell)).await.expect("appended");
        assert_eq!(new::RaftLogReader::try_get_log_entries(&mut log, 0..3).await.expect("read").len(), 3);
        assert!((&mut flushed).now_or_never().is_none());

        drop((open, busy));
        flushed.await.expect("reported").expect("written");
        std::fs::copy(dir.path().join("store.redb"), copy.path().join("store.redb")).expect("copied");
        let (mut left, _machine) = Store::open(copy.path()).expect("a store").halves();
        assert_eq!(left.get_log_state().await.expect("read").last_log_id, Some(id(2)));
    });
}
