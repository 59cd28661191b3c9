//! How a writer's keys get round a broken path.
//!
//! Nothing is sent at rest, so a reader cannot tell a broken path from a quiet writer. The writer can: its version is not
//! confirmed. As in an indirect probe, it then asks a few neighbours that have the version to offer it to that reader.

use std::time::Duration;

use cluster_types::Instant;

use super::neighbours::Neighbours;
use super::source::Sources;
use super::store::Store;

/// With the writer's pace of 0.1 s and the 0.5 s that a reader gives its source, a detour takes less than a second.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(200);

const HELPERS: usize = 3;

/// A node with up to this many other members has links to all of them, so a missing link is a broken path too.
const MESH_MAX: usize = 10;

/// If more readers are behind, the cause is load or distance, and detours would add to it.
const BEHIND_MAX: usize = 3;

/// How often the confirmations of one version are counted, while there are too few to tell a broken path.
const LOOKS_MAX: u8 = 5;

#[derive(Debug, Default)]
pub(super) struct Detours(Option<Wait>);

/// An own version that waits for confirmations.
#[derive(Debug, Clone, Copy)]
struct Wait {
    until: Instant,
    version: u64,
    looks: u8,
}

impl Detours {
    pub(super) fn note_published(&mut self, now: Instant, version: u64) {
        self.0.get_or_insert(Wait { until: now + CONFIRM_TIMEOUT, version, looks: 1 });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.0.map(|wait| wait.until)
    }

    pub(super) fn handle_timeout(
        &mut self,
        now: Instant,
        store: &Store,
        members: &Sources,
        neighbours: &mut Neighbours,
    ) {
        let Some(Wait { version, looks, .. }) = self.0.take_if(|wait| wait.until <= now) else { return };
        let own = store.own();
        let is_mesh = members.iter().nth(MESH_MAX).is_none();
        let mut behind = Vec::new();
        for (node, _) in members.iter() {
            if neighbours.get(node).map_or(is_mesh, |neighbour| neighbour.confirmed(own) < version) {
                behind.push(node.clone());
            }
        }
        let mut helpers = neighbours.iter_mut().filter(|(_, neighbour)| neighbour.confirmed(own) >= version).peekable();
        if behind.len() <= BEHIND_MAX && helpers.peek().is_some() {
            for (_, helper) in helpers.take(HELPERS) {
                helper.outbox.request_relays(&behind);
            }
        } else if looks < LOOKS_MAX {
            self.0 = Some(Wait { until: now + CONFIRM_TIMEOUT, version, looks: looks + 1 });
        }
        if store.version(own) > version {
            self.note_published(now, store.version(own));
        }
    }
}
