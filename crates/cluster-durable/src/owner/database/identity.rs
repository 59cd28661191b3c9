//! Keeps a node that was given another database from serving the group. Fencing cannot do that, because the node's own
//! store would show every key as new.
//!
//! A group's *origin* tells its copies in different databases apart. Each member announces one byte that says whether
//! it has served, and then its origin in eight big-endian bytes. Nodes of 0.9.0 must pick the same winner, so
//! neither these bytes nor the rule in `check` can change. An `Appendix` may follow. A member whose own store has replaced
//! the group announces no bytes, so nobody counts it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::NodeId;
use cluster_manager::internal::shards::ShardHost;
use cluster_manager::types::internal::sync::Mutex;

use crate::wire::appendix::{Answers, Appendix, HEADER_LEN, announcement, header_of};

/// Each takes about ten bytes of gossip.
const SURVIVED_MAX: usize = 256;

/// This node's announcement of its store.
pub(crate) struct StoreIdentity {
    host: ShardHost,
    origin: u64,
    has_served: AtomicBool,
    is_replaced: AtomicBool,
    /// The lock also keeps concurrent announcements in order.
    appendix: Mutex<Appendix>,
}

/// The origins of all members that serve a group, or are about to.
pub(crate) fn announced_origins(host: &ShardHost) -> Vec<u64> {
    host.stores().iter().filter_map(|entry| Some(header_of(&entry.value)?.1)).collect()
}

impl StoreIdentity {
    pub(crate) fn announce(host: ShardHost, origin: u64) -> Self {
        let own =
            Self { host, origin, has_served: false.into(), is_replaced: false.into(), appendix: Mutex::default() };
        own.publish();
        own
    }

    /// Announces that the processes with these lives use this node's database. The origin cannot show that, because a
    /// copy of the database has the same. `arbiter::allowlist` uses this.
    pub(crate) fn vouch_for(&self, lives: BTreeSet<u64>) {
        self.replace(|appendix| &mut appendix.vouched, lives);
    }

    /// Announces that the processes with these lives serve the group from another database.
    pub(crate) fn announce_strangers(&self, lives: BTreeSet<u64>) {
        self.replace(|appendix| &mut appendix.strangers, lives);
    }

    fn replace(&self, list: fn(&mut Appendix) -> &mut BTreeSet<u64>, lives: BTreeSet<u64>) {
        let mut appendix = self.appendix.lock();
        if *list(&mut appendix) != lives {
            *list(&mut appendix) = lives;
            drop(appendix);
            self.publish();
        }
    }

    /// The lives that the members with these lives vouch for.
    pub(crate) fn vouched_by(&self, lives: &BTreeSet<u64>) -> BTreeSet<u64> {
        let entries = self.host.stores();
        let trusted = entries.iter().filter(|entry| lives.contains(&entry.life.get()));
        trusted.flat_map(|entry| Appendix::of(&entry.value).vouched).collect()
    }

    /// Announces that this process has outlived a term whose last commit in the store is one of these. The store may be
    /// the reason for the term's end, so it cannot carry this news.
    pub(crate) fn announce_survival(&self, shard: u32, last_commits: impl IntoIterator<Item = u64>) {
        let mut appendix = self.appendix.lock();
        let survived = &mut appendix.survived;
        survived.extend(last_commits.into_iter().map(|sequence| (shard, sequence)));
        survived.drain(..survived.len().saturating_sub(SURVIVED_MAX));
        drop(appendix);
        self.publish();
    }

    /// Whether a member has announced that it has outlived the term that ended with this commit.
    pub(crate) fn has_survivor(&self, shard: u32, sequence: u64) -> bool {
        self.host.stores().iter().any(|entry| Appendix::of(&entry.value).survived.contains(&(shard, sequence)))
    }

    pub(crate) fn announce_answers(&self, answers: Answers) {
        let former = std::mem::replace(&mut self.appendix.lock().answers, answers);
        if former != answers {
            self.publish();
        }
    }

    /// What the members with this node's origin have announced, including this node.
    pub(crate) fn announced_answers(&self) -> Vec<(NodeId, Answers)> {
        let entries = self.host.stores().into_iter();
        let alike = entries.filter(|entry| header_of(&entry.value).is_some_and(|(_, origin)| origin == self.origin));
        alike.map(|entry| (entry.node, postcard::from_bytes(&entry.value[HEADER_LEN..]).unwrap_or_default())).collect()
    }

    /// Whether a member announces another origin than this node's.
    pub(crate) fn has_rival(&self) -> bool {
        announced_origins(&self.host).iter().any(|origin| *origin != self.origin)
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Relaxed)
    }

    /// Withdraws the announcement, or makes it anew as that of an unused store, since another may be in use by then.
    pub(crate) fn set_replaced(&self, is_replaced: bool) {
        if self.is_replaced.swap(is_replaced, Ordering::Relaxed) != is_replaced {
            self.has_served.store(false, Ordering::Relaxed);
            self.publish();
        }
    }

    fn publish(&self) {
        let appendix = self.appendix.lock();
        if self.is_replaced() {
            return self.host.announce_store(Vec::new());
        }
        let has_served = self.has_served.load(Ordering::Relaxed);
        self.host.announce_store(announcement(has_served, self.origin, &appendix));
    }

    /// Fails if another member's store wins. A store in use wins over an unused one, and otherwise the older wins,
    /// which has the lower origin.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.is_replaced() {
            return Err("the store has replaced the group since this node opened it: restart the node".into());
        }
        let has_served = self.has_served.load(Ordering::Relaxed);
        for entry in self.host.stores() {
            let Some((is_in_use, origin)) = header_of(&entry.value) else { continue };
            let other_wins = if is_in_use == has_served { origin < self.origin } else { is_in_use };
            if origin != self.origin && other_wins {
                let node = entry.node;
                return Err(format!(
                    "{node} serves this group from another database: give all nodes the same one, or restart {node} if \
                     it is older than a restore"
                ));
            }
        }
        Ok(())
    }

    /// Checks again, and announces that this store is in use. Call this before a shard is served.
    pub(crate) fn mark_in_use(&self) -> Result<(), String> {
        self.check()?;
        if !self.has_served.swap(true, Ordering::Relaxed) {
            self.publish();
        }
        Ok(())
    }
}
