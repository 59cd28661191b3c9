//! The command `init`, which creates the tables, and lets one new service create its groups.
//!
//! It names no group, because only the service knows its groups and their shards. It leaves a mark instead, which the
//! next group that arrives uses up. So the store of one service never looks new to another.
//!
//! A service that has its groups never uses a mark up, and the mark would admit any other with this URL, however much
//! later. So a store with open groups gets one only on request. The mark does not admit a group that was removed,
//! since an instance that still has it would serve it empty. Such a group must be named.

use std::io;
use std::time::Duration;

use cluster_manager::pool::identity::internal::display_chain;
use tokio::time::{Instant, sleep};

use super::archive::{Archive, Purpose};
use super::roles::Role;
use super::{failed, passwords, say};
use crate::store::{StoreError, StoreErrorKind};

/// A first deployment often starts its database in the same moment.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);

pub(super) const AWAITS_SERVICE: &str =
    "the store awaits a new service: the next one that starts creates its groups here";

pub(super) async fn run(url: &str, is_for_another_service: bool, recreated: &[String]) -> io::Result<()> {
    // A removed group is in a store that exists.
    let archive = open_once_started(url, if recreated.is_empty() { Purpose::Create } else { Purpose::Change }).await?;
    let mark = archive.change(async |change| {
        let groups = change.groups().await?;
        let names = Vec::from_iter(groups.with(Role::Open).into_iter().map(|group| group.name));
        if !names.is_empty() && !is_for_another_service && recreated.is_empty() {
            return Err(failed(format!(
                "the store is in service with the groups {names:?}, which need no `init`: check the URL, and add \
                 --another-service only if a further service is to share this database"
            )));
        }
        let removed = groups.removed();
        for name in recreated {
            if !removed.contains(name) {
                return Err(failed(format!(
                    "--recreate names {name:?}, but the store's removed groups are {removed:?}"
                )));
            }
            change.clear_tombstone(name).await?;
        }
        change.await_service().await?;
        Ok((names, change.groups().await?.removed()))
    });
    let (names, removed) = mark.await?;
    if !removed.is_empty() {
        say(&format!("the groups {removed:?} stay removed, unless you name them with --recreate"));
    }
    if !names.is_empty() {
        say(&format!("the groups {names:?} stay as they are, and their services need no `init`"));
    }
    if !recreated.is_empty() {
        say(&format!("the groups {recreated:?} will be created again, empty"));
    }
    say(AWAITS_SERVICE);
    Ok(())
}

async fn open_once_started(url: &str, purpose: Purpose) -> io::Result<Archive> {
    let give_up = Instant::now() + START_TIMEOUT;
    let mut has_said = false;
    loop {
        match Archive::open("store", url, purpose).await {
            Err(error) if may_be_starting(&error) && Instant::now() < give_up => {
                if !std::mem::replace(&mut has_said, true) {
                    let problem = passwords::hidden(&display_chain(&error));
                    say(&format!("waiting for up to {START_TIMEOUT:?} for the database: {problem}"));
                }
                sleep(ATTEMPT_INTERVAL).await;
            }
            opened => return opened,
        }
    }
}

fn may_be_starting(error: &io::Error) -> bool {
    let kind = StoreError::find(error).map(StoreError::kind);
    matches!(kind, Some(StoreErrorKind::Unreachable | StoreErrorKind::Unavailable))
}
