//! Keys, values, and each client's last change: how changes are applied, and how the state is saved to a snapshot and
//! loaded from it.
#![deny(clippy::cast_possible_truncation)]

use std::io::{BufReader, BufWriter, Read, Seek, Write as _};

use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata, Table, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::scratch::Blocking;
use super::{Failure, read_record};
use crate::change::{Change, Outcome, Ticket, Write};

const VALUES: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("values");
/// The last change of each client.
const CLIENTS: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("clients");
/// Clients by the log entry of their last change, the oldest first.
const AGES: TableDefinition<'static, (u64, u64), ()> = TableDefinition::new("ages");

/// How many clients are remembered. The one whose last change is oldest makes room for a new one: so many others have
/// written since that it no longer waits for a reply.
const CLIENTS_MAX: u64 = 10_000;

/// A client's last change.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Last {
    number: u64,
    index: u64,
    outcome: Outcome,
}

/// The key and its new value, if the change had an effect.
pub(super) type Changed = Option<(String, Option<Bytes>)>;

/// The state within a transaction. Opening a table costs more than changing a value in it.
pub(super) struct Tables<'t> {
    values: Table<'t, &'static str, &'static [u8]>,
    clients: Table<'t, u64, &'static [u8]>,
    ages: Table<'t, (u64, u64), ()>,
}

impl<'t> Tables<'t> {
    pub(super) fn open(transaction: &'t WriteTransaction) -> Result<Self, Failure> {
        let (values, clients) = (transaction.open_table(VALUES)?, transaction.open_table(CLIENTS)?);
        Ok(Self { values, clients, ages: transaction.open_table(AGES)? })
    }

    /// Applies a change from the log entry with this index, unless it was applied before.
    pub(super) fn apply(&mut self, index: u64, Write { ticket, change }: Write) -> Result<(Outcome, Changed), Failure> {
        let Ticket { client, number } = ticket;
        if client == 0 {
            return self.make(change);
        }
        let last = self.clients.get(client)?.map(|last| read_record::<Last>(last.value())).transpose()?;
        if let Some(last) = &last
            && number <= last.number
        {
            let outcome = if number == last.number { last.outcome.clone() } else { Outcome::Superseded };
            return Ok((outcome, None));
        }
        let (outcome, changed) = self.make(change)?;
        if let Some(last) = last {
            self.ages.remove((last.index, client))?;
        }
        self.remember(client, &Last { number, index, outcome: outcome.clone() })?;
        if self.clients.len()? > CLIENTS_MAX {
            let oldest = self.ages.pop_first()?.map(|(age, _unit)| age.value());
            if let Some((_index, client)) = oldest {
                self.clients.remove(client)?;
            }
        }
        Ok((outcome, changed))
    }

    fn remember(&mut self, client: u64, last: &Last) -> Result<(), Failure> {
        self.clients.insert(client, postcard::to_vec(last)?.as_slice())?;
        self.ages.insert((last.index, client), ())?;
        Ok(())
    }

    fn make(&mut self, change: Change) -> Result<(Outcome, Changed), Failure> {
        let copy = |value: redb::AccessGuard<'_, &[u8]>| Bytes::copy_from_slice(value.value());
        let (key, value) = match change {
            Change::Put(key, value) => (key, Some(value)),
            Change::Delete(key) => (key, None),
            Change::Swap(key, expected, value) => match self.values.get(key.as_str())?.map(copy) {
                before if before != expected => return Ok((Outcome::Differs(before), None)),
                _expected => (key, value),
            },
        };
        let before = match &value {
            Some(value) => self.values.insert(key.as_str(), &**value)?.map(copy),
            None => self.values.remove(key.as_str())?.map(copy),
        };
        let changed = (value != before).then_some((key, value));
        Ok((Outcome::Done(before), changed))
    }
}

/// The value of a key.
pub(super) fn get(transaction: &ReadTransaction, key: &str) -> Result<Option<Bytes>, Failure> {
    match transaction.open_table(VALUES) {
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        values => Ok(values?.get(key)?.map(|value| Bytes::copy_from_slice(value.value()))),
    }
}

/// A snapshot is a sequence of these records, each preceded by its length.
#[derive(Debug, Serialize, Deserialize)]
enum Record {
    Value(String, Bytes),
    Client(u64, Last),
}

/// Writes the whole state to a snapshot.
pub(super) fn save(transaction: &ReadTransaction, to: &mut Blocking) -> Result<(), Failure> {
    let mut to = BufWriter::new(to);
    let mut write = |record: &Record| -> Result<(), Failure> {
        let bytes = postcard::to_vec(record)?;
        to.write_all(&u32::try_from(bytes.len())?.to_le_bytes())?;
        Ok(to.write_all(&bytes)?)
    };
    if let Ok(values) = transaction.open_table(VALUES) {
        for entry in values.iter()? {
            let (key, value) = entry?;
            write(&Record::Value(key.value().to_owned(), Bytes::copy_from_slice(value.value())))?;
        }
    }
    if let Ok(clients) = transaction.open_table(CLIENTS) {
        for entry in clients.iter()? {
            let (client, last) = entry?;
            write(&Record::Client(client.value(), read_record(last.value())?))?;
        }
    }
    to.flush()?;
    drop(to);
    Ok(())
}

/// Replaces the whole state with that of a snapshot.
pub(super) fn load(transaction: &WriteTransaction, from: &mut Blocking) -> Result<(), Failure> {
    transaction.delete_table(VALUES)?;
    transaction.delete_table(CLIENTS)?;
    transaction.delete_table(AGES)?;
    let mut tables = Tables::open(transaction)?;
    from.rewind()?;
    let (mut from, mut len, mut bytes) = (BufReader::new(from), [0; 4], Vec::new());
    loop {
        match from.read(&mut len[..1])? {
            0 => return Ok(()),
            _ => from.read_exact(&mut len[1..])?,
        }
        bytes.clear();
        let len = u64::from(u32::from_le_bytes(len));
        if (&mut from).take(len).read_to_end(&mut bytes)? as u64 != len {
            return Err("the snapshot ends in the middle of a record".into());
        }
        match read_record(&bytes)? {
            Record::Value(key, value) => drop(tables.values.insert(key.as_str(), &*value)?),
            Record::Client(client, last) => tables.remember(client, &last)?,
        }
    }
}
