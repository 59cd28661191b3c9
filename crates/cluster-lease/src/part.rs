//! Names for the parts of a whole, such as shards. Two ways to divide one whole must never be held at the same time, or
//! a key would have an owner in each.

use crate::message::Name;

/// A control character, which users' names cannot have.
const SEPARATOR: char = '\u{1f}';

/// One part of a group that is divided in a certain way. Voters grant the parts of one layout of a group at a time, and
/// the tokens of a new layout are above all those of the former one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part<'a> {
    /// The whole. It has no control characters.
    pub group: &'a str,
    /// Stands for the way in which it is divided, such as the number of shards.
    pub layout: u64,
    /// Which part this is.
    pub index: u32,
}

impl<'a> Part<'a> {
    /// The name of its lease.
    #[must_use]
    pub fn name(&self) -> Name {
        format!("{}{}{SEPARATOR}{}", self.group_prefix(), self.layout, self.index).into()
    }

    /// The part that a name stands for; `None` for an ordinary name.
    #[must_use]
    pub fn of(name: &'a str) -> Option<Self> {
        let mut fields = name.strip_prefix(SEPARATOR)?.splitn(3, SEPARATOR);
        Some(Self { group: fields.next()?, layout: fields.next()?.parse().ok()?, index: fields.next()?.parse().ok()? })
    }

    pub(crate) fn group_prefix(&self) -> String {
        format!("{SEPARATOR}{}{SEPARATOR}", self.group)
    }
}
