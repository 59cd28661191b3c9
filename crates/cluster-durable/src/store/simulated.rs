//! The store of simulated worlds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use cluster_testkit::{SimStore, StoreServer, Volume};
use tokio::time::Instant;

use super::{
    Bytes, Commit, Found, Group, Head, Lookup, Message, Now, Page, Polled, Position, Proven, Receipt, Scan, Scans,
    Store, async_trait,
};

/// The data of a simulated store: a [`SimStore<Tables>`] is a [`Store`]. A clone is a backup.
#[derive(Debug, Clone, Default)]
pub struct Tables {
    groups: Vec<Rows>,
    /// The store's clock is set by that of the first node that polls it.
    epoch: Arc<OnceLock<(Instant, u64)>>,
}

#[derive(Debug, Clone, Default)]
struct Rows {
    name: String,
    origin: u64,
    heads: Vec<Head>,
    states: BTreeMap<String, Bytes>,
    /// With their shards.
    receipts: BTreeMap<Bytes, (u32, Receipt)>,
    messages: BTreeMap<Position, Message>,
    by_key: BTreeSet<(String, Position)>,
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

    fn rows(&self, group: Group) -> io::Result<&Rows> {
        self.groups.get(group.id as usize).ok_or_else(group_is_gone)
    }

    fn open(&mut self, name: String, shards: u32, origin: u64) -> Group {
        let index = self.groups.iter().position(|rows| rows.name == name).unwrap_or(self.groups.len());
        if index == self.groups.len() {
            self.groups.push(Rows { name, origin, heads: vec![Head::default(); shards as usize], ..Rows::default() });
        }
        Group { id: index as u32, shards: self.groups[index].heads.len() as u32, origin: self.groups[index].origin }
    }
}

impl Rows {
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

    fn commit(&mut self, commit: &Commit) -> Head {
        let head = &mut self.heads[commit.shard as usize];
        if head.token != commit.head.token || head.sequence != commit.expected {
            return *head;
        }
        *head = commit.head;
        for (key, state) in &commit.states {
            match state {
                Some(state) => self.states.insert(key.clone(), state.clone()),
                None => self.states.remove(key),
            };
        }
        for (id, receipt) in &commit.receipts {
            self.receipts.insert(id.clone(), (commit.shard, receipt.clone()));
        }
        for position in &commit.consumed {
            if let Some(Message { key, position, .. }) = self.messages.remove(position) {
                self.by_key.remove(&(key, position));
            }
        }
        for message in &commit.sent {
            self.messages.insert(message.position.clone(), message.clone());
            self.by_key.insert((message.key.clone(), message.position.clone()));
        }
        *head
    }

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

    fn page(&self, scans: &Scans, scan: &Scan) -> io::Result<Page> {
        let now = scans.now;
        let rows: Box<dyn Iterator<Item = _>> = match &scan.key {
            Some(key) => Box::new(self.of_key(key, scan.after.clone(), now)),
            None => Box::new(self.in_shard(&scan.after, now)),
        };
        let read = |at, key: String| self.check_readable(&key).map(|()| self.messages[&at].clone());
        let earlier = |key: &str, from| {
            let all = self.of_key(key, Position::before(scan.after.shard, from), now).map(|(at, _)| at);
            let due = all.take_while(|at| *at <= scan.after).filter(|at| at.due <= now.of(at));
            Ok(due.take(Page::EARLIER_MAX).map(|at| at.id).collect())
        };
        scans.page(scan, rows.map(Ok), read, earlier)
    }

    fn expire(&mut self, shards: &[u32], limit: u32) -> u32 {
        let mut count = 0;
        self.receipts.retain(|_, (shard, receipt)| {
            let goes = count < limit && receipt.expires < self.heads[*shard as usize].clock && shards.contains(shard);
            count += u32::from(goes);
            !goes
        });
        count
    }
}

/// Those of the rows that a commit writes, without its head.
fn lengths(commit: &Commit) -> impl Iterator<Item = usize> {
    let states = commit.states.values().map(|state| state.as_ref().map_or(0, Bytes::len));
    let receipts = commit.receipts.values().map(|receipt| receipt.body.len());
    let sent = commit.sent.iter().map(|message| message.body.len());
    states.chain(receipts).chain(sent).chain(commit.consumed.iter().map(|_| 0))
}

async fn query<T: Send + 'static>(
    store: &SimStore<Tables>,
    group: Group,
    written: Volume,
    run: impl FnOnce(&mut Rows) -> T + Send + 'static,
) -> io::Result<T> {
    let found = store.query_sized(written, move |tables| tables.groups.get_mut(group.id as usize).map(run)).await?;
    found.ok_or_else(group_is_gone)
}

/// It may reach a stale server.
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
        let fence = move |rows: &mut Rows| {
            let before = rows.heads[shard as usize];
            rows.heads[shard as usize].token = before.token.max(token);
            before
        };
        query(self, group, Volume::default(), fence).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        Ok(self.read_proven(group, &[], lookups, usize::MAX).await?.rows.into_iter().map(Found::into_body).collect())
    }

    async fn read_proven(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        let (shards, lookups) = (shards.to_vec(), lookups.to_vec());
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let found = lookups.iter().map(|lookup| rows.read(lookup, len_max)).collect::<io::Result<Vec<_>>>()?;
            let volume = Volume::of(found.iter().map(|it| it.clone().into_body().map_or(0, |body| body.len())));
            Ok((Proven::new(found, rows.heads(shards.into_iter())), volume))
        };
        Ok(read(self, find).await?.0)
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let written = Volume::of(commits.iter().flat_map(|commit| lengths(commit)));
        let commits = commits.to_vec();
        query(self, group, written, move |rows| commits.iter().map(|commit| rows.commit(commit)).collect()).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        let pages = self.due_proven(group, &Scans::of(after, now, limit)).await?.rows;
        Ok(pages.into_iter().flat_map(|page| page.messages).collect())
    }

    async fn due_proven(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let scans = scans.clone();
        let find = move |tables: &Tables| {
            let rows = tables.rows(group)?;
            let pages = scans.scans.iter().map(|scan| rows.page(&scans, scan)).collect::<io::Result<Vec<_>>>()?;
            let volume = Volume::of(pages.iter().flat_map(|page| &page.messages).map(|message| message.body.len()));
            Ok((Proven::new(pages, rows.heads(scans.scans.iter().map(|scan| scan.after.shard))), volume))
        };
        match read(self, find).await? {
            // As on PostgreSQL, where an answer with messages waits for the standby.
            (found, StoreServer::FormerPrimary) if found.rows.iter().any(|page| !page.messages.is_empty()) => {
                Err(io::ErrorKind::TimedOut.into())
            }
            (found, _) => Ok(found),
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
            let (since, unix_ms) = *tables.epoch.get_or_init(|| epoch);
            let clock = Some(unix_ms + since.elapsed().as_millis() as u64);
            Ok((Polled { first, clock, hindrance: None }, Volume::default()))
        };
        Ok(read(self, find).await?.0)
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let shards = shards.to_vec();
        query(self, group, Volume::default(), move |rows| rows.expire(&shards, limit)).await
    }
}
