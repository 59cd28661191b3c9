//! The keys of all members as readers see them, and how a watcher follows them.
//!
//! The table knows nothing of its watchers. A watcher keeps the versions that it last saw and compares them with the
//! present ones, so a slow one skips to the latest values and no queue grows for it. The table keeps the last keys of
//! the latest departures, so that those are not skipped.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use cluster_types::{Life, NodeId};

use super::MEMBER_SIZE_MAX;
use super::member::MemberKeys;

/// How many departed members' keys are kept for slow watchers, and their size in all.
const DEPARTED_MAX: usize = 64;
const DEPARTED_SIZE_MAX: usize = 2 * MEMBER_SIZE_MAX;

/// The latest keys of each member.
#[derive(Debug, Default)]
pub struct KeyTable {
    /// With the revision at which each was put.
    members: BTreeMap<NodeId, (u64, MemberKeys)>,
    by_revision: BTreeMap<u64, NodeId>,
    revision: u64,
    /// The revision of the latest removal.
    removed_at: u64,
    /// The oldest comes first.
    departed: VecDeque<Departure>,
}

#[derive(Debug)]
struct Departure {
    revision: u64,
    node: NodeId,
    keys: MemberKeys,
}

impl KeyTable {
    /// The keys of a member.
    #[must_use]
    pub fn get(&self, node: &str) -> Option<&MemberKeys> {
        self.members.get(node).map(|(_, keys)| keys)
    }

    /// All members that have keys, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &MemberKeys)> {
        self.members.iter().map(|(node, (_, keys))| (node, keys))
    }

    /// Grows with every change.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Replaces or removes the keys of a member.
    pub fn put(&mut self, node: &NodeId, keys: Option<MemberKeys>) {
        self.revision += 1;
        if let Some((revision, former)) = self.members.remove(node) {
            self.by_revision.remove(&revision);
            if keys.as_ref().is_none_or(|keys| keys.life() != former.life()) {
                self.note_departure(node, former);
            }
        }
        match keys {
            Some(keys) => {
                self.by_revision.insert(self.revision, node.clone());
                self.members.insert(node.clone(), (self.revision, keys));
            }
            None => self.removed_at = self.revision,
        }
    }

    fn note_departure(&mut self, node: &NodeId, keys: MemberKeys) {
        self.departed.push_back(Departure { revision: self.revision, node: node.clone(), keys });
        while self.departed.len() > DEPARTED_MAX
            || self.departed.iter().map(|departure| departure.keys.size()).sum::<usize>() > DEPARTED_SIZE_MAX
        {
            self.departed.pop_front();
        }
    }
}

/// A change of one member's keys: one or more whole batches, as far as they concern the watched prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyChange {
    /// The member.
    pub node: NodeId,
    /// The life that wrote the keys.
    pub life: Life,
    /// The version of its keys after the change.
    pub version: u64,
    /// The keys that are new or have a new value, in order.
    pub set: Vec<(String, Bytes)>,
    /// The keys that are gone, in order.
    pub removed: Vec<String>,
    /// Whether they are gone because the member has failed, left or restarted, or its keys no longer fit here. If not,
    /// the member removed them or their time ran out.
    pub departed: bool,
}

/// One watcher's place in a [`KeyTable`].
#[derive(Debug)]
pub struct Cursor {
    prefix: String,
    revision: u64,
    seen: BTreeMap<NodeId, MemberKeys>,
    /// What the table held at the last look, where it differs from `seen`.
    unseen: BTreeMap<NodeId, Option<MemberKeys>>,
    /// The last keys of members that have departed, which are reported before `unseen`.
    last_keys: VecDeque<(NodeId, MemberKeys)>,
    /// Only departures after this revision bring their last keys.
    departures_after: u64,
}

impl Cursor {
    /// A watcher of the keys that begin with `prefix`. It has seen nothing yet.
    #[must_use]
    pub fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            revision: 0,
            seen: BTreeMap::new(),
            unseen: BTreeMap::new(),
            last_keys: VecDeque::new(),
            departures_after: u64::MAX,
        }
    }

    /// What it watches.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The same watcher, which reports the last keys of a member before its departure, if that is still to come.
    #[must_use]
    pub fn with_last_keys(self, table: &KeyTable) -> Self {
        Self { departures_after: table.revision, ..self }
    }

    /// Notes which members have changed. It compares no keys, so a lock on the table is short.
    pub fn look(&mut self, table: &KeyTable) {
        let since = self.revision.max(self.departures_after);
        let first = table.departed.partition_point(|departure| departure.revision <= since);
        for Departure { node, keys, .. } in table.departed.range(first..) {
            let present = table.get(node.as_str());
            if present.is_none_or(|present| present.life() != keys.life()) {
                self.last_keys.push_back((node.clone(), keys.clone()));
                self.unseen.insert(node.clone(), present.cloned());
            }
        }
        if table.removed_at > self.revision {
            let known = self.seen.keys().chain(self.unseen.keys());
            let gone = Vec::from_iter(known.filter(|node| table.get(node.as_str()).is_none()).cloned());
            self.unseen.extend(gone.into_iter().map(|node| (node, None)));
        }
        let changed = table.by_revision.range(self.revision + 1..).map(|(_, node)| node);
        self.unseen.extend(changed.map(|node| (node.clone(), table.get(node.as_str()).cloned())));
        self.revision = table.revision;
    }

    /// The next change up to the last look.
    pub fn poll_change(&mut self) -> Option<KeyChange> {
        loop {
            let (node, latest) = match self.last_keys.front() {
                Some((node, keys)) => (node.clone(), Some(keys.clone())),
                None => self.unseen.first_key_value().map(|(node, keys)| (node.clone(), keys.clone()))?,
            };
            let change = match self.seen.remove(&node) {
                // `latest` stays for the next turn.
                Some(seen) if latest.as_ref().is_none_or(|latest| latest.life() != seen.life()) => {
                    KeyChange { version: seen.version(), ..self.between(node, &seen, &MemberKeys::new(seen.life())) }
                }
                seen => {
                    if self.last_keys.pop_front().is_none() {
                        self.unseen.pop_first();
                    }
                    let Some(latest) = latest else { continue };
                    self.seen.insert(node.clone(), latest.clone());
                    self.between(node, &seen.unwrap_or_else(|| MemberKeys::new(latest.life())), &latest)
                }
            };
            if !change.set.is_empty() || !change.removed.is_empty() {
                return Some(change);
            }
        }
    }

    /// `after` has version 0 if the member has departed.
    fn between(&self, node: NodeId, before: &MemberKeys, after: &MemberKeys) -> KeyChange {
        let (mut set, mut removed) = (Vec::new(), Vec::new());
        for (key, value) in after.difference(before, &self.prefix) {
            match value {
                Some(value) => set.push((key.to_string(), value)),
                None => removed.push(key.to_string()),
            }
        }
        KeyChange { node, life: after.life(), version: after.version(), set, removed, departed: after.version() == 0 }
    }
}
