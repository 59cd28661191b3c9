//! How the application's own types travel: its entries, and its data about members.
//!
//! Openraft asks only that they implement serde's traits. Postcard is short and fast, but a reader must know exactly
//! what was written: it cannot read a tagged enum or a `serde_json::Value`, nor skip a field. MessagePack with field
//! names can. A checksum of their shape travels with values in postcard, so a member that would misread them asks for
//! MessagePack instead.
#![deny(clippy::cast_possible_truncation)]

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::pool::internal::encoding::{
    Checksum, PostcardError, take_checked_postcard, take_message_pack, take_postcard, write_checked_postcard,
    write_message_pack, write_message_pack_strictly, write_postcard, write_postcard_strictly,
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
    /// Postcard, and MessagePack for a member once postcard has failed with it. That includes a member whose type has
    /// other fields or variants, which a checksum of their names and positions reveals.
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
    /// Checks that the other members can read an entry with this data. An entry that they cannot read stays in the
    /// leader's log, and nothing after it commits. The [writes](crate::RaftNode::client_write) of a `RaftNode` call this
    /// by themselves, so it is needed only before those of a bare [`Raft`](openraft::Raft).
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
    /// The data is nested too deeply, or does not come back from its encoding. `Some(None)`, `Some(())` and
    /// `Some(Value::Null)` are refused in both encodings, because MessagePack would deliver them as `None`.
    pub fn check_entry<D: Serialize + DeserializeOwned>(self, data: &D) -> Result<(), UnreadableEntry> {
        let budget = stack_budget() / 2;
        let is_read_whole = || {
            let mut unread = &*write_postcard_strictly(data, Vec::new(), budget)?;
            take_postcard::<D>(&mut unread, budget).map(|_| unread.is_empty())
        };
        match (self == Self::Auto).then(is_read_whole) {
            Some(Ok(true)) => return Ok(()),
            Some(Err(error @ PostcardError::TooDeep(_))) => return Err(UnreadableEntry(error.to_string())),
            Some(Ok(false) | Err(_)) | None => {}
        }
        // openraft's entry, and the variant of its payload, are two more levels.
        let entry = write_message_pack_strictly(&((data,),), Vec::new()).map_err(FormatError::MessagePack);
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
    #[error("it was written from other fields or variants")]
    OtherShape,
}

impl Format {
    /// Appends a value.
    pub(crate) fn write(self, value: &impl Serialize, bytes: Vec<u8>) -> Result<Vec<u8>, FormatError> {
        if self == Self::Postcard {
            return Ok(write_postcard(value, bytes, stack_budget())?);
        }
        write_message_pack(value, bytes).map_err(FormatError::MessagePack)
    }

    /// Appends a value of the application, and returns its checksum if the format needs one.
    pub(crate) fn write_checked(
        self,
        value: &impl Serialize,
        bytes: Vec<u8>,
    ) -> Result<(Vec<u8>, Option<Checksum>), FormatError> {
        if self == Self::Postcard {
            let (bytes, checksum) = write_checked_postcard(value, bytes, stack_budget())?;
            return Ok((bytes, Some(checksum)));
        }
        Ok((self.write(value, bytes)?, None))
    }

    /// Reads values to the end of the bytes. Together they must have the checksum, which a member of 0.9.0 does not send.
    pub(crate) fn read_checked<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        checksum: Option<Checksum>,
    ) -> Result<Vec<T>, FormatError> {
        let read = || take_all(bytes, |bytes| self.take(bytes));
        let (Self::Postcard, Some(checksum)) = (self, checksum) else { return read() };
        let mut sum = None;
        let hashed = take_all(bytes, |bytes| {
            let (value, checksum) = take_checked_postcard(bytes, stack_budget())?;
            sum = joined(sum, Some(checksum));
            Ok(value)
        });
        let checksum_of = |values: Vec<T>| {
            let add = |sum, value| Ok::<_, FormatError>(joined(sum, self.write_checked(value, Vec::new())?.1));
            values.iter().try_fold(None, add)?.ok_or(FormatError::Misread)
        };
        checksum.verify(hashed.ok().zip(sum), read, checksum_of)?.ok_or_else(|| {
            // A renamed field cannot be told from one that was removed for another, and a refusal would stop the log.
            tracing::warn!(
                "the leader's entries have other fields or variants than this node's, and will be read by their names: \
                 if you have renamed a field, its values are lost here until you restore its name with `serde(rename)`"
            );
            FormatError::OtherShape
        })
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

/// The checksum of the values so far, and of one more.
pub(crate) fn joined(before: Option<Checksum>, next: Option<Checksum>) -> Option<Checksum> {
    before.into_iter().chain(next).reduce(Checksum::and)
}

fn take_all<T>(
    mut bytes: &[u8],
    mut take: impl FnMut(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    let mut values = Vec::new();
    while let before @ 1.. = bytes.len() {
        values.push(take(&mut bytes)?);
        if bytes.len() == before {
            return Err(FormatError::Misread);
        }
    }
    Ok(values)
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
