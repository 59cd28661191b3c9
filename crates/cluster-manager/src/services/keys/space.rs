//! A node has two sets of member keys: the application's, and the announcements of the fabric. They share no limit, and
//! no reader of one sees the other.

use cluster_gossip::internal::keys::{HashFn, KIND};
use cluster_pool::identity::internal::sha256;
use cluster_types::Feature;

/// Every node has this feature of the fabric, because one of 0.9.0 exchanges announcements only with those that do.
pub const ANNOUNCEMENTS: Feature = Feature::fabric(3).expect("a number below 32");

/// What tells the two sets apart on the wire.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeySpace {
    pub(crate) kind: u16,
    /// Differs, so that a signature in one set is worthless in the other.
    pub(super) hash: HashFn,
}

impl KeySpace {
    pub(crate) const APPLICATION: Self = Self { kind: KIND, hash: sha256 };
    pub(crate) const FABRIC: Self = Self { kind: 54, hash: |bytes| sha256(&[&[0xff], bytes].concat()) };

    pub(super) const fn is_application(self) -> bool {
        self.kind == KIND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sets_are_told_apart_as_by_0_9_0() {
        assert_eq!((KeySpace::APPLICATION.kind, (KeySpace::APPLICATION.hash)(b"x")), (52, sha256(b"x")));
        assert_eq!((KeySpace::FABRIC.kind, (KeySpace::FABRIC.hash)(b"x")), (54, sha256(b"\xffx")));
    }
}
