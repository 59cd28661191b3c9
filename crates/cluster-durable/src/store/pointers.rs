//! A secondary index from a key to its receipts, which an erasure needs because the receipts' ids are hashes.
//!
//! Each entry, a *pointer*, is a further row of the receipts' table. So no migration has to build an index, and nodes
//! of any version let pointers expire. A pointer's id is 255, the key's hash (16 bytes), the commit's sequence (8), and
//! the receipt's id. These bytes are stored, and PostgreSQL's `durable_blank` reads them, so they cannot change.
//!
//! A *receipt* holds the reply to a request, for its repeats. An *erasure* deletes a key's data, and so must empty
//! those replies. Only the receipts that [`Commit::receipt_keys`] lists get a pointer.
#![deny(clippy::cast_possible_truncation)]

use super::{Bytes, Commit};

/// No id of a request begins with this.
const POINTER: u8 = 255;

/// The length of the prefix that all pointers of a key share.
pub(crate) const PREFIX_LEN: usize = 17;

/// The length of all that precedes the receipt's id.
pub(crate) const HEAD_LEN: usize = PREFIX_LEN + 8;

/// The start of the key's pointers in this commit. Its pointers of earlier commits sort before that.
pub(super) fn head(commit: &Commit, key: &str) -> Bytes {
    let hash = blake3::hash(key.as_bytes());
    let head = [&[POINTER], &hash.as_bytes()[..PREFIX_LEN - 1], &commit.head.sequence.to_be_bytes()].concat();
    debug_assert_eq!(head.len(), HEAD_LEN);
    head.into()
}

/// The id, expiry and body of each row that a commit adds to the table.
pub(super) fn rows(commit: &Commit) -> impl Iterator<Item = (Bytes, u64, &[u8])> {
    commit.receipts.iter().flat_map(|(id, receipt)| {
        let pointer = commit.receipt_keys.get(id).map(|key| [&head(commit, key)[..], id].concat());
        let pointer = pointer.map(|pointer| (pointer.into(), receipt.expires, &[][..]));
        std::iter::once((id.clone(), receipt.expires, &receipt.body[..])).chain(pointer)
    })
}
