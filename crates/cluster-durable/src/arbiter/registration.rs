//! The state machine of this process's *row* in the store's membership table. It does no I/O.
//!
//! A *term* is this node's ownership of one shard under one fencing token. A *life* is the id of one run of a process.
//!
//! Each round has three steps: `heartbeat` makes the call, `handle_ruling` takes the store's answer, and `decide` works
//! out what the row should say next. A row first waits, and is then admitted as a *server* of its groups. It never goes
//! back: after a `Loss`, the process abandons the row and takes a new one.
//!
//! A shard is claimed only once the store has confirmed that the row lists its group, so the others see every claimant.
//!
//! A group's *arbiter* grants its shards, and is either the store or a quorum of members, the *voters*. A row has a
//! *body*, the encoded `Description`, and a *beat*, which each heartbeat raises. A *peer* is another row. It
//! `has_beaten` once its beat was seen to rise, is *verified* once it is known not to have come with a copy of the
//! database, and is *late* after three missed heartbeats. It is *evicted*, or deleted, when it has been silent for the
//! *failure timeout*. A *path* is the direct connection to its process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use cluster_manager::NodeId;
use cluster_sites::planted;
use tokio::time::Instant;

use super::admission::{Admission, Dialability, View};
use super::claims::{Claims, Lease};
use super::description::Description;
use super::paths::{Path, Paths};
use super::peers::{ANY_BEAT, Peer, Peers};
use super::sides::LosingTime;
use super::startup::Startup;
use super::timing::Timing;
use crate::store::{Arbiter, Claim, Group, Heartbeat, Ruling};

pub(super) struct Registration {
    timing: Timing,
    /// What the row should say.
    pub(super) description: Description,
    row: Row,
    /// Earlier rows of this process that may still be there.
    abandoned: BTreeSet<u64>,
    startup: Startup,
    pub(super) dialability: Dialability,
    groups: BTreeMap<u32, ServedGroup>,
    pub(super) peers: Peers,
    pub(super) claims: Claims,
    /// The highest fencing token so far. New tokens must exceed it, even if the store was restored.
    token_floor: u64,
    last_sent: Instant,
    /// Until this time, heartbeats are more frequent, because the rows are expected to change.
    hurries_until: Instant,
}

struct Row {
    /// How many rows this process has had before.
    number: u64,
    id: u64,
    /// The last beat that was sent. Beats always rise, and follow the wall clock so that a copied row shows its age.
    beat: u64,
    /// What the store has confirmed.
    stored: Option<ConfirmedRow>,
    /// Whether a body was sent and not confirmed, so that the store may have either version.
    is_body_in_doubt: bool,
    losing_time: LosingTime,
}

struct ConfirmedRow {
    /// The store's revision at which the row was created. A lower one means an older row.
    since: u64,
    beat: u64,
    description: Description,
}

struct ServedGroup {
    group: Group,
    arbiter: Recorded,
    /// A process of another cluster that has the group. If it was seen running, it is remembered after its row has
    /// gone, since its successor may be about to start.
    foreign: Option<ForeignNode>,
}

/// Which arbiter the store has recorded for a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recorded {
    /// The store has not been asked yet.
    Unknown,
    /// The group has no arbiter, so the next heartbeat adopts it for the store.
    Vacant,
    Is(Arbiter),
}

struct ForeignNode {
    description: Description,
    was_running: bool,
}

/// An address of a server that this process has yet to reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Seed {
    pub(super) address: SocketAddr,
    /// False while the server's row looks like a copy, whose address would lead into the original's cluster.
    pub(super) may_dial: bool,
}

/// Why a process gives up its row, and with it all terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// Another process has deleted the row.
    Evicted,
    /// The row has an older beat than the store has confirmed, as after a restore.
    StoreWentBack,
    /// This server has been on the losing side of a partition for a failure timeout.
    Partition,
    /// One of the row's groups has gone to the voters or to another cluster.
    GroupTaken,
}

/// Why a process may not serve a group.
pub(super) enum Obstacle<'a> {
    /// The store has yet to confirm that the row lists the group.
    Starting,
    /// The rows of servers that seem to have ended, such as this one, have yet to be evicted.
    Orphaned(&'a Description),
    /// These servers and this process do not reach each other.
    Apart(Vec<&'a Peer>),
    /// This process, which reaches the servers, does not answer them at its own address.
    Undialable(&'a Description),
    /// This process of another cluster had the group first.
    OtherCluster(&'a Description),
    /// The voters are the group's arbiter.
    Voters,
}

impl Registration {
    pub(super) fn new(now: Instant, description: Description, timing: Timing, startup: Startup) -> Self {
        Self {
            timing,
            row: Row::new(&description, 0),
            description,
            abandoned: startup.reservation.into_iter().collect(),
            startup,
            dialability: Dialability::Unknown,
            groups: BTreeMap::new(),
            peers: Peers::new(timing),
            claims: Claims::default(),
            token_floor: 0,
            last_sent: now,
            hurries_until: now + timing.interval(),
        }
    }

    pub(super) fn add(&mut self, group: Group) {
        self.groups.entry(group.id).or_insert(ServedGroup { group, arbiter: Recorded::Unknown, foreign: None });
    }

    /// Sends heartbeats more often for one interval.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.hurries_until = now + self.timing.interval();
    }

    fn view<'a>(&'a self, paths: &'a Paths) -> Option<View<'a>> {
        let stored = self.row.stored.as_ref()?;
        Some(View {
            own: &self.description,
            since: stored.since,
            peers: &self.peers,
            paths,
            dialability: self.dialability,
        })
    }

    /// Whether the store has yet to confirm the row.
    pub(super) const fn is_new(&self) -> bool {
        self.row.stored.is_none()
    }

    /// Makes the next heartbeat, and records it as sent.
    pub(super) fn heartbeat(&mut self, now: Instant, wall_clock_ms: u64, paths: &Paths) -> Heartbeat {
        let row = &self.row;
        let due = self.claims.send_due(now, |(group, _)| row.may_claim(group));
        let group = |id: u32| self.groups[&id].group;
        let has_claims = |served: &ServedGroup| due.iter().any(|((group, _), _)| *group == served.group.id);
        let asked = self.groups.values().filter(|it| it.arbiter != Recorded::Is(Arbiter::Store) || has_claims(it));
        let is_free = |it: &&ServedGroup| it.arbiter == Recorded::Vacant || planted!(IgnoresVoters);
        // A peer's beat is always read if the peer is unverified or unreached, or wants a group for another cluster.
        let is_in_doubt = |peer: &Peer| match peer.description.is_same_cluster(&self.description) {
            true => !peer.is_verified || paths.to(&peer.description) != Path::Works,
            false => peer.description.groups.iter().any(|group| self.groups.contains_key(group)),
        };
        let mut evicted = self.peers.to_evict();
        evicted.extend(self.abandoned.iter().map(|id| (*id, ANY_BEAT)));
        let must_send_body = self.must_send_body();
        let heartbeat = Heartbeat {
            id: row.id,
            is_new: row.stored.is_none(),
            name: self.description.name.clone(),
            beat: wall_clock_ms.max(row.beat + 1),
            body: must_send_body.then(|| self.description.encode()),
            released: self.claims.released().map(|(id, shard)| (group(id), shard)).collect(),
            adopted: self.groups.values().filter(is_free).map(|served| served.group).collect(),
            evicted,
            claimed: due.iter().map(|&((id, shard), after)| Claim { group: group(id), shard, after }).collect(),
            token_floor: self.token_floor,
            asked: asked.map(|served| served.group).collect(),
            revision: self.peers.revision.filter(|_| row.stored.is_some()),
            watched: self.peers.watched(row.id, is_in_doubt),
        };
        self.row.beat = heartbeat.beat;
        self.row.is_body_in_doubt = must_send_body;
        self.last_sent = now;
        heartbeat
    }

    /// The last heartbeat, which deletes the row and so frees all its shards.
    pub(super) fn deregistration(&self) -> Heartbeat {
        let evicted = self.abandoned.iter().chain([&self.row.id]).map(|id| (*id, ANY_BEAT)).collect();
        Heartbeat { id: self.row.id, beat: self.row.beat + 1, evicted, ..Heartbeat::default() }
    }

    fn must_send_body(&self) -> bool {
        self.row.is_body_in_doubt
            || self.row.stored.as_ref().is_none_or(|stored| stored.description != self.description)
    }

    /// Returns the processes whose rows have gone. `grant` makes the answer to a claim from its token.
    pub(super) fn handle_ruling(
        &mut self,
        now: Instant,
        sent: &Heartbeat,
        ruling: &Ruling,
        grant: impl Fn(u64) -> Lease,
    ) -> Result<Vec<Description>, Loss> {
        // `previous` is the beat that the row had before this heartbeat, if there was a row.
        let previous = ruling.previous.ok_or(Loss::Evicted)?;
        // A store that has lost heartbeats also has outdated owners, whose releases nobody would send again.
        if self.row.stored.as_ref().is_some_and(|stored| previous < stored.beat) {
            return Err(Loss::StoreWentBack);
        }
        self.row.confirm(sent, ruling);
        if let Some(rows) = &ruling.rows {
            self.abandoned.retain(|id| rows.contains_key(id));
        }
        let gone = self.peers.handle_ruling(now, sent, ruling);
        self.note_predecessors(sent.is_new);
        for (group, arbiter) in sent.asked.iter().zip(&ruling.arbiters) {
            let recorded = arbiter.map_or(Recorded::Vacant, Recorded::Is);
            self.groups.entry(group.id).and_modify(|served| served.arbiter = recorded);
        }
        sent.released.iter().for_each(|(group, shard)| self.claims.handle_release((group.id, *shard)));
        for (claim, token) in sent.claimed.iter().zip(&ruling.tokens) {
            let key = (claim.group.id, claim.shard);
            match *token {
                Some(token) => {
                    self.token_floor = self.token_floor.max(token);
                    self.claims.handle_grant(key, grant(token));
                }
                None => self.claims.handle_refusal(now, key, claim.after, self.timing.interval()),
            }
        }
        if !gone.is_empty() {
            self.claims.retry_all(now);
        }
        Ok(gone)
    }

    /// Marks this process's earlier rows as ended, and at the start looks for a process whose name and address it has
    /// got. Hosts on separate networks can share both, so only the same socket proves that such a process has ended.
    fn note_predecessors(&mut self, is_new: bool) {
        let own = &self.description;
        let is_own = |other: &Description| other.name == own.name && other.life == own.life;
        self.peers.handle_end(|peer| is_own(&peer.description) && peer.description.handle == own.handle);
        if !is_new || self.row.number > 0 {
            return;
        }
        let is_supposed = |other: &Description| {
            let has_same_place = other.name == own.name && other.addresses.first() == own.addresses.first();
            has_same_place && other.life != own.life && other.is_same_cluster(own)
        };
        self.peers.handle_end(|peer| is_supposed(&peer.description) && peer.description.has_same_socket(own));
        self.peers.suppose_predecessors(is_supposed, &self.startup.late);
    }

    /// Takes the kernel's word that nobody listens at an address on loopback, and returns whether a row ends by that.
    /// Only a process's first row does this, so that two containers with a loopback each cannot evict each other in
    /// turns.
    pub(super) fn handle_free_port(&mut self, address: SocketAddr) -> bool {
        let has_ended =
            |peer: &Peer| self.row.number == 0 && !peer.has_beaten && peer.description.seeds().eq([address]);
        let is_news = self.peers.running().any(has_ended);
        self.peers.handle_end(has_ended);
        is_news
    }

    /// Takes a new row, which waits like that of a newcomer.
    pub(super) fn replace_row(&mut self, now: Instant) {
        self.abandoned.insert(self.row.id);
        self.row = Row::new(&self.description, self.row.number + 1);
        self.description.is_server = false;
        self.description.groups.clear();
        self.description.unreached.clear();
        self.claims.handle_new_row();
        self.groups.values_mut().for_each(|served| served.arbiter = Recorded::Unknown);
        self.hurry(now);
    }

    /// Decides what the row should say. Call it only while the rows are current.
    pub(super) fn decide(&mut self, now: Instant, paths: &Paths) -> Result<(), Loss> {
        let Some(stored) = &self.row.stored else { return Ok(()) };
        let view = View {
            own: &stored.description,
            since: stored.since,
            peers: &self.peers,
            paths,
            dialability: self.dialability,
        };
        self.groups.values_mut().for_each(|served| served.look_for_foreign_node(&view));
        let usable = self.groups.values().filter(|served| served.obstacle().is_none());
        let usable = BTreeSet::from_iter(usable.map(|served| served.group.id));
        if !self.description.groups.is_subset(&usable) {
            return Err(Loss::GroupTaken);
        }
        let is_losing = stored.description.is_server && view.is_on_losing_side();
        if self.row.losing_time.handle_choice(now, is_losing, self.timing) {
            return Err(Loss::Partition);
        }
        self.description.is_server |= matches!(view.admission(), Admission::Admitted);
        if self.description.is_server {
            self.dialability = Dialability::Settled;
            self.description.groups = usable;
            self.description.unreached = view.unreached();
        }
        Ok(())
    }

    /// When the next heartbeat is due, which may be in the past.
    pub(super) fn next_heartbeat(&self) -> Instant {
        let is_unasked = self.groups.values().any(|served| served.arbiter == Recorded::Unknown);
        let has_work = self.must_send_body() || is_unasked || self.claims.released().next().is_some();
        if has_work {
            return self.last_sent;
        }
        let is_adopting = self.groups.values().any(|served| served.arbiter == Recorded::Vacant);
        let is_hurried = self.last_sent < self.hurries_until || self.peers.is_eviction_near();
        let interval = if is_hurried { self.timing.short_interval() } else { self.timing.interval() };
        let is_evicting = !self.peers.to_evict().is_empty();
        // The servers beat as soon as this process has joined them, and its requests wait until it has seen that.
        let is_unverified = |peer: &Peer| {
            !peer.is_verified && !peer.is_late && !peer.description.groups.is_disjoint(&self.description.groups)
        };
        let is_verifying = is_hurried && self.peers.running().any(is_unverified);
        let pause = if is_adopting || is_evicting || is_verifying { self.timing.least_interval() } else { interval };
        let retry = self.claims.next_retry(self.timing.interval(), |(group, _)| self.row.may_claim(group));
        retry.into_iter().fold(self.last_sent + pause, Instant::min)
    }

    pub(super) fn obstacle<'a>(&'a self, group: u32, paths: &'a Paths) -> Option<Obstacle<'a>> {
        if self.row.may_claim(group) {
            return None;
        }
        let of_group = self.groups[&group].obstacle().filter(|obstacle| !matches!(obstacle, Obstacle::Starting));
        let admission = self.view(paths).filter(|_| !self.description.is_server).map(|view| view.admission());
        Some(of_group.unwrap_or_else(|| match admission {
            // Until one of the servers is seen running, a crash is likelier than a firewall.
            Some(Admission::Apart(peers)) if !peers.iter().any(|peer| peer.has_beaten) => {
                Obstacle::Orphaned(&peers[0].description)
            }
            Some(Admission::Apart(peers)) => Obstacle::Apart(peers),
            Some(Admission::Orphaned(peer)) => Obstacle::Orphaned(&peer.description),
            Some(Admission::Undialled(_)) if self.dialability == Dialability::Failed => {
                Obstacle::Undialable(&self.description)
            }
            _ => Obstacle::Starting,
        }))
    }

    /// The lives of the processes that may claim a group's shards, and are known to use this database.
    pub(super) fn servers(&self, group: u32) -> BTreeSet<u64> {
        let peers = self.peers.running().filter(|peer| peer.is_verified).map(|peer| &peer.description);
        let own = self.row.stored.as_ref().map(|stored| &stored.description);
        let cluster = peers.filter(|peer| peer.is_same_cluster(&self.description)).chain(own);
        cluster.filter(|process| process.groups.contains(&group)).map(|process| process.life).collect()
    }

    /// A process that has waited for a failure timeout, and has no path to this server.
    pub(super) fn outsider<'a>(&'a self, now: Instant, paths: &'a Paths) -> Option<&'a Description> {
        let has_waited = |peer: &&Peer| !peer.description.is_server && now - peer.first_seen >= self.timing.budget;
        let mut waiting = self.view(paths).filter(|_| self.description.is_server)?.own_cluster().filter(has_waited);
        waiting.find(|peer| !peer.is_late && paths.to(&peer.description) != Path::Works).map(|peer| &peer.description)
    }

    /// The servers whose dial is all that this process still waits for.
    pub(super) fn diallers(&self, paths: &Paths) -> Vec<NodeId> {
        let admission = self.view(paths).filter(|_| !self.description.is_server).map(|view| view.admission());
        let Some(Admission::Undialled(servers)) = admission else { return Vec::new() };
        servers.iter().filter_map(|server| server.description.name.parse().ok()).collect()
    }

    /// Where a process that waits finds the servers that membership has not brought it.
    pub(super) fn seeds(&self, paths: &Paths) -> Vec<Seed> {
        let admission = self.view(paths).filter(|_| !self.description.is_server).map(|view| view.admission());
        let Some(Admission::Apart(servers)) = admission else { return Vec::new() };
        let unreached = servers.into_iter().filter(|peer| paths.to(&peer.description) != Path::Works);
        let seeds = unreached.flat_map(|peer| {
            peer.description.seeds().map(|address| Seed { address, may_dial: peer.is_verified || peer.is_recent })
        });
        seeds.collect()
    }
}

impl Row {
    fn new(description: &Description, number: u64) -> Self {
        let Description { handle, life, name, .. } = description;
        let hash = blake3::hash(format!("{number} {handle} {life} {name}").as_bytes());
        // The id has 63 bits, because SQL's integers are signed.
        let id = u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")) >> 1;
        Self { number, id, beat: 0, stored: None, is_body_in_doubt: false, losing_time: LosingTime::default() }
    }

    fn may_claim(&self, group: u32) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.description.groups.contains(&group))
    }

    fn confirm(&mut self, sent: &Heartbeat, ruling: &Ruling) {
        if let Some(own) = ruling.rows.as_ref().and_then(|rows| rows.get(&self.id)) {
            self.stored = Some(ConfirmedRow { since: own.since, beat: 0, description: Description::decode(&own.body) });
        }
        self.stored.iter_mut().for_each(|stored| stored.beat = sent.beat);
        self.is_body_in_doubt = false;
    }
}

impl ServedGroup {
    fn look_for_foreign_node(&mut self, view: &View<'_>) {
        match view.first_user(self.group.id) {
            Some(user) if user.description.is_same_cluster(view.own) => self.foreign = None,
            Some(user) => {
                let was_running = user.has_beaten || self.foreign.as_ref().is_some_and(|it| it.was_running);
                self.foreign = Some(ForeignNode { description: user.description.clone(), was_running });
            }
            None => drop(self.foreign.take_if(|foreign| !foreign.was_running)),
        }
    }

    fn obstacle(&self) -> Option<Obstacle<'_>> {
        match (&self.foreign, self.arbiter) {
            (_, Recorded::Is(Arbiter::Voters)) => Some(Obstacle::Voters),
            (Some(ForeignNode { description, was_running: true }), _) => Some(Obstacle::OtherCluster(description)),
            (Some(ForeignNode { description, .. }), _) => Some(Obstacle::Orphaned(description)),
            (None, Recorded::Is(Arbiter::Store)) => None,
            (None, _) => Some(Obstacle::Starting),
        }
    }
}
