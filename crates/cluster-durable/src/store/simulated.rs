//! The store of simulated worlds.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use cluster_testkit::{SimStore, StoreServer};

use super::{Bytes, Commit, Group, Head, Lookup, Message, Position, Proven, Receipt, Store, async_trait};

/// The data of a simulated store: a [`SimStore<Tables>`] is a [`Store`]. A clone is a backup.
#[derive(Debug, Clone, Default)]
pub struct Tables {
    groups: Vec<Rows>,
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

    fn open(&mut self, name: String, shards: u32, origin: u64) -> Group {
        let index = self.groups.iter().position(|rows| rows.name == name).unwrap_or(self.groups.len());
        if index == self.groups.len() {
            self.groups.push(Rows { name, origin, heads: vec![Head::default(); shards as usize], ..Rows::default() });
        }
        Group { id: index as u32, shards: self.groups[index].heads.len() as u32, origin: self.groups[index].origin }
    }
}

impl Rows {
    fn read(&self, lookup: &Lookup) -> Option<Bytes> {
        match lookup {
            Lookup::State(key) => self.states.get(key).cloned(),
            Lookup::Receipt(id) => self.receipts.get(id).map(|(_, receipt)| receipt.body.clone()),
        }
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
            self.messages.remove(position);
        }
        for message in &commit.sent {
            self.messages.insert(message.position.clone(), message.clone());
        }
        *head
    }

    fn due(&self, after: &Position, now: u64) -> impl Iterator<Item = Message> {
        let later = self.messages.range((Bound::Excluded(after), Bound::Unbounded));
        later.take_while(move |(at, _)| at.shard == after.shard && at.due <= now).map(|(_, message)| message.clone())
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

async fn query<T: Send + 'static>(
    store: &SimStore<Tables>,
    group: Group,
    run: impl FnOnce(&mut Rows) -> T + Send + 'static,
) -> io::Result<T> {
    let found = store.query(move |tables| tables.groups.get_mut(group.id as usize).map(run)).await?;
    found.ok_or_else(group_is_gone)
}

/// It may reach a stale server.
async fn read<T: Send + 'static>(
    store: &SimStore<Tables>,
    group: Group,
    run: impl FnOnce(&Rows) -> T + Send + 'static,
) -> io::Result<(T, StoreServer)> {
    let (found, server) = store.read(move |tables| tables.groups.get(group.id as usize).map(run)).await?;
    Ok((found.ok_or_else(group_is_gone)?, server))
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
        query(self, group, fence).await
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        Ok(self.read_proven(group, &[], lookups).await?.rows)
    }

    async fn read_proven(&self, group: Group, shards: &[u32], lookups: &[Lookup]) -> io::Result<Proven<Option<Bytes>>> {
        let (shards, lookups) = (shards.to_vec(), lookups.to_vec());
        let find = move |rows: &Rows| {
            Proven::new(lookups.iter().map(|lookup| rows.read(lookup)).collect(), rows.heads(shards.into_iter()))
        };
        Ok(read(self, group, find).await?.0)
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let commits = commits.to_vec();
        query(self, group, move |rows| commits.iter().map(|commit| rows.commit(commit)).collect()).await
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        Ok(self.due_proven(group, after, now, limit).await?.rows)
    }

    async fn due_proven(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Proven<Message>> {
        let after = after.to_vec();
        let find = move |rows: &Rows| {
            let messages = after.iter().flat_map(|at| rows.due(at, now).take(limit as usize)).collect();
            Proven::new(messages, rows.heads(after.iter().map(|at| at.shard)))
        };
        match read(self, group, find).await? {
            // As on PostgreSQL, where an answer with messages waits for the standby.
            (found, StoreServer::FormerPrimary) if !found.rows.is_empty() => Err(io::ErrorKind::TimedOut.into()),
            (found, _) => Ok(found),
        }
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let shards = shards.to_vec();
        query(self, group, move |rows| rows.expire(&shards, limit)).await
    }
}
