//! Checks that no node serves a group, before it is exported or removed.
//!
//! Voters leave no lease in the store. But even an idle owner commits now and then, so the check watches the shards'
//! heads and their owners' beats for that long. It cannot see a node that is paused or cut off.
//!
//! A shard's *head* changes with each commit. Its owner's *beat* counts heartbeats, but only where the store assigns
//! the shards instead of the cluster's voters.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::archive::Archive;
use super::group::{GroupRow, ShardRow};
use super::{failed, say};
use crate::owner::commit::sweeper::INTERVAL as SWEEP_INTERVAL;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const MARGIN: Duration = Duration::from_secs(2);

/// Returns the group's shards, or fails if it is served. Without `beside_others`, no group may be served, since any
/// could send to it.
pub(super) async fn check_unserved(
    archive: &Archive,
    group: &GroupRow,
    beside_others: bool,
) -> io::Result<Vec<ShardRow>> {
    let all = archive.groups().await?;
    let mut watched = Vec::new();
    for other in all.iter().filter(|other| !beside_others || other.id == group.id) {
        let shards = archive.shards(other.id).await?;
        if shards.iter().any(ShardRow::may_be_served) {
            watched.push((other, shards));
        }
    }
    if watched.is_empty() {
        return archive.shards(group.id).await;
    }
    // The idle groups of a node take turns to commit.
    let span = SWEEP_INTERVAL * all.len() as u32 + MARGIN;
    let until = Instant::now() + span;
    say(&format!("watching for up to {span:?} whether a node uses the store"));
    while Instant::now() < until {
        sleep(LOOK_INTERVAL).await;
        for (other, before) in &watched {
            if archive.shards(other.id).await? != *before {
                return Err(in_use(other, group));
            }
        }
    }
    say(
        "no node has used it meanwhile; one that is only paused or cut off would not show, so make sure that all have ended",
    );
    archive.shards(group.id).await
}

fn in_use(served: &GroupRow, wanted: &GroupRow) -> io::Error {
    let mut text = format!("the group {:?} is being served: stop its nodes first", served.name);
    if served.id != wanted.id {
        text += &format!(", or add --beside-others if it never sends to {:?}", wanted.name);
    }
    failed(text)
}
