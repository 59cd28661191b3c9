//! Finds out whether nodes serve a store's groups. Voters leave no sign of that there, so it may have to watch for commits.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::archive::Archive;
use super::group::{ShardRow, Stored};
use super::{failed, say};
use crate::owner::commit::sweeper::INTERVAL as SWEEP_INTERVAL;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const MARGIN: Duration = Duration::from_secs(2);

/// Returns the group's shards. Unless it may run beside others, no group may be served, since any could send to it.
pub(super) async fn wait_for_rest(archive: &Archive, group: &Stored, beside_others: bool) -> io::Result<Vec<ShardRow>> {
    let all = archive.groups().await?;
    let mut watched = Vec::new();
    for other in all.iter().filter(|other| !beside_others || other.id == group.id) {
        let shards = archive.shards(other.id).await?;
        if shards.iter().any(ShardRow::may_be_served) {
            watched.push((other, shards));
        }
    }
    // The idle groups of a node take turns to commit.
    let span = SWEEP_INTERVAL * all.len() as u32 + MARGIN;
    let until = Instant::now() + span;
    if !watched.is_empty() {
        say(&format!("watching for up to {span:?} whether a node uses the store"));
    }
    while !watched.is_empty() && Instant::now() < until {
        sleep(LOOK_INTERVAL).await;
        for (other, before) in &watched {
            if archive.shards(other.id).await? != *before {
                return Err(in_use(other, group));
            }
        }
    }
    if !watched.is_empty() {
        say(
            "no node has used it meanwhile; one that is only paused or cut off would not show, so make sure that all have ended",
        );
    }
    archive.shards(group.id).await
}

fn in_use(served: &Stored, wanted: &Stored) -> io::Error {
    let (name, own) = (&served.name, &wanted.name);
    if served.id == wanted.id {
        return failed(format!("the group {name:?} is being served: stop its nodes first"));
    }
    failed(format!(
        "the group {name:?} is being served: stop its nodes first, or add --beside-others if it never sends to {own:?}"
    ))
}
