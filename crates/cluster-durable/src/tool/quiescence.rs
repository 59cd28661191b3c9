//! Checks that no node serves a group, before it is exported, moved, replaced or removed.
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
use super::group::ShardRow;
use super::roles::Role;
use super::{Source, failed, say};
use crate::owner::commit::sweeper::INTERVAL as SWEEP_INTERVAL;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const MARGIN: Duration = Duration::from_secs(2);

pub(super) async fn check_store(archive: &Archive) -> io::Result<()> {
    find_served(archive, None).await?.map_or(Ok(()), |served| Err(failed(in_use(&served))))
}

/// Without `beside_others`, no group may be served, since any could send to this one.
pub(super) async fn check_group(archive: &Archive, Source { group, beside_others }: &Source) -> io::Result<()> {
    match find_served(archive, beside_others.then_some(group)).await? {
        None => Ok(()),
        Some(served) if served == *group => Err(failed(in_use(&served))),
        Some(served) => {
            Err(failed(format!("{}, or add --beside-others if it never sends to {group:?}", in_use(&served))))
        }
    }
}

/// The name of a group that is being served.
async fn find_served(archive: &Archive, only: Option<&str>) -> io::Result<Option<String>> {
    let shards_of = async |id: u32| archive.read(async |snapshot| snapshot.shards(id).await).await;
    let all = archive.groups().await?.with(Role::Open);
    let mut watched = Vec::new();
    for group in all.iter().filter(|group| only.is_none_or(|name| name == group.name)) {
        let shards = shards_of(group.id).await?;
        if shards.iter().any(ShardRow::may_be_served) {
            watched.push((group, shards));
        }
    }
    if watched.is_empty() {
        return Ok(None);
    }
    // The idle groups of a node take turns to commit.
    let span = SWEEP_INTERVAL * all.len() as u32 + MARGIN;
    let until = Instant::now() + span;
    say(&format!("watching for up to {span:?} whether a node uses the store"));
    while Instant::now() < until {
        sleep(LOOK_INTERVAL).await;
        for (group, before) in &watched {
            if shards_of(group.id).await? != *before {
                return Ok(Some(group.name.clone()));
            }
        }
    }
    say(
        "no node has used it meanwhile; one that is only paused or cut off would not show, so make sure that all have ended",
    );
    Ok(None)
}

fn in_use(served: &str) -> String {
    format!("the group {served:?} is being served: stop its nodes first")
}
