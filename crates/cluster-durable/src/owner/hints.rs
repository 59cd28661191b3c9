//! Tells the owners of shards that a commit has left messages for them. A hint that is lost only delays those until a poll.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::NodeId;
use cluster_shards::Shards;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Notify;

use super::inbox::Inbox;
use super::loaded::Registry;
use crate::attempts::Mark;
use crate::entity::Entity;
use crate::extension::{Extension, Hint};
use crate::lock;
use crate::store::{Commit, Message, Now};
use crate::wire::Call;

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Hints {
    inbox: Arc<Inbox>,
    registry: Arc<Registry>,
    /// By shard, with one of its keys, by which its owner is found.
    pending: Mutex<BTreeMap<u32, (Hint, String)>>,
    wake: Notify,
}

/// The cursors are still before a timer that is not due, and its own owner knows a message that it has marked.
fn needs_hint(message: &Message, now: Now) -> bool {
    (now.lets_run(message) || message.position.due <= now.latest())
        && !matches!(Mark::of(message), Some(Mark::Running(_)))
}

fn merge(all: &mut BTreeMap<u32, (Hint, String)>, hint: Hint, key: &str) {
    let (merged, _) = all.entry(hint.shard).or_insert_with(|| (hint, key.to_owned()));
    merged.earliest = merged.earliest.min(hint.earliest);
    merged.latest = merged.latest.max(hint.latest);
}

impl Hints {
    pub(super) fn new(inbox: Arc<Inbox>, registry: Arc<Registry>) -> Arc<Self> {
        Arc::new(Self { inbox, registry, pending: Mutex::default(), wake: Notify::new() })
    }

    pub(super) fn handle_commits(&self, commits: &[Arc<Commit>]) {
        let mut sent = commits.iter().flat_map(|commit| &commit.sent).peekable();
        if sent.peek().is_none() {
            return;
        }
        let now = self.inbox.database.now();
        let mut hints = BTreeMap::new();
        for Message { position, key, .. } in sent.filter(|message| needs_hint(message, now)) {
            let latest = if position.is_plain() { position.due } else { 0 };
            merge(&mut hints, Hint { shard: position.shard, earliest: position.due, latest }, key);
        }
        for (hint, key) in hints.into_values() {
            if self.registry.has(hint.shard) {
                self.inbox.update(|scheduler| scheduler.handle_hint(hint));
            } else {
                merge(&mut lock(&self.pending), hint, &key);
                self.wake.notify_one();
            }
        }
    }

    /// Each owner gets one call at a time, so one that is slow delays no other.
    pub(super) async fn run<E: Entity>(self: Arc<Self>, shards: Shards<Call<E>>) {
        let mut calls = FuturesUnordered::new();
        let mut called = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                Some(owner) = calls.next() => drop(called.remove(&owner)),
                () = self.wake.notified() => {}
            }
            let mut by_owner = BTreeMap::<NodeId, Vec<Hint>>::new();
            lock(&self.pending).retain(|_, (hint, key)| match shards.owner(&**key) {
                Some(owner) if called.contains(&owner) => true,
                Some(owner) => {
                    by_owner.entry(owner).or_default().push(*hint);
                    false
                }
                // Its next owner reads all its messages.
                None => false,
            });
            for (owner, hints) in by_owner {
                called.insert(owner.clone());
                let (shards, shard) = (&shards, hints[0].shard);
                calls.push(async move {
                    let _ = shards.ask_shard(shard, Extension::Hints(hints).into_call(0), TIMEOUT).await;
                    owner
                });
            }
        }
    }
}
