//! A store's directory on a real disk, in real time.

use std::path::Path;
use std::sync::Arc;

use cluster_manager::Cluster;
use cluster_replicas::{Change, FirstLayout, Handoff, Replicas, StoreError};
use outside_tools::wait;
use tokio::sync::{Semaphore, mpsc};

use crate::db::Db;
use crate::fleet::{TIMEOUT, id};

async fn node() -> Cluster {
    Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap()
}

async fn serve(cluster: &Cluster, directory: &Path) -> Result<(), StoreError> {
    Arc::<Db>::default().serve(cluster, directory).await.map(drop)
}

#[tokio::test]
async fn a_store_keeps_others_out_of_its_directory_until_its_node_is_dropped() {
    let (directory, first, second) = (tempfile::tempdir().unwrap(), node().await, node().await);
    let missing = serve(&first, &directory.path().join("missing")).await.unwrap_err();
    assert!(missing.to_string().contains("its directory does not exist"), "{missing}");
    let _handle = Arc::<Db>::default().serve(&first, directory.path()).await.unwrap();
    let error = serve(&second, directory.path()).await.unwrap_err();
    assert!(error.to_string().contains("is in use by another store"), "{error}");
    drop(first);
    serve(&second, directory.path()).await.unwrap();
}

/// The deletion outlives its node either as the handoff itself, or as a thread that has the filter.
async fn outlive_the_node(as_handoff: bool) {
    let (directory, first) = (tempfile::tempdir().unwrap(), node().await);
    let (begun, mut filters) = mpsc::channel(1);
    let may_end = Arc::new(Semaphore::new(usize::from(!as_handoff)));
    let gate = Arc::clone(&may_end);
    let handoff = move |handoff| {
        let (begun, gate) = (begun.clone(), Arc::clone(&gate));
        async move {
            if let Handoff::Delete(keys) = handoff {
                begun.send(keys).await?;
                drop(gate.acquire().await);
            }
            Ok(())
        }
    };
    let replicas = Replicas::new(&first);
    replicas.store(directory.path(), handoff).await.unwrap();
    replicas.create(&FirstLayout::new([id("a")], 1), TIMEOUT).await.unwrap();
    let plan = replicas.plan(&Change::new().with_weight(id("a"), 2), TIMEOUT).await.unwrap();
    replicas.apply(&plan, TIMEOUT).await.unwrap();
    let filter = wait::bounded(TIMEOUT, "the deletion", filters.recv()).await.filter(|_| !as_handoff);
    drop(first);

    let second = node().await;
    let early = serve(&second, directory.path()).await;
    assert!(matches!(early, Err(StoreError::InUse { .. })), "{early:?}");
    may_end.add_permits(1);
    drop(filter);
    serve(&second, directory.path()).await.unwrap();
}

#[tokio::test]
async fn no_store_starts_while_a_deletion_of_a_dropped_node_could_erase_its_keys() {
    tokio::join!(outlive_the_node(true), outlive_the_node(false));
}

/// The promise that was not saved is not needed later, so only a write for its own sake can end the problem.
#[cfg(unix)]
#[tokio::test]
async fn a_layout_file_that_could_not_be_written_is_tried_again_until_health_is_clean() {
    let (root, cluster) = (tempfile::tempdir().unwrap(), node().await);
    let path = |name| root.path().join(name);
    let mount = |disk| {
        std::os::unix::fs::symlink(path(disk), path("next")).unwrap();
        std::fs::rename(path("next"), path("data")).unwrap();
    };
    std::fs::create_dir(path("sound")).unwrap();
    std::fs::create_dir_all(path("broken").join(cluster_replicas::LAYOUT_FILE)).unwrap();
    mount("sound");
    serve(&cluster, &path("data")).await.unwrap();
    let until_failing = async |wanted: bool| {
        let look = async || {
            let problems = cluster.health().await.problems();
            wait::ensure(problems.iter().any(|text| text.contains("repair the disk")) == wanted, problems.join("; "))
        };
        wait::until(TIMEOUT, TIMEOUT / 1_000, look).await;
    };
    mount("broken");
    let (replicas, first) = (Replicas::new(&cluster), FirstLayout::new([id("a")], 1));
    tokio::select! {
        created = replicas.create(&first, TIMEOUT) => panic!("{created:?}"),
        () = until_failing(true) => {}
    }
    mount("sound");
    until_failing(false).await;
}
