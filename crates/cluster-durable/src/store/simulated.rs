//! The store of simulated worlds: tables in memory, behind the test kit's [`SimStore`], which adds delays and faults.
//!
//! A write goes to the primary. A read may reach a stale server, and reports the [`Volume`] of its rows, from which its
//! duration follows. All collections are ordered, so that a seed always gives the same run.
//!
//! [`Store`] has each method's contract, and `conformance.rs` holds this store to it. The store is a group's *arbiter*
//! if it decides which node owns each shard; otherwise voters do.

mod arbiter;
mod floors;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use cluster_testkit::SimStore;
use cluster_testkit::storage::{StoreServer, Volume};
use tokio::time::Instant;

use super::{
    Arbiter, Bytes, Commit, Found, Group, Head, Heartbeat, Lookup, Message, Now, Page, Polled, Position, Proven,
    Receipt, Ruling, Scan, Scans, Selected, Selection, Store, async_trait, look_up_long_keys,
};
use arbiter::{Nodes, Owner};
use floors::Floors;

/// The store's clock until its first poll, which is earlier than that of any simulated world.
const CLOCK_BEFORE_POLL_MS: u64 = 1_600_000_000_000;

/// The data of a simulated store: a [`SimStore<Tables>`] is a [`Store`]. A clone is a backup.
#[derive(Debug, Clone, Default)]
pub struct Tables {
    /// A group's id is its index here.
    groups: Vec<GroupRows>,
    nodes: Nodes,
    floors: Floors,
    /// The store's clock is set by that of the first node that polls it.
    epoch: Arc<OnceLock<(Instant, u64)>>,
}

#[derive(Debug, Clone, Default)]
struct GroupRows {
    name: String,
    /// Identifies the process that created the group.
    origin: u64,
    /// The highest `Entity::VERSION` of any commit.
    version: u32,
    /// Each shard's fencing token, sequence and clock. A commit applies only if it matches the first two.
    heads: Vec<Head>,
    /// The owner of each shard. The list is empty unless the store is the arbiter.
    owners: Vec<Owner>,
    states: BTreeMap<String, Bytes>,
    /// The receipts by their ids, each with its shard.
    receipts: BTreeMap<Bytes, (u32, Receipt)>,
    /// The keys of the receipts that an erasure has to find.
    receipt_keys: BTreeMap<Bytes, String>,
    messages: BTreeMap<Position, Message>,
    /// An index of `messages`, which `insert` and `remove` keep in step.
    by_key: BTreeSet<(String, Position)>,
    /// The keys, times and ids that have been removed from `by_key`, while a long transaction keeps them there.
    deleted: Option<BTreeSet<(String, u64, Bytes)>>,
    unreadable: BTreeSet<String>,
}

impl Tables {
    /// The number of messages that have not been applied yet, in all groups.
    #[must_use]
    pub fn pending_messages(&self) -> usize {
        self.groups.iter().map(|rows| rows.messages.len()).sum()
    }

    /// The number of ids that are remembered, in all groups.
    #[must_use]
    pub fn receipts(&self) -> usize {
        self.groups.iter().map(|rows| rows.receipts.len()).sum()
    }

    /// Makes each read fail that returns the state or a message of this key, as a damaged page does, or ends that. It
    /// applies to all groups that exist.
    pub fn set_unreadable(&mut self, key: &str, is_unreadable: bool) {
        for rows in &mut self.groups {
            if is_unreadable {
                rows.unreadable.insert(key.to_owned());
            } else {
                rows.unreadable.remove(key);
            }
        }
    }

    /// Begins or ends a transaction that keeps the vacuum from removing deleted messages, in all groups that exist. Each
    /// one that a read of its key has to pass counts as a row that is read.
    pub fn set_long_transaction(&mut self, is_open: bool) {
        for rows in &mut self.groups {
            rows.deleted = is_open.then(|| rows.deleted.take().unwrap_or_default());
        }
    }

    /// Gives all groups this arbiter, as the manual's statements do.
    pub fn set_arbiter(&mut self, arbiter: Arbiter) {
        for rows in &mut self.groups {
            match arbiter {
                Arbiter::Voters => rows.owners.clear(),
                Arbiter::Store => arbiter::adopt(rows),
            }
        }
    }

    /// The number of processes that have a row, because the store is their arbiter.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The heartbeats so far, and the rows of other nodes, shards and groups that they have read.
    #[must_use]
    pub const fn heartbeats(&self) -> (u64, u64) {
        (self.nodes.heartbeats, self.nodes.rows_read)
    }

    fn clock_us(&self) -> u64 {
        let (elapsed, unix_ms) =
            self.epoch.get().map_or((0, CLOCK_BEFORE_POLL_MS), |(at, ms)| (at.elapsed().as_micros(), *ms));
        unix_ms * 1_000 + elapsed as u64
    }

    fn rows(&self, group: Group) -> io::Result<&GroupRows> {
        self.groups.get(group.id as usize).ok_or_else(group_is_gone)
    }

    fn rows_mut(&mut self, group: Group) -> io::Result<&mut GroupRows> {
        self.groups.get_mut(group.id as usize).ok_or_else(group_is_gone)
    }

    fn open(&mut self, name: String, shards: u32, origin: u64) -> Group {
        if let Some((group, _version)) = self.find(&name) {
            return group;
        }
        let heads = vec![Head::default(); shards as usize];
        self.groups.push(GroupRows { name, origin, heads, ..GroupRows::default() });
        Group { id: self.groups.len() as u32 - 1, shards, origin }
    }

    fn find(&self, name: &str) -> Option<(Group, u32)> {
        let (index, rows) = self.groups.iter().enumerate().find(|(_, rows)| rows.name == name)?;
        Some((rows.group(index), rows.version.max(1)))
    }

    fn commit(&mut self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        self.rows(group)?;
        for (receiver, _) in commits.iter().flat_map(|commit| &commit.forwarded) {
            if self.rows(*receiver)?.group(receiver.id as usize) != *receiver {
                return Err(group_is_gone());
            }
        }
        for commit in commits {
            if self.groups[group.id as usize].apply(commit) {
                for (receiver, message) in commit.messages(group) {
                    self.floors.handle_insert(message.position.due, self.clock_us());
                    self.groups[receiver.id as usize].insert(message);
                }
            }
        }
        Ok(self.rows(group)?.heads(commits.iter().map(|commit| commit.shard)))
    }

    /// Also returns how many deleted messages the scan has passed.
    fn page(&self, rows: &GroupRows, scans: &Scans, scan: &Scan) -> io::Result<(Page, usize)> {
        let floor = scan.renews_floor.then(|| {
            let first = rows.in_shard(&Position::before(scan.after.shard, 0), Now::at(u64::MAX)).next();
            self.floors.renewed(first.map(|(at, _)| at.due), self.clock_us())
        });
        let start = floor.map_or_else(|| self.floors.start_of(scan), |floor| floor.due);
        let (page, passed) = rows.page(scans, scan, start)?;
        Ok((Page { floor, ..page }, passed))
    }
}

/// For each shard that the store has granted, by its group's id and its index, the id of its holder's row.
#[must_use]
pub fn holders(tables: &Tables) -> BTreeMap<(u32, u32), u64> {
    let groups = (0..).zip(&tables.groups);
    let owners = groups.flat_map(|(id, rows)| (0..).zip(&rows.owners).map(move |(shard, it)| ((id, shard), *it)));
    owners.filter_map(|(key, owner)| Some((key, tables.nodes.holder(owner)?))).collect()
}

impl GroupRows {
    const fn group(&self, index: usize) -> Group {
        Group { id: index as u32, shards: self.heads.len() as u32, origin: self.origin }
    }

    fn check_readable(&self, key: &str) -> io::Result<()> {
        if self.unreadable.contains(key) { Err(io::Error::other("a page is damaged")) } else { Ok(()) }
    }

    fn read(&self, lookup: &Lookup, len_max: usize) -> io::Result<Found> {
        let body = match lookup {
            Lookup::State(key) => self.check_readable(key).map(|()| self.states.get(key))?,
            Lookup::Receipt(id) => self.receipts.get(id).map(|(_, receipt)| &receipt.body),
        };
        Ok(match body {
            None => Found::Nothing,
            Some(body) if body.len() > len_max => Found::Length(body.len()),
            Some(body) => Found::Body(body.clone()),
        })
    }

    fn heads(&self, shards: impl Iterator<Item = u32>) -> Vec<Head> {
        shards.map(|shard| self.heads[shard as usize]).collect()
    }

    /// Applies a commit except for its new messages, which may be for other groups. Returns whether the head matched.
    fn apply(&mut self, commit: &Commit) -> bool {
        let head = &mut self.heads[commit.shard as usize];
        if head.token != commit.head.token || head.sequence != commit.expected {
            return false;
        }
        *head = commit.head;
        self.version = self.version.max(commit.version);
        // A cancelled timer gives the prefix of its ids. An erased key gives an empty one, which matches all its
        // messages.
        for (key, prefix) in commit.withdrawn() {
            let all = self.of_key(key, Position::default(), Now::at(u64::MAX)).map(|(at, _)| at);
            // As in the real stores, a wrong bound leaves a row.
            let from = commit.cancelled_from.get(prefix).map_or(prefix, Vec::as_slice);
            let withdrawn = Vec::from_iter(all.filter(|at| at.id.starts_with(prefix) && at.id[..] >= *from));
            withdrawn.iter().for_each(|at| self.remove(at));
        }
        if !commit.erased.is_empty() {
            for (id, _) in self.receipt_keys.iter().filter(|(_, key)| commit.erased.contains(*key)) {
                self.receipts.entry(id.clone()).and_modify(|(_, receipt)| receipt.body.clear());
            }
        }
        self.receipt_keys.extend(commit.receipt_keys.clone());
        for (key, state) in &commit.states {
            match state {
                Some(state) => self.states.insert(key.clone(), state.clone()),
                None => self.states.remove(key),
            };
        }
        for (id, receipt) in &commit.receipts {
            self.receipts.insert(id.clone(), (commit.shard, receipt.clone()));
        }
        commit.consumed.iter().for_each(|position| self.remove(position));
        true
    }

    fn insert(&mut self, message: &Message) {
        self.messages.insert(message.position.clone(), message.clone());
        self.by_key.insert((message.key.clone(), message.position.clone()));
    }

    fn remove(&mut self, position: &Position) {
        if let Some(Message { key, position, .. }) = self.messages.remove(position) {
            if let Some(deleted) = &mut self.deleted {
                deleted.insert((key.clone(), position.due, position.id.clone()));
            }
            self.by_key.remove(&(key, position));
        }
    }

    /// The shard's messages behind `after`, up to the later of the clocks for timers and for other messages. As with
    /// `of_key`, the caller must still compare each message with its own clock, `now.of(position)`.
    fn in_shard(&self, after: &Position, now: Now) -> impl Iterator<Item = (Position, String)> {
        let later = self.messages.range((Bound::Excluded(after), Bound::Unbounded));
        let due = later.take_while(move |(at, _)| at.shard == after.shard && at.due <= now.latest());
        due.map(|(at, message)| (at.clone(), message.key.clone()))
    }

    fn of_key(&self, key: &str, after: Position, now: Now) -> impl Iterator<Item = (Position, String)> {
        let later = self.by_key.range((Bound::Excluded((key.to_owned(), after)), Bound::Unbounded));
        let due = later.take_while(move |(own, at)| own == key && at.due <= now.latest());
        due.map(|(key, at)| (at.clone(), key.clone()))
    }

    /// Reads of a key leave out what is due before `start`. Also returns how many deleted messages they have passed.
    fn page(&self, scans: &Scans, scan: &Scan, start: u64) -> io::Result<(Page, usize)> {
        let now = scans.now;
        let mut passed = 0;
        let mut from = |key: &str, after: Position| {
            let after = after.max(Position::before(scan.after.shard, start));
            if let Some(deleted) = &self.deleted {
                let later = deleted.range((key.to_owned(), after.due, after.id.clone())..);
                passed += later.take_while(|(own, ..)| own == key).count();
            }
            after
        };
        let rows: Box<dyn Iterator<Item = _>> = match &scan.key {
            Some(key) => Box::new(self.of_key(key, from(key, scan.after.clone()), now)),
            None => Box::new(self.in_shard(&scan.after, now)),
        };
        let read = |at, key: String| self.check_readable(&key).map(|()| self.messages[&at].clone());
        let earlier = |key: &str, after| scans.earlier_ids(scan, self.of_key(key, from(key, after), now).map(Ok));
        Ok((scans.page(scan, rows.map(Ok), read, earlier)?, passed))
    }

    fn expire(&mut self, shards: &[u32], limit: u32) -> u32 {
        let mut count = 0;
        self.receipts.retain(|_, (shard, receipt)| {
            let goes = count < limit && receipt.expires < self.heads[*shard as usize].clock && shards.contains(shard);
            count += u32::from(goes);
            !goes
        });
        self.receipt_keys.retain(|id, _| self.receipts.contains_key(id));
        count
    }
}

/// The lengths of the rows that a commit writes, without its head.
fn lengths(group: Group, commit: &Commit) -> impl Iterator<Item = usize> {
    let states = commit.states.values().map(|state| state.as_ref().map_or(0, Bytes::len));
    let receipts = commit.receipts.values().map(|receipt| receipt.body.len());
    let sent = commit.messages(group).map(|(_, message)| message.body.len());
    states.chain(receipts).chain(sent).chain(commit.consumed.iter().map(|_| 0))
}

/// Runs a read, which may reach a stale server, and says which server has answered.
async fn read<T: Send + 'static>(
    store: &SimStore<Tables>,
    run: impl FnOnce(&Tables) -> io::Result<(T, Volume)> + Send + 'static,
) -> io::Result<(T, StoreServer)> {
    let sized = |tables: &Tables| match run(tables) {
        Ok((found, volume)) => (Ok(found), volume),
        Err(error) => (Err(error), Volume::default()),
    };
    let (found, server) = store.read_sized(sized).await?;
    Ok((found?, server))
}

fn group_is_gone() -> io::Error {
    io::Error::other("the group is no longer in the store")
}

#[async_trait]
impl Store for SimStore<Tables> {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        let name = name.to_owned();
        self.query(move |tables| tables.open(name, shards, origin)).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        let fence = move |tables: &mut Tables| {
            let rows = tables.rows_mut(group)?;
            let before = rows.heads[shard as usize];
            if token > before.token && rows.owners.get(shard as usize).is_some_and(|owner| owner.token != token) {
                return Err(io::Error::other(
                    "the store is the arbiter of this group, and has not given this node the shard: either this node asks \
                     voters, or another has claimed the shard since",
                ));
            }
            rows.heads[shard as usize].token = before.token.max(token);
            Ok(before)
        };
        self.query(fence).await?
    }

    async fn read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        let shards = shards.to_vec();
        let lookups = lookups.to_vec();
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let found = lookups.iter().map(|lookup| rows.read(lookup, len_max)).collect::<io::Result<Vec<_>>>()?;
            let volume = Volume::of(found.iter().map(|it| it.clone().into_body().map_or(0, |body| body.len())));
            Ok((Proven::new(found, rows.heads(shards.into_iter())), volume))
        };
        Ok(read(self, find).await?.0)
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let written = Volume::of(commits.iter().flat_map(|commit| lengths(group, commit)));
        let commits = commits.to_vec();
        self.query_sized(written, move |tables| tables.commit(group, &commits)).await?
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let scans = scans.clone();
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let pages = scans.scans.iter().map(|scan| tables.page(rows, &scans, scan));
            let (pages, passed) = pages.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
            let mut volume = Volume::of(pages.iter().flat_map(|page| &page.messages).map(|message| message.body.len()));
            volume.rows += passed.iter().sum::<usize>();
            Ok((Proven::new(pages, rows.heads(scans.scans.iter().map(|scan| scan.after.shard))), volume))
        };
        match read(self, find).await? {
            // As on PostgreSQL, where an answer with messages waits for the standby.
            (found, StoreServer::FormerPrimary) if found.rows.iter().any(|page| !page.messages.is_empty()) => {
                Err(io::ErrorKind::TimedOut.into())
            }
            (found, StoreServer::Primary) => Ok(found),
            // As on PostgreSQL, where each server has epochs of its own.
            (mut found, _) => {
                found.rows.iter_mut().for_each(|page| page.floor = None);
                Ok(found)
            }
        }
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let after = after.to_vec();
        let epoch = (Instant::now(), now.timers);
        let find = move |tables: &Tables| {
            let first = after
                .iter()
                .map(|(group, at)| Ok(tables.rows(*group)?.in_shard(at, now).find(|(at, _)| at.due <= now.of(at))));
            let first = first.collect::<io::Result<_>>()?;
            tables.epoch.get_or_init(|| epoch);
            Ok((Polled { first, clock: Some(tables.clock_us() / 1_000), ..Polled::default() }, Volume::default()))
        };
        Ok(read(self, find).await?.0)
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let shards = shards.to_vec();
        self.query(move |tables| Ok(tables.rows_mut(group)?.expire(&shards, limit))).await?
    }

    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>> {
        let name = name.to_owned();
        self.query(move |tables| tables.find(&name)).await
    }

    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>> {
        let from = from.to_owned();
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let keys = Vec::from_iter(rows.states.range(from..).take(limit as usize).map(|(key, _)| key.clone()));
            let volume = Volume::of(keys.iter().map(String::len));
            Ok((Proven::new(keys, rows.heads([shard].into_iter())), volume))
        };
        Ok(read(self, find).await?.0)
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        let selection = selection.clone();
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let heads = || selection.shards.iter().map(|shard| (*shard, rows.heads[*shard as usize])).collect();
            let selected =
                Selected { heads: selection.wants_heads.then(heads), ..selection.apply(rows.messages.values()) };
            let volume = Volume::of(selected.messages.iter().map(|message| message.body.len()));
            Ok((selected, volume))
        };
        Ok(read(self, find).await?.0)
    }

    async fn expects_group(&self, _: &str) -> io::Result<bool> {
        Ok(true)
    }

    async fn has_withdrawn_group(&self, _: Group) -> io::Result<bool> {
        Ok(false)
    }

    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()> {
        look_up_long_keys(self, group).await
    }

    fn reconnect(&self) {}

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        let heartbeat = heartbeat.clone();
        let arbitrate = move |tables: &mut Tables| {
            let clock_us = tables.clock_us();
            tables.nodes.arbitrate(&mut tables.groups, &heartbeat, clock_us)
        };
        self.query(arbitrate).await
    }
}
