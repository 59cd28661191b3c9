//! Encodes polls and heartbeats, and decodes their packed answers.
//!
//! An idle node makes these calls six times a second, and providers charge for what their database sends. So each has one
//! parameter and one column, whose layout `migrations/postgres/0006_bounded_calls.sql` describes.

use std::collections::BTreeMap;

use serde_json::json;
use tokio_postgres::types::Type;

use super::arguments::Arguments;
use super::inspection::Findings;
use crate::store::{Arbiter, Bytes, Group, Heartbeat, NodeRow, Now, Position, Ruling, StoreError, StoreErrorKind};

/// The answer of `durable_due_packed` or `durable_inspect`.
pub(super) struct PollAnswer {
    pub(super) clock: u64,
    /// `None` unless the poll has inspected.
    pub(super) findings: Option<Findings>,
    /// The position and the key of the first due message behind each position of the call.
    pub(super) first: Vec<Option<(Position, String)>>,
}

/// With `inspects`, the server also looks for a missing index and an old snapshot.
pub(super) fn encode_poll(inspects: bool, after: &[(Group, Position)], now: Now) -> Arguments<'static> {
    let call = json!({
        "inspects": inspects,
        "group_ids": Vec::from_iter(after.iter().map(|(group, _)| group.id)),
        "shards": Vec::from_iter(after.iter().map(|(_, at)| at.shard)),
        "dues": Vec::from_iter(after.iter().map(|(_, at)| at.due as i64)),
        "ids": Vec::from_iter(after.iter().map(|(_, at)| bytea(&at.id))),
        "timers": now.timers as i64,
        "plain": now.plain as i64,
    });
    Arguments::default().with(call.to_string(), Type::TEXT)
}

pub(super) fn decode_poll(
    packed: &[u8],
    inspects: bool,
    after: &[(Group, Position)],
) -> Result<PollAnswer, StoreError> {
    let mut reader = Reader(packed);
    let mut answer = PollAnswer { clock: reader.bigint()?, findings: None, first: vec![None; after.len()] };
    if inspects {
        let [indexes] = reader.array()?;
        let oldest = reader.text()?;
        answer.findings = Some(Findings {
            has_key_index: indexes & 1 != 0,
            has_name_index: indexes & 2 != 0,
            oldest: (!oldest.is_empty()).then_some(oldest),
        });
    }
    while !reader.is_empty() {
        let index = reader.int()? as usize;
        let (_, from) = after.get(index).ok_or_else(malformed)?;
        let position = Position { shard: from.shard, due: reader.bigint()?, id: reader.bytes()? };
        answer.first[index] = Some((position, reader.text()?));
    }
    Ok(answer)
}

pub(super) fn encode_heartbeat(heartbeat: &Heartbeat) -> Arguments<'static> {
    let Heartbeat { released, claimed, evicted, .. } = heartbeat;
    let bigint = |number: &u64| *number as i64;
    let call = json!({
        "id": bigint(&heartbeat.id),
        "beat": bigint(&heartbeat.beat),
        "is_new": heartbeat.is_new,
        "name": heartbeat.name,
        "body": heartbeat.body.as_deref().map(bytea),
        "watched": Vec::from_iter(heartbeat.watched.iter().map(bigint)),
        "evicted": Vec::from_iter(evicted.keys().map(bigint)),
        "evicted_beats": Vec::from_iter(evicted.values().map(bigint)),
        "adopted": Vec::from_iter(heartbeat.adopted.iter().map(|group| group.id)),
        "asked": Vec::from_iter(heartbeat.asked.iter().map(|group| group.id)),
        "released_groups": Vec::from_iter(released.iter().map(|(group, _)| group.id)),
        "released_shards": Vec::from_iter(released.iter().map(|(_, shard)| shard)),
        "claimed_groups": Vec::from_iter(claimed.iter().map(|claim| claim.group.id)),
        "claimed_shards": Vec::from_iter(claimed.iter().map(|claim| claim.shard)),
        "claimed_after": Vec::from_iter(claimed.iter().map(|claim| claim.after.as_ref().map(bigint))),
        "token_floor": bigint(&heartbeat.token_floor),
        "revision": heartbeat.revision.as_ref().map(bigint),
    });
    Arguments::default().with(call.to_string(), Type::TEXT)
}

pub(super) fn decode_ruling(packed: &[u8], sent: &Heartbeat) -> Result<Ruling, StoreError> {
    let mut reader = Reader(packed);
    let mut ruling = Ruling { previous: reader.optional()?, revision: sent.revision.unwrap_or(0), ..Ruling::default() };
    if reader.is_empty() {
        return Ok(ruling);
    }
    ruling.tokens = sent.claimed.iter().map(|_| reader.optional()).collect::<Result<_, _>>()?;
    ruling.arbiters = sent.asked.iter().map(|_| reader.int().map(arbiter)).collect::<Result<_, _>>()?;
    let has_rows = reader.boolean()?;
    if !has_rows {
        for &id in &sent.watched {
            ruling.beats.extend(reader.optional()?.map(|beat| (id, beat)));
        }
        return Ok(ruling);
    }
    ruling.revision = reader.bigint()?;
    let mut rows = BTreeMap::new();
    while !reader.is_empty() {
        let id = reader.bigint()?;
        ruling.beats.insert(id, reader.bigint()?);
        rows.insert(id, NodeRow { since: reader.bigint()?, body: reader.bytes()? });
    }
    Ok(Ruling { rows: Some(rows), ..ruling })
}

const fn arbiter(code: u32) -> Option<Arbiter> {
    match code {
        0 => None,
        1 => Some(Arbiter::Voters),
        _ => Some(Arbiter::Store),
    }
}

fn bytea(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}

fn malformed() -> StoreError {
    StoreErrorKind::Schema.with("a procedure's answer is malformed: run 0006_bounded_calls.sql again")
}

/// The unread part of an answer.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let (first, rest) = self.0.split_first_chunk().ok_or_else(malformed)?;
        self.0 = rest;
        Ok(*first)
    }

    fn boolean(&mut self) -> Result<bool, StoreError> {
        self.array().map(|[byte]| byte != 0)
    }

    fn int(&mut self) -> Result<u32, StoreError> {
        self.array().map(u32::from_be_bytes)
    }

    fn bigint(&mut self) -> Result<u64, StoreError> {
        self.array().map(u64::from_be_bytes)
    }

    fn optional(&mut self) -> Result<Option<u64>, StoreError> {
        self.array().map(|bytes| i64::from_be_bytes(bytes).try_into().ok())
    }

    fn bytes(&mut self) -> Result<Bytes, StoreError> {
        let len = self.int()? as usize;
        self.0.split_off(..len).map(Bytes::copy_from_slice).ok_or_else(malformed)
    }

    fn text(&mut self) -> Result<String, StoreError> {
        Ok(String::from_utf8_lossy(&self.bytes()?).into_owned())
    }
}
