//! The registry: the published form of the core's view. It has many readers and one writer, and publishes an event for
//! every transition.
//!
//! Everything that is said about a member goes through [`SharedNodeRegistry::apply`]. It uses the one merge rule and
//! derives the events from the difference, so a statement that arrives twice, late or out of order causes each event at
//! most once.

mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_sites::planted;
use cluster_types::internal::EventBus;
use cluster_types::internal::sync::Mutex;
use cluster_types::limits::EVENT_RING_LEN;
use cluster_types::{Claim, Event, EventKind, Evidence, Instant, Member, NodeId, State, Subscription};

pub use table::MemberTable;

/// How many silent changes a reader may be behind. They are rare, and one that misses any reads the whole table.
const SILENT_RING_LEN: usize = 32;

/// Something to publish about one member.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// What is said about the member, with its metadata if that has arrived. Until it has, the previous metadata stays.
    /// Shared with the caller.
    pub member: Arc<Member>,
    /// The reason for a suspicion or a failure.
    pub evidence: Option<Evidence>,
    /// Whether this withdraws an accusation or a verdict that no other node has heard, or that went beyond what its
    /// subject had said. Such a statement also replaces a record of the same process with the same or a higher
    /// incarnation.
    pub withdraws: bool,
}

impl Statement {
    /// Creates a statement without metadata.
    #[must_use]
    pub fn about(claim: Claim, now: Instant, evidence: Option<Evidence>) -> Self {
        Self { member: Arc::new(Member::new(claim, now)), evidence, withdraws: false }
    }

    /// What is said about the member.
    #[must_use]
    pub fn claim(&self) -> &Claim {
        &self.member.claim
    }
}

/// The shared registry. Cheap to clone: all clones share the same data. Readers never wait for the protocol.
///
/// ```
/// use cluster_gossip::{MemberTable, SharedNodeRegistry, Statement};
/// use cluster_gossip::types::{Claim, EventKind, Incarnation, Instant, Life, State};
///
/// let now = Instant::ORIGIN;
/// let registry = SharedNodeRegistry::new("a".parse()?);
/// let empty: MemberTable = registry.snapshot();
///
/// // Each statement causes the events that it makes true.
/// let alive = Claim::alive("b".parse()?, Life::new(1, 1), Incarnation::from_unix_ms(1), "10.0.0.2:4000".parse()?);
/// let left = Claim { state: State::Left, ..alive.clone() };
/// let say = |claim| {
///     let events = registry.apply(now, Statement::about(claim, now, None));
///     events.iter().map(EventKind::as_str).collect::<Vec<_>>()
/// };
/// assert_eq!(say(alive.clone()), ["joined"]);
/// assert_eq!(say(left), ["left"]);
/// assert!(say(alive).is_empty(), "it comes late and says nothing new");
///
/// // A snapshot does not change.
/// assert!(empty.is_empty());
/// assert_eq!(registry.snapshot().member("b").map(|member| member.state()), Some(State::Left));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct SharedNodeRegistry {
    own: NodeId,
    bus: EventBus<MemberTable, Event>,
    /// The members whose records have changed without an event.
    silent: EventBus<(), NodeId>,
    /// The last suspicion or failure of each member that is not forgotten. Locked only to read or to insert.
    verdicts: Arc<Mutex<BTreeMap<NodeId, Event>>>,
    /// How many events were published since the start, by name. Locked only to count or to read.
    counts: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl SharedNodeRegistry {
    /// Creates an empty registry on node `own`. It publishes no member events about that node.
    #[must_use]
    pub fn new(own: NodeId) -> Self {
        Self {
            own,
            bus: EventBus::new(MemberTable::default(), EVENT_RING_LEN),
            silent: EventBus::new((), SILENT_RING_LEN),
            verdicts: Arc::default(),
            counts: Arc::default(),
        }
    }

    /// Merges one statement, then publishes and returns the events that it causes.
    pub fn apply(&self, now: Instant, statement: Statement) -> Vec<EventKind> {
        self.apply_if(now, statement, |_| true)
    }

    /// As [`apply`](Self::apply), if `holds` is true of the table. No other statement comes between the two.
    pub(crate) fn apply_if(
        &self,
        now: Instant,
        statement: Statement,
        holds: impl FnOnce(&MemberTable) -> bool,
    ) -> Vec<EventKind> {
        let (mut published, mut silent) = (Vec::new(), None);
        self.bus.publish(|table| {
            if holds(table) {
                (published, silent) = merge(&self.own, table, now, statement);
            }
            if planted!(EventsLost) {
                published.retain(|kind| !matches!(kind, EventKind::Updated(_) | EventKind::Left(_)));
            }
            published.iter().map(|kind| Event { at: now, kind: kind.clone() }).collect::<Vec<_>>()
        });
        self.silent.publish(|()| silent);
        self.count(&published);
        for kind in &published {
            if let EventKind::Suspected(member, _) | EventKind::Failed(member, _) = kind {
                self.verdicts.lock().insert(member.node().clone(), Event { at: now, kind: kind.clone() });
            }
        }
        published
    }

    fn count(&self, published: &[EventKind]) {
        let mut counts = self.counts.lock();
        published.iter().for_each(|kind| *counts.entry(kind.as_str()).or_default() += 1);
    }

    /// How many events of each kind were published since the start, by the name of the kind.
    #[must_use]
    pub fn event_counts(&self) -> Vec<(&'static str, u64)> {
        self.counts.lock().iter().map(|(word, n)| (*word, *n)).collect()
    }

    /// The last suspicion or failure of a member, with its evidence. Kept until the member is forgotten, even if it
    /// recovers.
    #[must_use]
    pub fn last_verdict(&self, node: &NodeId) -> Option<Event> {
        self.verdicts.lock().get(node).cloned()
    }

    /// The events about a node, oldest first. Only the last 1,024 events of all nodes are kept.
    #[must_use]
    pub fn recent(&self, node: &NodeId) -> Vec<Arc<Event>> {
        self.bus.recent(|event| event.kind.node() == Some(node))
    }

    /// The last 1,024 events, oldest first.
    #[must_use]
    pub fn recent_events(&self) -> Vec<Arc<Event>> {
        self.bus.recent(|_| true)
    }

    /// Forgets a member that has been gone for long enough. Publishes and returns the event, if the member was ever
    /// introduced.
    pub fn forget(&self, now: Instant, node: &NodeId) -> Option<EventKind> {
        let (mut published, mut introduced) = (None, true);
        self.bus.publish(|table| {
            let table = Arc::make_mut(&mut table.0);
            introduced = table.unintroduced.remove_cow(node).is_none();
            published = table.members.remove_cow(node).filter(|_| introduced).map(EventKind::Reaped);
            published.iter().map(|kind| Event { at: now, kind: kind.clone() }).collect::<Vec<_>>()
        });
        self.silent.publish(|()| (!introduced).then(|| node.clone()));
        self.verdicts.lock().remove(node);
        self.count(published.as_slice());
        published
    }

    /// Publishes an event that changes no member.
    pub fn note(&self, now: Instant, kind: EventKind) {
        self.count(std::slice::from_ref(&kind));
        self.bus.publish(|table| {
            table.note(&kind);
            Some(Event { at: now, kind })
        });
    }

    /// All members at this moment.
    #[must_use]
    pub fn snapshot(&self) -> MemberTable {
        self.bus.read(MemberTable::clone)
    }

    /// Subscribes to a snapshot and to every event after it.
    #[must_use]
    pub fn subscribe(&self) -> Subscription<MemberTable, Event> {
        self.bus.subscribe()
    }

    /// Forgets all members without publishing events, for shutdown.
    pub fn clear(&self) {
        self.bus.publish(|table| {
            *table = MemberTable::default();
            None
        });
        self.verdicts.lock().clear();
    }

    /// Ends every subscription once its remaining events have been read.
    pub fn close(&self) {
        self.bus.close();
        self.silent.close();
    }

    /// How many events slow subscribers have missed.
    #[must_use]
    pub fn dropped_events(&self) -> u64 {
        self.bus.dropped()
    }
}

/// Returns the events, and the member's name if its record has changed without one.
fn merge(
    own: &NodeId,
    table: &mut MemberTable,
    now: Instant,
    statement: Statement,
) -> (Vec<EventKind>, Option<NodeId>) {
    let Statement { member: incoming, evidence, withdraws } = statement;
    let known = table.0.members.get(incoming.node()).cloned();
    let wins = known
        .as_ref()
        .is_none_or(|known| incoming.claim.supersedes(&known.claim) || (withdraws && is_of(known, &incoming)));
    // Metadata of a claim that is older than the known one is not news.
    let is_current = |known: &Arc<Member>| {
        wins || (incoming.claim.life == known.claim.life && incoming.claim.meta_version >= known.claim.meta_version)
    };
    let arrives = incoming.metadata_arrived && known.as_ref().is_none_or(is_current);
    let differs = |known: &Arc<Member>| !known.metadata_arrived || known.metadata != incoming.metadata;
    let body_changed = arrives && known.as_ref().is_some_and(differs);
    let is_proven_now =
        |known: &Arc<Member>| !known.is_proven && incoming.is_proven && known.claim.life == incoming.claim.life;
    let is_proven_now = known.as_ref().is_some_and(is_proven_now);
    if !wins && !body_changed && !is_proven_now {
        return (Vec::new(), None);
    }
    let winner = if wins { &incoming } else { known.as_ref().unwrap_or(&incoming) };
    let body = if arrives { &incoming } else { known.as_ref().unwrap_or(&incoming) };
    // Metadata that has not arrived yet is not shown: the version shown is always that of the metadata shown.
    let has_some = |known: &Arc<Member>| known.metadata_arrived && known.claim.life == winner.claim.life;
    let metadata_arrived = arrives || known.as_ref().is_some_and(has_some);
    let meta_version = if metadata_arrived { body.claim.meta_version } else { 0 };
    let same_state = known.as_ref().filter(|k| k.state() == winner.state() && k.claim.life == winner.claim.life);
    let since = same_state.map_or(now, |k| k.since);
    let is_unchanged = Arc::ptr_eq(winner, body) && winner.since == since && winner.claim.meta_version == meta_version;
    let member = if is_unchanged && !is_proven_now {
        Arc::clone(winner)
    } else {
        let claim = Claim { meta_version, ..winner.claim.clone() };
        let mut member = Member::new(claim, since).with_metadata(body.metadata.clone());
        member.metadata_arrived = metadata_arrived;
        member.is_proven = winner.is_proven || is_proven_now;
        Arc::new(member)
    };

    let table = Arc::make_mut(&mut table.0);
    let introduced = table.unintroduced.remove_cow(member.node()).is_none();
    let before = known.filter(|_| introduced);
    let kinds = if member.node() == own { Vec::new() } else { transitions(before.as_deref(), &member, evidence) };
    if before.is_none() && !member.state().is_live() {
        table.unintroduced.insert_cow(member.node().clone(), ());
    }
    let is_silent = match member.node() == own {
        true => before.is_some_and(|before| moved(&before, &member)),
        false => kinds.is_empty() && !member.state().is_live(),
    };
    let silent = is_silent.then(|| member.node().clone());
    table.members.insert_cow(member.node().clone(), member);
    (kinds, silent)
}

/// Whether a withdrawal may replace the record that is held: it is about the same process, and its incarnation is no
/// higher.
fn is_of(held: &Member, incoming: &Member) -> bool {
    held.claim.life == incoming.claim.life && held.claim.incarnation >= incoming.claim.incarnation
}

/// The events between two records of one member. `before` is `None` if the member was not introduced yet.
fn transitions(before: Option<&Member>, after: &Arc<Member>, evidence: Option<Evidence>) -> Vec<EventKind> {
    use State::{Alive, Away, Failed, Left, Suspect};
    let suspected =
        |evidence: Option<Evidence>| EventKind::Suspected(Arc::clone(after), evidence.unwrap_or_else(hearsay));
    let alive = || EventKind::Alive(Arc::clone(after));
    let Some(before) = before else {
        let joined = EventKind::Joined(Arc::clone(after));
        return match after.state() {
            Alive => vec![joined],
            Suspect => vec![joined, suspected(evidence)],
            Away | Failed | Left => Vec::new(),
        };
    };
    let new_life = before.claim.life != after.claim.life;
    match (before.state(), after.state()) {
        (Alive, Alive) | (Suspect, Suspect) if !new_life && moved(before, after) => {
            vec![EventKind::Updated(Arc::clone(after))]
        }
        (from, to) if from == to && !new_life => Vec::new(),
        (_, Alive) => vec![alive()],
        (Alive, Suspect) if !new_life => vec![suspected(evidence)],
        (_, Suspect) => vec![alive(), suspected(evidence)],
        (_, Failed) => vec![EventKind::Failed(Arc::clone(after), evidence.unwrap_or_else(hearsay))],
        (_, Away) => vec![EventKind::Away(Arc::clone(after))],
        (_, Left) => vec![EventKind::Left(Arc::clone(after))],
    }
}

fn moved(before: &Member, after: &Member) -> bool {
    let has_arrived = after.metadata_arrived && !before.metadata_arrived;
    before.claim.addr != after.claim.addr || before.metadata != after.metadata || has_arrived
}

/// Evidence for a verdict that came without any.
const fn hearsay() -> Evidence {
    Evidence::bare(cluster_types::Accusation::Gossip)
}

/// What the manager needs of [`SharedNodeRegistry`].
pub trait RegistryInternals {
    /// Subscribes to the names of the members whose records change without an event: this node when its metadata changes,
    /// and members that are away, failed or left.
    #[must_use]
    fn silent_changes(&self) -> Subscription<(), NodeId>;

    /// Whether this is the name of the registry's own node.
    #[must_use]
    fn is_own(&self, node: &NodeId) -> bool;
}

impl RegistryInternals for SharedNodeRegistry {
    fn silent_changes(&self) -> Subscription<(), NodeId> {
        self.silent.subscribe()
    }

    fn is_own(&self, node: &NodeId) -> bool {
        *node == self.own
    }
}

#[cfg(test)]
mod tests;
