//! How the application's own types travel: its entries, and its data about members.
//!
//! Openraft asks only that they implement serde's traits. Postcard is short and fast, but a reader must know exactly
//! what was written: it cannot read a tagged enum or a `serde_json::Value`, nor skip a field. MessagePack with field
//! names can.
#![deny(clippy::cast_possible_truncation)]

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::pool::encoding::{
    PostcardError, take_message_pack, take_postcard, write_message_pack, write_postcard,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// How deeply values may be nested in MessagePack. Reading recurses, and `serde_json` allows half of this.
const DEPTH_MAX: usize = 256;

/// How a node encodes the entries that it sends. Every node reads both formats, so the nodes need not agree.
///
/// ```
/// use cluster_manager::{Channel, Cluster};
/// use cluster_raft::{Encoding, RaftBuilder};
///
/// fn with_optional_fields(cluster: &Cluster) -> RaftBuilder {
///     RaftBuilder::new(cluster, Channel(20)).encoding(Encoding::MessagePack)
/// }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// Postcard, and MessagePack for a member once postcard has failed with it.
    ///
    /// Postcard has no field names. If fields are skipped, reordered or changed between versions, the bytes may happen
    /// to be readable as other values: choose [`MessagePack`](Self::MessagePack) for such types.
    #[default]
    Auto,
    /// MessagePack with field names, in which types may change as they may in JSON.
    MessagePack,
}

/// Why the members of a group could not read an entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the entry cannot be replicated: {0}")]
pub struct UnreadableEntry(String);

impl Encoding {
    /// Checks that the other members can read an entry with this data. Call it before `client_write`, unless the type's
    /// nesting is bounded. An entry that they cannot read stays in the leader's log, and nothing after it commits.
    ///
    /// It encodes and decodes the data once. In postcard it allows half of the
    /// [stack budget](cluster_manager::Encoding::set_stack_budget), because the other members may have another build.
    /// An append has one format for all its entries. So if postcard cannot read some entries of your type, choose
    /// [`MessagePack`](Self::MessagePack), for the group and for this check.
    ///
    /// ```
    /// use cluster_raft::Encoding;
    /// use serde_json::json;
    ///
    /// assert!(Encoding::Auto.check_entry(&json!({ "colour": "blue" })).is_ok());
    /// let deep = (0..300).fold(json!(null), |inner, _| json!([inner]));
    /// assert!(Encoding::Auto.check_entry(&deep).unwrap_err().to_string().contains("256 levels"));
    /// ```
    ///
    /// # Errors
    /// The data is nested too deeply, or does not come back from its encoding.
    pub fn check_entry<D: Serialize + DeserializeOwned>(self, data: &D) -> Result<(), UnreadableEntry> {
        let budget = stack_budget() / 2;
        let is_read_whole = || {
            let mut unread = &*write_postcard(data, Vec::new(), budget)?;
            take_postcard::<D>(&mut unread, budget).map(|_| unread.is_empty())
        };
        match (self == Self::Auto).then(is_read_whole) {
            Some(Ok(true)) => return Ok(()),
            Some(Err(error @ PostcardError::TooDeep(_))) => return Err(UnreadableEntry(error.to_string())),
            Some(Ok(false) | Err(_)) | None => {}
        }
        // openraft's entry, and the variant of its payload, are two more levels.
        let entry = Format::MessagePack.write(&((data,),), Vec::new());
        let read = entry.and_then(|entry| Format::MessagePack.read::<((D,),)>(&entry));
        read.map(drop).map_err(|error| UnreadableEntry(error.to_string()))
    }
}

fn stack_budget() -> usize {
    cluster_manager::Encoding::stack_budget()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Postcard,
    MessagePack,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error(transparent)]
    Postcard(#[from] PostcardError),
    #[error("{0}")]
    MessagePack(String),
    #[error("its parts do not fit together")]
    Misread,
}

impl Format {
    /// Appends a value.
    pub(crate) fn write(self, value: &impl Serialize, bytes: Vec<u8>) -> Result<Vec<u8>, FormatError> {
        if self == Self::Postcard {
            return Ok(write_postcard(value, bytes, stack_budget())?);
        }
        write_message_pack(value, bytes).map_err(FormatError::MessagePack)
    }

    /// Takes a value from the front.
    pub(crate) fn take<T: DeserializeOwned>(self, bytes: &mut &[u8]) -> Result<T, FormatError> {
        if self == Self::Postcard {
            return Ok(take_postcard(bytes, stack_budget())?);
        }
        take_message_pack(bytes, DEPTH_MAX).map_err(FormatError::MessagePack)
    }

    /// Reads a value that must take all the bytes.
    pub(crate) fn read<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, FormatError> {
        let value = self.take(&mut bytes)?;
        if bytes.is_empty() { Ok(value) } else { Err(FormatError::Misread) }
    }
}

/// The format in use for one member.
#[derive(Debug)]
pub(crate) struct Choice {
    encoding: Encoding,
    postcard_failed: AtomicBool,
}

impl Choice {
    pub(crate) const fn new(encoding: Encoding) -> Self {
        Self { encoding, postcard_failed: AtomicBool::new(false) }
    }

    pub(crate) fn format(&self) -> Format {
        match self.encoding {
            Encoding::Auto if !self.postcard_failed.load(Ordering::Relaxed) => Format::Postcard,
            _ => Format::MessagePack,
        }
    }

    /// The format has failed. Returns whether another one is left; if not, the next attempt begins with the first again.
    pub(crate) fn fall_back(&self) -> bool {
        self.encoding == Encoding::Auto && !self.postcard_failed.fetch_xor(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use openraft::alias::EntryOf;

    use super::*;

    #[derive(Debug, Serialize, serde::Deserialize)]
    enum Tree {
        Leaf,
        In(Box<Self>),
    }

    impl std::fmt::Display for Tree {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a tree")
        }
    }

    #[test]
    fn a_follower_refuses_an_entry_that_would_overflow_its_stack() {
        outside_tools::in_child_process(|| {
            let nested = |depth: usize| [vec![1; depth], vec![0]].concat();
            Format::Postcard.read::<Tree>(&nested(1_000)).expect("it fits the stack budget");
            let refused = Format::Postcard.read::<Tree>(&nested(1_000_000)).expect_err("too deep").to_string();
            assert!(refused.contains("1792 KiB of stack"), "{refused}");
        });
    }

    #[test]
    fn the_check_passes_exactly_what_an_entry_in_message_pack_can_hold() {
        openraft::declare_raft_types!(Types: D = Tree, R = (), NodeId = crate::RaftId, AsyncRuntime = crate::Runtime);
        let verdicts = Vec::from_iter((250..260).map(|depth| {
            let data = (0..depth).fold(Tree::Leaf, |inner, _| Tree::In(Box::new(inner)));
            let verdict = Encoding::MessagePack.check_entry(&data).is_ok();
            assert_eq!(Encoding::Auto.check_entry(&data), Ok(()));
            let log_id = openraft::testing::log_id::<Types>(1, crate::RaftId::from(1), 1);
            let entry = EntryOf::<Types> { log_id, payload: openraft::EntryPayload::Normal(data) };
            let sent = Format::MessagePack.write(&entry, Vec::new()).unwrap();
            assert_eq!(Format::MessagePack.read::<EntryOf<Types>>(&sent).is_ok(), verdict, "{depth}");
            verdict
        }));
        assert!(verdicts[0] && !verdicts[9]);
    }

    #[test]
    fn the_check_refuses_a_chain_beyond_half_of_the_stack_budget() {
        outside_tools::in_child_process(|| {
            let data = (0..1_000_000).fold(Tree::Leaf, |inner, _| Tree::In(Box::new(inner)));
            let refusals = [Encoding::Auto, Encoding::MessagePack].map(|encoding| encoding.check_entry(&data));
            // Dropping it would overflow the stack too.
            std::mem::forget(data);
            assert!(refusals[0].as_ref().unwrap_err().to_string().contains("896 KiB") && refusals[1].is_err());
        });
    }

    #[test]
    fn enums_nest_deeper_than_json_may_but_not_without_limit() {
        let nested = |depth: usize| [b"\x81\xa2In".repeat(depth), b"\xa4Leaf".to_vec()].concat();
        Format::MessagePack.read::<Tree>(&nested(200)).expect("an entry holds JSON of 128 levels");
        for depth in [DEPTH_MAX + 1, 200_000] {
            let refused = Format::MessagePack.read::<Tree>(&nested(depth)).expect_err("too deep").to_string();
            assert!(refused.contains("depth"), "{refused}");
        }
    }
}
