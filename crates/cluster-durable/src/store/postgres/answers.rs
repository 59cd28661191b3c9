//! Decodes what the procedures in `migrations/postgres` return.
//!
//! A procedure returns one row, whose columns are its `INOUT` parameters. So a list of rows comes as parallel arrays,
//! one for each field, which this file zips together again.
//!
//! A new column needs a new migration, and a higher count of outputs at the call in `postgres.rs`.

use tokio_postgres::Row;
use tokio_postgres::types::FromSql;

use super::errors::describe;
use crate::store::{Bytes, Floor, Found, Group, Head, Message, Page, Position, Scans, StoreError, body_bytes};

pub(super) fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<T, StoreError> {
    row.try_get(name).map_err(describe)
}

/// The elements of an array. An aggregate of no rows is NULL.
fn list<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<impl Iterator<Item = T>, StoreError> {
    Ok(column::<Option<Vec<T>>>(row, name)?.unwrap_or_default().into_iter())
}

/// Decodes a flat array with three numbers for each shard.
pub(super) fn heads(row: &Row, name: &str) -> Result<Vec<Head>, StoreError> {
    let numbers = Vec::from_iter(list::<i64>(row, name)?.map(|number| number as u64));
    Ok(numbers.as_chunks().0.iter().map(|&[token, sequence, clock]| Head { token, sequence, clock }).collect())
}

pub(super) fn group(row: &Row) -> Result<Group, StoreError> {
    Ok(Group {
        id: column::<i32>(row, "_group")? as u32,
        shards: column::<i32>(row, "_shards")? as u32,
        origin: column::<i64>(row, "_origin")? as u64,
    })
}

pub(super) fn keys(row: &Row) -> Result<Vec<String>, StoreError> {
    Ok(list(row, "_keys")?.map(|key| String::from_utf8_lossy(key).into_owned()).collect())
}

/// Decodes `durable_read_checked`, which returns only the length of a body that is too long.
pub(super) fn found(row: &Row) -> Result<Vec<Found>, StoreError> {
    let rows = list::<Option<i32>>(row, "_lengths")?.zip(list(row, "_bodies")?).map(|row| match row {
        (_, Some(body)) => Found::Body(Bytes::copy_from_slice(body)),
        (Some(len), None) => Found::Length(len as usize),
        (None, None) => Found::Nothing,
    });
    Ok(rows.collect())
}

/// The times, ids and keys of messages, each with the index of its scan. The server counts those from 1.
fn headers(row: &Row) -> Result<impl Iterator<Item = (usize, u64, Bytes, String)>, StoreError> {
    let all =
        list::<i32>(row, "_scans")?.zip(list::<i64>(row, "_dues")?).zip(list(row, "_ids")?.zip(list(row, "_keys")?));
    Ok(all.map(|((index, due), (id, key))| {
        (index as usize - 1, due as u64, Bytes::copy_from_slice(id), String::from_utf8_lossy(key).into_owned())
    }))
}

/// Decodes `durable_due_from_floors` into a page for each scan. A page that has reached its limit of rows or bytes stops at
/// its last message. *Earlier* messages are due, but lie before the scan.
pub(super) fn pages(row: &Row, scans: &Scans) -> Result<Vec<Page>, StoreError> {
    let mut pages = vec![Page { is_by_key: column(row, "_is_by_key")?, ..Page::default() }; scans.scans.len()];
    let bodies = list(row, "_bodies")?.map(Bytes::copy_from_slice);
    let contents = list::<i32>(row, "_kinds")?.zip(list::<i32>(row, "_failures")?.zip(bodies));
    for ((index, due, id, key), (kind, (failures, body))) in headers(row)?.zip(contents) {
        let page = &mut pages[index];
        let position = Position { shard: scans.scans[index].after.shard, due, id };
        // A row is a message (0), the position at which the scan has stopped (1), or an earlier message of a key.
        match kind {
            0 => page.messages.push(Message { position, key, failures: failures as u32, body }),
            1 => page.stop = Some(position),
            _ => page.earlier.entry(key).or_default().push(position.id),
        }
    }
    let epoch = column::<Option<i64>>(row, "_epoch")?;
    let mut floors = list::<i64>(row, "_floors")?;
    for (page, scan) in pages.iter_mut().zip(&scans.scans) {
        let floor = floors.next().zip(epoch).filter(|_| scan.renews_floor);
        page.floor = floor.map(|(due, epoch)| Floor { due: due as u64, epoch: epoch as u64 });
        page.messages.sort_by(|a, b| a.position.cmp(&b.position));
        if scan.is_full(page.messages.len(), body_bytes(&page.messages)) {
            page.stop = page.messages.last().map(|last| last.position.clone());
            // The server lists earlier messages also for the keys that the limit in bytes has cut off.
            page.earlier.retain(|key, _| page.messages.iter().any(|message| message.key == *key));
        }
    }
    Ok(pages)
}
