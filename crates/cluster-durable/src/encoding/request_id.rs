//! The idempotency keys under which a request's reply is stored. The first byte tells the two kinds apart, and the ids
//! of messages begin with higher ones. Stores hold these ids, so their layout cannot change.

use bytes::Bytes;

use super::hash_within;

/// The id of a request whose caller has given none. `origin` stands for one run of the calling node.
pub(crate) fn automatic_id(origin: [u8; 12], number: u64) -> Bytes {
    [&[0][..], &origin, &number.to_be_bytes()].concat().into()
}

/// A caller's own id counts only for one key, so both are hashed.
pub(crate) fn given_id(key: &str, id: &str) -> Bytes {
    let hash = hash_within(key, id);
    [&[1], &hash.as_bytes()[..20]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_form() {
        assert_eq!(given_id("ab", "c"), [&[1], &blake3::hash(b"\0\0\0\x02abc").as_bytes()[..20]].concat());
        assert_ne!(given_id("ab", "c"), given_id("a", "bc"));
        assert_eq!(automatic_id(*b"twelve bytes", 7), "\0twelve bytes\0\0\0\0\0\0\0\x07");
    }
}
