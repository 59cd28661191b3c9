//! Lets an erasure find a key's receipts, whose ids are hashes. A *pointer* is a further row of the receipts' table. So it needs
//! no index that a migration would have to build, and nodes of any version let it expire.

use super::{Bytes, Commit};

/// No id of a request begins with this.
const POINTER: u8 = 255;

/// What all pointers of a key begin with.
pub(super) const PREFIX_LEN: usize = 17;

/// What precedes the receipt's id.
pub(super) const HEAD_LEN: usize = PREFIX_LEN + 8;

/// The key's pointers of earlier commits lie before this.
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
