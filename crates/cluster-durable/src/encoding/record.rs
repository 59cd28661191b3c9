//! A *record* is the stored form of a state or a message: a version (4 bytes), a revision (8), and the value in
//! MessagePack. Numbers are big-endian. Stores hold records, so this layout cannot change.

use bytes::{Buf as _, Bytes};

/// A state or a message as it is stored.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    /// The user's version of the format.
    pub(crate) version: u32,
    /// The number of the *turn* (one run of a handler) that wrote the record, within its shard. In a message, the retry
    /// counters may have replaced it.
    pub(crate) revision: u64,
    pub(crate) value: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn read(mut bytes: &'a [u8]) -> Result<Self, String> {
        let damaged = |_short| "its row is damaged";
        let version = bytes.try_get_u32().map_err(damaged)?;
        let revision = bytes.try_get_u64().map_err(damaged)?;
        Ok(Self { version, revision, value: bytes })
    }

    /// The error names the state, since it also shows as that of the key's messages.
    pub(crate) fn read_state(bytes: &'a [u8]) -> Result<Self, String> {
        Self::read(bytes).map_err(|why| format!("the key's stored state cannot be read, because {why}"))
    }

    /// Returns 0 if the bytes are empty, or too short for a record.
    pub(crate) fn revision_of(bytes: &'a [u8]) -> u64 {
        Self::read(bytes).map_or(0, |record| record.revision)
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        [&self.version.to_be_bytes()[..], &self.revision.to_be_bytes(), self.value].concat().into()
    }

    /// Fails if a later `Entity::VERSION` than `known` has written the record.
    pub(crate) fn check_version(&self, known: u32) -> Result<(), String> {
        if self.version <= known {
            return Ok(());
        }
        Err(format!("it was written in version {}, and this program has version {known}: upgrade it", self.version))
    }
}

/// What a key has in the store, or will have after the next commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoredState {
    /// The key has no row, so its state is the default.
    Absent,
    Record(Bytes),
}

impl StoredState {
    /// The record, or no bytes if there is none. This is what a reader is sent.
    pub(crate) fn bytes(&self) -> Bytes {
        match self {
            Self::Absent => Bytes::new(),
            Self::Record(record) => record.clone(),
        }
    }

    pub(crate) const fn len(&self) -> usize {
        if let Self::Record(record) = self { record.len() } else { 0 }
    }

    pub(crate) fn revision(&self) -> u64 {
        Record::revision_of(&self.bytes())
    }
}

impl From<Option<Bytes>> for StoredState {
    fn from(row: Option<Bytes>) -> Self {
        row.map_or(Self::Absent, Self::Record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bytes_keep_their_form() {
        let record = Record { version: 2, revision: 0x0103, value: b"\xc0" };
        assert_eq!(hex::encode(record.to_bytes()), "000000020000000000000103c0");
        assert_eq!(Record::read(&record.to_bytes()), Ok(record));
        assert!(Record::read(&[0; 11]).is_err());
    }
}
