//! Checks a move's target, before a command reports success or deletes the source's old rows.
//!
//! The target must have the groups that the move has published. A group that no node has served there must also have at
//! least as many states, request ids and messages as were copied. If a moved group was removed or replaced, the source may
//! hold the only copy, so `move`, `undo-move` and `prune` fail. The operator then removes the target's other groups,
//! reopens the source with `undo-move --target-is-lost`, and moves again.
//!
//! The check also fails if the program of 0.7.0 has changed the shards at the target and pruned there, because nothing then
//! shows that the group stems from the moved one. That takes `prune --unchecked`, as does a target that has moved on.

use std::io;

use cluster_manager::pool::identity::internal::display_chain;

use super::archive::{Archive, Purpose};
use super::failed;
use super::group::Header;
use super::roles::{MoveId, Role};
use super::snapshot::Snapshot;
use crate::store::{StoreError, StoreErrorKind};

pub(super) const IF_LOST: &str = "if the move's target is lost for good, run `undo-move --target-is-lost`";

/// Opens the target of a move that has begun. Fails if the URL leads to another store.
pub(super) async fn open(source: &Archive, id: MoveId, url: &str, purpose: Purpose) -> io::Result<Archive> {
    let target = Archive::open("target", url, purpose).await.map_err(|error| {
        match StoreError::find(&error).map(StoreError::kind) {
            None | Some(StoreErrorKind::Invalid | StoreErrorKind::Schema) => {
                failed(format!("{}; check --to, or {IF_LOST}", display_chain(&error)))
            }
            Some(_) => error,
        }
    })?;
    if target.groups().await?.incoming(id).is_some() {
        return Ok(target);
    }
    let groups = source.groups().await?;
    let advice = match (groups.incoming(id), groups.destination()) {
        (Some(_), _) => "it is a move within the source, so leave out --to".to_owned(),
        (None, Some(destination)) => format!("it went to {destination}, so give that store as --to, or {IF_LOST}"),
        (None, None) => format!("give --to the store that its first run has printed after `target:`, or {IF_LOST}"),
    };
    Err(failed(format!("the source's move has another target than {}: {advice}", target.name())))
}

/// The way on for an operator who has deleted rows by hand, which [`find_loss`] takes for a loss.
pub(super) const IF_ON_PURPOSE: &str = "if you have deleted those rows on purpose, let a node serve the group once";

/// Fails if the target lacks a group that the move has published, or [rows of one](find_loss).
pub(super) async fn check(source: &Archive, target: &Archive, id: MoveId) -> io::Result<()> {
    target.groups().await?.check_published(id)?;
    check_rows(source, target, id).await
}

pub(super) async fn check_rows(source: &Archive, target: &Archive, id: MoveId) -> io::Result<()> {
    let Some(loss) = find_loss(source, target, id).await? else { return Ok(()) };
    Err(failed(format!("{loss}: to go back to it, run `undo-move`, with the same --to if any; {IF_ON_PURPOSE}")))
}

/// Describes a group that has lost rows at the target before any node has served it. Only a group's owner deletes its
/// rows. So once it has had one, nothing tells a loss from an erasure.
pub(super) async fn find_loss(source: &Archive, target: &Archive, id: MoveId) -> io::Result<Option<String>> {
    let old_rows = async |snapshot: &Snapshot<'_>| {
        let mut groups = snapshot.groups().await?.0;
        groups.retain(|group| matches!(group.role, Role::Source(by, _) if by == id));
        snapshot.headers(&groups).await
    };
    let headers = source.read(old_rows).await?;
    let compare = async |snapshot: &Snapshot<'_>| {
        let groups = snapshot.groups().await?;
        for header @ Header { name, counts, .. } in &headers {
            let Some(group) = groups.published(id, name) else { continue };
            if snapshot.has_had_owner(group.id, header).await? {
                continue;
            }
            let found = snapshot.count(group.id).await?;
            if found.has_fewer_than(*counts) {
                return Ok(Some(format!(
                    "the group {name:?} was moved with {counts}, and no node has served it since, but the target has \
                     {found}, so the source may hold the only copy"
                )));
            }
        }
        Ok(None)
    };
    target.read(compare).await
}
