//! What each row of `durable_groups` stands for. This file does no I/O.
//!
//! A *hidden* row has a name that no node accepts, which spells out its role. So one short transaction hides or
//! publishes a group of any size, and the record of a move needs no table of its own. These names are stored.

use std::io;

use super::{failed, passwords};
use crate::store::Group;
use crate::store::closure::{Closure, tombstone};
use crate::store::sql::INIT_MARK;

/// The first character of a hidden row's name.
const HIDDEN: char = '\u{1}';

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Nodes can serve it.
    Open,
    /// It has no data, and only keeps nodes from using its name.
    Closed(Closure),
    /// It is being filled, and gets its name once it is whole.
    Staged,
    /// Its data is left to the sweep. The row stays, because a paused node must not find another group under its id.
    Removed,
    /// It has the data that a move has taken out of service.
    Source(MoveId, SourcePhase),
    /// `export --close` has taken its data out of service, and has written no whole file of it yet.
    Exporting,
    /// As `Exporting`, once the file is whole.
    Exported,
    /// It has no data, and records that this store is a move's target. Once that is published, its origin is the id of
    /// the new group, or of the one that a later change of shards has made of it.
    Target(MoveId, TargetPhase),
    /// It has no data, and its name tells people where this store's move leads. Earlier releases have recorded none.
    Destination(MoveId),
    /// It has no data, and is the [mark](INIT_MARK) of `init`.
    Init,
    /// A later release has hidden it.
    Unknown,
}

/// A random number, by which the two sides of a move recognise each other whatever their URLs are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MoveId(pub(super) u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SourcePhase {
    Fenced,
    /// The target has been published, so these rows may be pruned.
    Retired,
    Undoing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetPhase {
    /// The source may not know of the move yet, so another move may cancel it.
    Planned,
    Copying,
    Published,
    /// The move can never be published.
    Cancelled,
}

impl Role {
    /// The name that a group's row has in this role.
    pub(super) fn label(self, name: &str) -> String {
        let (MoveId(id), phase) = match self {
            Self::Open | Self::Closed(_) | Self::Unknown => return name.to_owned(),
            Self::Init => return INIT_MARK.to_owned(),
            Self::Staged => return format!("{HIDDEN}importing {name}"),
            Self::Exporting => return format!("{HIDDEN}exporting {name}"),
            Self::Exported => return format!("{HIDDEN}exported {name}"),
            Self::Removed => return format!("{HIDDEN}removed {name}"),
            Self::Source(id, SourcePhase::Fenced) => (id, "fenced"),
            Self::Source(id, SourcePhase::Retired) => (id, "retired"),
            Self::Source(id, SourcePhase::Undoing) => (id, "undoing"),
            Self::Destination(id) => (id, "destination"),
            Self::Target(id, TargetPhase::Planned) => (id, "planned"),
            Self::Target(id, TargetPhase::Copying) => (id, "copying"),
            Self::Target(id, TargetPhase::Published) => (id, "published"),
            Self::Target(id, TargetPhase::Cancelled) => (id, "cancelled"),
        };
        format!("{HIDDEN}{phase} {id} {name}")
    }

    /// Takes a [label](Self::label) apart into the role and the group's name.
    pub(super) fn parse(label: &str, group: Group) -> (Self, &str) {
        match label.strip_prefix(HIDDEN) {
            Some(_) if label == INIT_MARK => (Self::Init, label),
            Some(hidden) => Self::parse_hidden(hidden).unwrap_or((Self::Unknown, label)),
            None => (Closure::of(group).map_or(Self::Open, Self::Closed), label),
        }
    }

    fn parse_hidden(label: &str) -> Option<(Self, &str)> {
        let (phase, rest) = match label.split_once(' ')? {
            ("importing", name) => return Some((Self::Staged, name)),
            ("exporting", name) => return Some((Self::Exporting, name)),
            ("exported", name) => return Some((Self::Exported, name)),
            ("removed", name) => return Some((Self::Removed, name)),
            of_move => of_move,
        };
        let (id, name) = rest.split_once(' ')?;
        let id = MoveId(id.parse().ok()?);
        let role = match phase {
            "fenced" => Self::Source(id, SourcePhase::Fenced),
            "retired" => Self::Source(id, SourcePhase::Retired),
            "undoing" => Self::Source(id, SourcePhase::Undoing),
            "destination" => Self::Destination(id),
            "planned" => Self::Target(id, TargetPhase::Planned),
            "copying" => Self::Target(id, TargetPhase::Copying),
            "published" => Self::Target(id, TargetPhase::Published),
            "cancelled" => Self::Target(id, TargetPhase::Cancelled),
            _ => return None,
        };
        Some((role, name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GroupRow {
    /// The name by which nodes know the group, also while the row is hidden.
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) id: u32,
    /// This is 0 unless the group is open.
    pub(super) shards: u32,
    /// The number by which nodes tell apart groups of one name in different databases.
    pub(super) origin: u64,
}

/// All rows of a store at one moment, in the order of their groups' names.
pub(super) struct Groups(pub(super) Vec<GroupRow>);

impl Groups {
    pub(super) fn with(&self, role: Role) -> Vec<GroupRow> {
        self.0.iter().filter(|group| group.role == role).cloned().collect()
    }

    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &GroupRow> {
        self.0.iter().filter(move |group| group.name == name && group.role != Role::Removed)
    }

    pub(super) fn has(&self, name: &str, role: Role) -> bool {
        self.named(name).any(|group| group.role == role)
    }

    pub(super) fn awaits_service(&self) -> bool {
        self.0.iter().max_by_key(|group| group.id).is_some_and(|newest| newest.role == Role::Init)
    }

    /// The names that only a [`tombstone`] has.
    pub(super) fn removed(&self) -> Vec<String> {
        let name = |row: GroupRow| Some(row.role.label(&row.name).strip_prefix(&tombstone(""))?.to_owned());
        self.with(Role::Removed).into_iter().filter_map(name).filter(|name| self.visible(name).is_none()).collect()
    }

    /// Whether this store has or once had the group with this name and origin. A removed row has lost only its name.
    pub(super) fn has_had(&self, name: &str, origin: u64) -> bool {
        self.0.iter().filter(|group| group.origin == origin).any(|group| match group.role {
            Role::Open | Role::Source(..) | Role::Exporting | Role::Exported => group.name == name,
            role => role == Role::Removed,
        })
    }

    pub(super) fn is_staged(&self, id: u32) -> bool {
        self.0.iter().any(|group| group.id == id && group.role == Role::Staged)
    }

    /// The row that nodes find under this name.
    pub(super) fn visible(&self, name: &str) -> Option<&GroupRow> {
        self.named(name).find(|group| matches!(group.role, Role::Open | Role::Closed(_)))
    }

    /// The rows that `export --close` has kept, whether it has finished or not.
    pub(super) fn exported(&self, name: &str) -> Option<&GroupRow> {
        self.named(name).find(|group| matches!(group.role, Role::Exporting | Role::Exported))
    }

    /// The open group of this name.
    pub(super) fn find(&self, name: &str) -> io::Result<&GroupRow> {
        let Some(group) = self.visible(name) else {
            let known = Vec::from_iter(self.with(Role::Open).into_iter().map(|group| group.name));
            let name = String::from_iter(passwords::hidden(name).chars().take(80));
            return Err(failed(format!("the store has no group {name:?}, only {known:?}")));
        };
        check_not_closed(group).map(|()| group)
    }

    pub(super) fn to_back_up(&self) -> io::Result<Vec<GroupRow>> {
        self.open_despite(&[Closure::MovedOut, Closure::MoveUndone, Closure::Importing])
    }

    /// An import stops a move, since its group would stay behind.
    pub(super) fn to_move(&self) -> io::Result<Vec<GroupRow>> {
        self.open_despite(&[Closure::MovedOut, Closure::MoveUndone])
    }

    /// The open groups. Fails if there are none, or if a name is closed for another reason than these.
    fn open_despite(&self, harmless: &[Closure]) -> io::Result<Vec<GroupRow>> {
        let open = self.with(Role::Open);
        for group in &self.0 {
            let is_harmless = matches!(group.role, Role::Closed(reason) if harmless.contains(&reason));
            if open.is_empty() || !is_harmless {
                check_not_closed(group)?;
            }
        }
        if open.is_empty() { Err(failed("the store has no group: check its URL")) } else { Ok(open) }
    }

    /// A warning for each closed name, which neither a backup nor a move takes along.
    pub(super) fn omissions(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|group| check_not_closed(group).err()).map(|closed| format!("left out: {closed}"))
    }

    /// The move whose source this store is. There is at most one, since a fence discards the rows of the last.
    pub(super) fn outgoing(&self) -> Option<(MoveId, SourcePhase)> {
        self.0.iter().find_map(|group| match group.role {
            Role::Source(id, phase) => Some((id, phase)),
            _ => None,
        })
    }

    /// The name of the store to which this one's move leads, if that is another store.
    pub(super) fn destination(&self) -> Option<String> {
        let (id, _) = self.outgoing()?;
        self.with(Role::Destination(id)).pop().map(|record| record.name)
    }

    /// How far a move is, if this store is its target.
    pub(super) fn incoming(&self, wanted: MoveId) -> Option<TargetPhase> {
        self.0.iter().find_map(|group| match group.role {
            Role::Target(id, phase) if id == wanted => Some(phase),
            _ => None,
        })
    }

    /// Fails if this store is a move's target, and no longer has a group that the move has published.
    pub(super) fn check_published(&self, id: MoveId) -> io::Result<()> {
        let records = self.with(Role::Target(id, TargetPhase::Published));
        let Some(GroupRow { name, .. }) = records.iter().find(|record| self.holder_of(record.origin).is_none()) else {
            return Ok(());
        };
        let successor = self.visible(name).map(|group| group.role);
        if successor == Some(Role::Closed(Closure::MovedOut)) {
            return Err(failed(format!(
                "the group {name:?} has moved on from the target, so its data is in a third store, and the source's rows are \
                 out of date: look for it there with `groups`; once you have found it, `prune --unchecked` deletes them"
            )));
        }
        // The `prune` of 0.7.0 passes no record on, and leaves the same rows as a removal and a move from elsewhere.
        let doubt = match successor {
            Some(Role::Open) => {
                ", unless the target's group of that name stems from it, as after a change of shards with 0.7.0's program"
            }
            _ => "",
        };
        let advice = match self.outgoing() {
            Some((own, _)) if own == id => "to go back, restore a backup",
            _ => "to go back to it, make sure that no node can serve the target, and run `undo-move --target-is-lost`",
        };
        Err(failed(format!(
            "the target no longer has the group {name:?} that the move has published, as after a `remove` or a `restore` \
             there, so the source may hold the only copy{doubt}: {advice}"
        )))
    }

    /// The group that has the data of the one with this id, if only as the source of a later move.
    fn holder_of(&self, id: u64) -> Option<&GroupRow> {
        let group = self.0.iter().find(|group| u64::from(group.id) == id)?;
        match group.role {
            Role::Open => Some(group),
            Role::Source(..) => self.successor(group).map_or(Some(group), |later| self.holder_of(later)),
            _ => None,
        }
    }

    /// The group that has the data which a move has published here under this name.
    pub(super) fn published(&self, id: MoveId, name: &str) -> Option<&GroupRow> {
        self.holder_of(self.named(name).find(|group| group.role == Role::Target(id, TargetPhase::Published))?.origin)
    }

    /// The id of the group that a move within this store has published in place of this one.
    pub(super) fn successor(&self, source: &GroupRow) -> Option<u64> {
        let Role::Source(id, _) = source.role else { return None };
        let record = self.named(&source.name).find(|group| group.role == Role::Target(id, TargetPhase::Published))?;
        Some(record.origin)
    }

    /// Fails if a move or an export still needs this name, to finish or to be undone.
    pub(super) fn check_no_move_needs(&self, name: &str) -> io::Result<()> {
        for group in self.named(name) {
            match group.role {
                Role::Source(_, SourcePhase::Fenced | SourcePhase::Undoing) => return Err(unfinished_move(name)),
                Role::Target(_, TargetPhase::Copying) => {
                    let advice = "if its source is lost or was reopened with --target-is-lost, `remove` the group here";
                    return Err(failed(format!("{}; {advice}", unfinished_move(name))));
                }
                Role::Source(id, SourcePhase::Retired) if self.incoming(id).is_none() => return Err(unpruned(name)),
                Role::Exporting | Role::Exported => return Err(has_exported_rows(name)),
                _ => {}
            }
        }
        Ok(())
    }
}

fn check_not_closed(group: &GroupRow) -> io::Result<()> {
    match group.role {
        Role::Closed(reason) => Err(failed(format!("the group {:?} is closed, because {reason}", group.name))),
        _ => Ok(()),
    }
}

pub(super) fn unfinished_move(name: &str) -> io::Error {
    failed(format!("a move of the group {name:?} is not finished: run `move` again, or `undo-move`"))
}

pub(super) fn unpruned(name: &str) -> io::Error {
    failed(format!(
        "a move has kept the old rows of the group {name:?} here, and they must go first: `prune` deletes them, with the \
         same --to if any"
    ))
}

pub(super) fn has_exported_rows(name: &str) -> io::Error {
    failed(format!("`export --close` has kept the old rows of the group {name:?} here: `remove` or `reopen` it first"))
}

pub(super) fn taken(name: &str) -> io::Error {
    let advice = "see `cluster-durable groups`, and remove it first if that is meant";
    failed(format!("the store has a group {name:?} already: {advice}"))
}
