//! Why the name of a group is *closed*, which keeps every node from serving the group and from creating it anew.
//!
//! The program `cluster-durable` closes a name with a group that has no shards. No program can ask for that number, so
//! every node refuses it. The group's origin holds the reason.

use std::fmt;

use super::Group;

/// The advice for a node that had opened its group before the name was closed, and now finds no head.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(super) const HEAD_IS_GONE: &str = "the group has been moved, restored or removed since this node opened it: see `cluster-durable groups`, and restart the node";

/// The stored name of the row that `cluster-durable remove` leaves of a group. Unlike a closed name, it holds back only a
/// deployed node, and only until `init --recreate` names the group.
pub(crate) fn tombstone(name: &str) -> String {
    format!("\u{1}removed group {name}")
}

/// These numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closure {
    /// A later release has given a reason that this one does not know.
    Unknown = 0,
    Importing = 1,
    MovingOut = 2,
    MovedOut = 3,
    MovingIn = 4,
    MoveUndone = 5,
    Exporting = 6,
}

impl Closure {
    /// `None` if the group can be served.
    pub(crate) fn of(group: Group) -> Option<Self> {
        let known =
            [Self::Importing, Self::MovingOut, Self::MovedOut, Self::MovingIn, Self::MoveUndone, Self::Exporting];
        let reason = known.into_iter().find(|reason| *reason as u64 == group.origin);
        (group.shards == 0).then(|| reason.unwrap_or(Self::Unknown))
    }
}

impl fmt::Display for Closure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "a later release of `cluster-durable` has closed it: see `cluster-durable groups`",
            Self::Importing => "it is being restored or imported: if that command has ended, run it again",
            Self::MovingOut => "it is being moved: if `cluster-durable move` has ended, run it again or undo it",
            Self::MovedOut => "it has moved to another store: use that store's URL",
            Self::MovingIn => "it is being moved to this store: if `cluster-durable move` has ended, run it again",
            Self::MoveUndone => "its move to this store was undone: use the former store's URL",
            Self::Exporting => "it is being exported: if `cluster-durable export` has ended, run it again or `reopen`",
        })
    }
}
