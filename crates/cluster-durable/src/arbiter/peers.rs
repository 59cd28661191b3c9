//! A heartbeat failure detector over the other processes' rows in the store's membership table. It does no I/O.
//!
//! A row's *beat* is a number that each heartbeat raises, and its *silence* is the time for which that has stood
//! still. A row is *late* after three missed heartbeats, and is *evicted*, which deletes it, after a failure timeout of
//! silence.
//!
//! Silence counts only while the store answers this node, so an outage of the store evicts nobody.
//!
//! The *failure timeout* is the longest pause of a process that the cluster tolerates. A beat follows its process's
//! wall clock, in milliseconds. The *ring* is the rows in the order of their ids.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sites::planted;
use tokio::time::Instant;

use super::description::Description;
use super::timing::Timing;
use crate::store::{Heartbeat, Ruling};

/// At rest, a node reads the beats of this many rows after its own. So each row is watched, whatever their number.
const WATCHED: usize = 8;

/// A row's own failure timeout is believed up to this.
const BUDGET_MAX: Duration = Duration::from_secs(600);

/// Evicts a row whatever its beat. This is the largest integer of SQL.
pub(super) const ANY_BEAT: u64 = i64::MAX as u64;

pub(super) struct Peers {
    timing: Timing,
    by_id: BTreeMap<u64, Peer>,
    /// The store's revision of these rows. The store sends the rows again only if it has another revision.
    pub(super) revision: Option<u64>,
    last_answer: Option<Instant>,
}

pub(super) struct Peer {
    /// The revision at which the row was created. A lower one means an older row.
    pub(super) since: u64,
    pub(super) description: Description,
    /// Whether the row's beat was seen to rise. In a copy of a database, no copied beat does.
    pub(super) has_beaten: bool,
    /// Whether the row was written while this node had a row, which proves that both use one database.
    pub(super) is_verified: bool,
    /// Whether the row's process is known to have ended.
    pub(super) has_ended: bool,
    pub(super) is_late: bool,
    pub(super) first_seen: Instant,
    /// Whether the beat was close to this node's own when it was read, so that the row is probably no copy.
    pub(super) is_recent: bool,
    /// Whether the row had this process's name and address at its start.
    is_supposed_predecessor: bool,
    beat: Option<u64>,
    silence: Duration,
}

impl Peers {
    pub(super) const fn new(timing: Timing) -> Self {
        Self { timing, by_id: BTreeMap::new(), revision: None, last_answer: None }
    }

    /// The peers that are not known to have ended, including the late ones.
    pub(super) fn running(&self) -> impl Iterator<Item = &Peer> + Clone {
        self.by_id.values().filter(|peer| !peer.has_ended)
    }

    pub(super) fn handle_end(&mut self, has_ended: impl Fn(&Peer) -> bool) {
        self.by_id.values_mut().for_each(|peer| peer.has_ended |= has_ended(peer));
    }

    /// Lets these rows be evicted as soon as they are late. `late` has the beats at which rows were late already.
    pub(super) fn suppose_predecessors(
        &mut self,
        is_supposed: impl Fn(&Description) -> bool,
        late: &BTreeMap<u64, u64>,
    ) {
        for (id, peer) in self.by_id.iter_mut().filter(|(_, peer)| is_supposed(&peer.description)) {
            peer.is_supposed_predecessor = true;
            if late.get(id).is_some_and(|beat| peer.beat == Some(*beat)) {
                peer.silence = self.timing.late();
                peer.is_late = true;
            }
        }
    }

    /// Takes the store's answer to a heartbeat, and returns the descriptions of the rows that have gone.
    pub(super) fn handle_ruling(&mut self, now: Instant, sent: &Heartbeat, ruling: &Ruling) -> Vec<Description> {
        let waited = self.last_answer.replace(now).map_or(Duration::ZERO, |last| now - last);
        // While the store did not answer this node, the others may not have reached it either.
        let counted = waited.min(2 * self.timing.interval());
        self.revision = Some(ruling.revision);
        let mut gone = Vec::new();
        if let Some(rows) = &ruling.rows {
            let deleted = self.by_id.iter().filter(|(id, _)| !rows.contains_key(id));
            gone.extend(deleted.map(|(_, peer)| &peer.description).filter(|it| it.reserved_for.is_none()).cloned());
            self.by_id.retain(|id, _| rows.contains_key(id));
            for (id, row) in rows.iter().filter(|(id, _)| **id != sent.id) {
                let peer = self.by_id.entry(*id).or_insert_with(|| Peer::new(now, row.since));
                peer.description = Description::decode(&row.body);
            }
        }
        // The ruling has all beats if it has the rows, and otherwise only the watched ones.
        for (id, beat) in &ruling.beats {
            let Some(peer) = self.by_id.get_mut(id) else { continue };
            let former = peer.beat.replace(*beat);
            peer.has_beaten |= former.is_some_and(|former| former < *beat);
            // Whatever a new row finds may have come with a copy of the database.
            peer.is_verified |= !sent.is_new && former.is_none_or(|former| former < *beat);
            peer.is_recent = Duration::from_millis(beat.abs_diff(sent.beat)) < self.timing.late();
            peer.silence = if former == Some(*beat) { peer.silence + counted } else { Duration::ZERO };
            if planted!(EvictsAfterOutage) {
                peer.silence += waited - counted;
            }
            peer.is_late = peer.silence >= self.timing.late();
        }
        gone
    }

    /// The ids of the rows whose beats the next heartbeat reads. Once one row is late, all are watched, because the
    /// late process's neighbours in the ring may have gone with it.
    pub(super) fn watched(&self, own_id: u64, is_in_doubt: impl Fn(&Peer) -> bool) -> Vec<u64> {
        let is_any_late = self.by_id.values().any(|peer| peer.is_late);
        let ring = self.by_id.range(own_id..).chain(self.by_id.range(..own_id)).enumerate();
        let watched = ring.filter(|(distance, (_, peer))| *distance < WATCHED || is_any_late || is_in_doubt(peer));
        watched.map(|(_, (id, _))| *id).collect()
    }

    /// The ids of the rows to evict, each with the last beat that it may have. The store spares a row that has beaten
    /// since.
    pub(super) fn to_evict(&self) -> BTreeMap<u64, u64> {
        let last_beat = |peer: &Peer| {
            let stated = Duration::from_millis(peer.description.pause_budget_ms);
            let budget = stated.min(BUDGET_MAX).max(self.timing.budget);
            let is_predecessor = peer.is_supposed_predecessor && !peer.has_beaten;
            let limit = if is_predecessor { Timing { budget }.late() } else { budget };
            if peer.has_ended { Some(ANY_BEAT) } else { peer.beat.filter(|_| peer.silence >= limit) }
        };
        self.by_id.iter().filter_map(|(id, peer)| Some((*id, last_beat(peer)?))).collect()
    }

    pub(super) fn is_eviction_near(&self) -> bool {
        self.by_id.values().any(|peer| peer.has_ended || peer.silence >= self.timing.budget / 2)
    }
}

impl Peer {
    fn new(now: Instant, since: u64) -> Self {
        Self {
            since,
            description: Description::default(),
            has_beaten: false,
            is_verified: false,
            has_ended: false,
            is_late: false,
            first_seen: now,
            is_recent: false,
            is_supposed_predecessor: false,
            beat: None,
            silence: Duration::ZERO,
        }
    }
}
