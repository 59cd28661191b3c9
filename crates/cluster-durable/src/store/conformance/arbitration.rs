//! What a store must do as an arbiter.
//!
//! An *arbiter* decides which node owns each shard. Each node has a row, whose *beat* counts its heartbeats, and a
//! claim that succeeds returns a fencing token. The *revision* rises when a row is deleted or gets a body. The steps
//! share three nodes and one group, so each begins with what the last has left.

use std::collections::BTreeMap;
use std::io;

use futures_util::future::try_join_all;

use crate::store::{Arbiter, Bytes, Claim, Group, Heartbeat, Ruling, Store};

/// In microseconds.
const CLOCK_MIN: u64 = super::CLOCK_MIN_MS * 1_000;

pub(super) async fn check(store: &dyn Store) -> io::Result<()> {
    let group = store.open("conformance: arbiter", 2, 0).await?;
    let mut nodes = [1, 2, 3].map(|id| Node { store, group, id, beat: 0 });
    rows(&mut nodes).await?;
    arbiters(&mut nodes[0]).await?;
    claims(&mut nodes).await?;
    evictions(&mut nodes).await
}

struct Node<'a> {
    store: &'a dyn Store,
    group: Group,
    id: u64,
    beat: u64,
}

impl Node<'_> {
    async fn send(&mut self, rest: Heartbeat) -> io::Result<Ruling> {
        self.beat += 1;
        self.store.arbitrate(&Heartbeat { id: self.id, beat: self.beat, name: "'é".into(), ..rest }).await
    }

    async fn register(&mut self) -> io::Result<Ruling> {
        self.send(Heartbeat { is_new: true, body: Some(Bytes::from(vec![0, self.id as u8])), ..plain() }).await
    }

    async fn claim(&mut self, shard: u32, after: Option<u64>) -> io::Result<Option<u64>> {
        let claimed = vec![Claim { group: self.group, shard, after }];
        Ok(self.send(Heartbeat { claimed, ..plain() }).await?.tokens[0])
    }

    async fn release(&mut self, shard: u32) -> io::Result<Ruling> {
        self.send(Heartbeat { released: vec![(self.group, shard)], ..plain() }).await
    }

    async fn arbiter(&mut self) -> io::Result<Option<Arbiter>> {
        Ok(self.send(Heartbeat { asked: vec![self.group], ..plain() }).await?.arbiters[0])
    }
}

fn plain() -> Heartbeat {
    Heartbeat::default()
}

async fn rows([a, b, c]: &mut [Node<'_>; 3]) -> io::Result<()> {
    assert_eq!(a.send(plain()).await?.previous, None, "a node that is not new gets no row");
    assert_eq!(a.register().await?.previous, Some(0), "a new row has the beat 0");
    b.register().await?;
    let before = c.register().await?.rows.expect("a node without a revision gets all rows");
    assert!(CLOCK_MIN < before[&1].since && before[&1].since < before[&2].since, "rows are dated in order");
    assert_eq!(before[&2].body, [0, 2][..], "a row has its body");
    let Ruling { revision, rows, .. } = a.register().await?;
    assert_eq!(rows, Some(before), "a repeated registration keeps its date");
    b.send(plain()).await?;
    let ruling = a.send(Heartbeat { revision: Some(revision), watched: vec![2, 9], ..plain() }).await?;
    assert_eq!((ruling.revision, ruling.rows), (revision, None), "a beat alone is no new revision");
    assert_eq!(ruling.beats, BTreeMap::from([(2, b.beat)]), "only the watched beats are returned");
    b.send(Heartbeat { body: Some("later".into()), ..plain() }).await?;
    b.beat -= 1;
    let late = b.send(Heartbeat { body: Some("earlier".into()), ..plain() }).await?;
    assert_eq!(late.previous, Some(b.beat), "the stored beat is returned");
    let ruling = a.send(Heartbeat { revision: Some(revision), ..plain() }).await?;
    let rows = ruling.rows.expect("a new body is a new revision");
    assert_eq!(rows[&2].body, "later", "a heartbeat that comes late does nothing");
    Ok(())
}

async fn arbiters(a: &mut Node<'_>) -> io::Result<()> {
    let (store, group) = (a.store, a.group);
    assert_eq!(a.arbiter().await?, None, "a new group has no arbiter");
    // This token exceeds the store's clock in microseconds, so the clock alone cannot yield a higher one.
    store.fence(group, 1, 1 << 52).await?;
    assert_eq!(a.arbiter().await?, Some(Arbiter::Voters), "a fence shows that it has voters");
    assert_eq!(a.claim(0, None).await?, None, "no shard of the voters can be claimed");
    a.send(Heartbeat { adopted: vec![group], ..plain() }).await?;
    assert_eq!(a.arbiter().await?, Some(Arbiter::Store), "a group can be adopted");
    assert!(store.fence(group, 0, 5).await.is_err(), "a fence without a claim is refused");
    let token = a.claim(1, None).await?.expect("the shards of an adopted group are free");
    assert!(token > 1 << 52, "a token exceeds the head's");
    assert_eq!(store.fence(group, 1, token).await?.token, 1 << 52, "a claim leaves the fence to its node");
    Ok(())
}

async fn claims(nodes: &mut [Node<'_>; 3]) -> io::Result<()> {
    let raced = try_join_all(nodes.iter_mut().map(|node| node.claim(0, None))).await?;
    assert_eq!(raced.iter().flatten().count(), 1, "of claims that come together, one succeeds");
    assert!(raced.iter().flatten().all(|token| *token > CLOCK_MIN), "a token follows the clock");
    try_join_all(nodes.iter_mut().map(|node| node.release(0))).await?;
    let [a, b, _] = nodes;
    let first = a.claim(0, None).await?.expect("a released shard is free");
    let again = a.claim(0, None).await?.expect("an owner can claim again");
    assert!(again > first && a.store.fence(a.group, 0, first).await.is_err(), "only the last claim can fence");
    b.send(Heartbeat { adopted: vec![b.group], ..plain() }).await?;
    b.release(0).await?;
    assert_eq!(b.claim(0, Some(first)).await?, None, "another node frees no shard, nor does an earlier token");
    assert!(b.claim(0, Some(again)).await? > Some(again), "a shard can be handed over");
    let claimed = vec![Claim { group: b.group, shard: 0, after: None }];
    let raised = b.send(Heartbeat { claimed, token_floor: 3 << 51, ..plain() }).await?;
    assert!(raised.tokens[0] > Some(3 << 51), "a token exceeds the floor");
    Ok(())
}

async fn evictions([a, b, c]: &mut [Node<'_>; 3]) -> io::Result<()> {
    let claim = Claim { group: a.group, shard: 0, after: None };
    let evicting = |beat| Heartbeat { evicted: [(2, beat)].into(), claimed: vec![claim], ..plain() };
    let kept = a.send(evicting(b.beat - 1)).await?;
    assert_eq!(kept.tokens, [None], "a node with a later beat stays");
    let evicted = a.send(evicting(b.beat)).await?;
    assert!(evicted.tokens[0].is_some(), "the shards of an evicted node are free at once");
    assert!(evicted.revision > kept.revision, "an eviction is a new revision");
    assert_eq!(b.send(plain()).await?.previous, None, "an evicted node is told");
    for node in [a, c] {
        node.send(Heartbeat { evicted: [(node.id, node.beat + 1)].into(), ..plain() }).await?;
        assert_eq!(node.send(plain()).await?.previous, None, "a node can delete its own row");
    }
    Ok(())
}
