//! The live members for applications that do not want to process events themselves: the live set and its changes, a
//! condition to wait for, and the placement of keys.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use cluster_gossip::internal::RegistryInternals;
use cluster_types::{Member, NodeId};
use futures_util::stream::{self, Stream};

use super::member_changes::{MemberChange, MemberChanges};
use super::seats::{by_place, placement_of};
use super::{Cluster, Events, MemberInfo};
use crate::joining::first_join::FirstJoin;
use crate::services::placement::Placement;

/// A change of the live set. A test makes one from [`MemberInfo::new`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A member has appeared, or is back as another process.
    Up(MemberInfo),
    /// Its address, metadata or features have changed.
    Updated(MemberInfo),
    /// It has failed or left, or no longer matches the filter. This is its last known description.
    Down(MemberInfo),
}

impl Change {
    /// The member that changed.
    #[must_use]
    pub const fn member(&self) -> &MemberInfo {
        match self {
            Self::Up(member) | Self::Updated(member) | Self::Down(member) => member,
        }
    }
}

type Filter = Box<dyn Fn(&MemberInfo) -> bool + Send + Sync>;

/// Until its own metadata arrives, a restarted member has that of its former process.
fn by_own_metadata(filter: impl Fn(&MemberInfo) -> bool + Send + Sync + 'static) -> Filter {
    Box::new(move |member| member.metadata_arrived && filter(member))
}

/// The members that are there, and the changes not yet delivered.
#[derive(Debug, Default)]
pub(crate) struct LiveSet {
    there: BTreeMap<NodeId, MemberInfo>,
    pending: VecDeque<Change>,
}

impl LiveSet {
    pub(crate) fn take_change(&mut self) -> Option<Change> {
        self.pending.pop_front()
    }

    /// The number of changes not yet taken.
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberInfo> {
        self.there.values()
    }

    /// Records a member that is there, in its present form.
    pub(crate) fn see(&mut self, now: MemberInfo) {
        let change = match self.there.insert(now.node.clone(), now.clone()) {
            None => Change::Up(now),
            Some(as_it_was) if as_it_was.life != now.life => {
                self.pending.push_back(Change::Down(as_it_was));
                Change::Up(now)
            }
            Some(as_it_was) if is_equivalent(&as_it_was, &now) => return,
            Some(_) => Change::Updated(now),
        };
        self.pending.push_back(change);
    }

    pub(crate) fn lose(&mut self, node: &NodeId) {
        self.pending.extend(self.there.remove(node).map(Change::Down));
    }

    /// Removes all members but these.
    pub(crate) fn lose_others(&mut self, stays: impl Fn(&NodeId) -> bool) {
        let gone: Vec<NodeId> = self.there.keys().filter(|node| !stays(node)).cloned().collect();
        gone.iter().for_each(|node| self.lose(node));
    }
}

/// The live members, or some of them, and every change. The first changes report the members that are already there. A
/// slow reader may miss intermediate steps, but always learns the outcome. A node reports nothing while its first join is
/// pending, and a member comes up only once the metadata of its present process has arrived.
///
/// A watch does not keep the node alive. Its members have no round-trip times, because these change all the time.
#[must_use = "nothing happens unless it is read"]
pub struct Watch {
    /// `None` in a watch that plays a list.
    changes: Option<MemberChanges>,
    filter: Filter,
    /// If set, no change is reported while this join is pending, because a reader would find the placement empty.
    first_join: Option<Arc<FirstJoin>>,
    set: LiveSet,
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("set", &self.set).finish_non_exhaustive()
    }
}

impl Watch {
    fn new(changes: Option<MemberChanges>, filter: Filter) -> Self {
        Self { changes, filter, first_join: None, set: LiveSet::default() }
    }

    /// A watch for a test, which returns these changes and then ends. From the start, its [`members`](Self::members)
    /// are those that all the changes leave.
    pub fn from_changes(changes: impl IntoIterator<Item = Change>) -> Self {
        let mut watch = Self::new(None, Box::new(|_| true));
        for change in changes {
            match &change {
                Change::Up(member) | Change::Updated(member) => {
                    watch.set.there.insert(member.node.clone(), member.clone())
                }
                Change::Down(member) => watch.set.there.remove(&member.node),
            };
            watch.set.pending.push_back(change);
        }
        watch
    }

    /// The next change; `None` once the node has ended.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(first_join) = &self.first_join {
                first_join.over().await;
            }
            if let Some(change) = self.set.take_change() {
                return Some(change);
            }
            match self.changes.as_mut()?.next().await? {
                MemberChange::All(members) => {
                    self.set.lose_others(|node| members.member(node.as_str()).is_some());
                    members.iter().for_each(|member| self.look_at(member));
                }
                MemberChange::One(member) => self.look_at(&member),
                MemberChange::Forgotten(node) => self.set.lose(&node),
            }
        }
    }

    /// This watch as a stream.
    pub fn into_stream(self) -> Pin<Box<dyn Stream<Item = Change> + Send>> {
        Box::pin(stream::unfold(self, async |mut watch| Some((watch.next().await?, watch))))
    }

    /// The members that are there, according to all events received so far.
    pub fn members(&self) -> impl Iterator<Item = &MemberInfo> {
        self.set.members()
    }

    fn look_at(&mut self, member: &Member) {
        let now = MemberInfo::of(member);
        if now.state.keeps_its_place() && (self.filter)(&now) {
            self.set.see(now);
        } else {
            self.set.lose(&now.node);
        }
    }
}

/// Suspicion and incarnation do not matter to the application.
fn is_equivalent(a: &MemberInfo, b: &MemberInfo) -> bool {
    (a.addr, &a.metadata, a.metadata_arrived, &a.features) == (b.addr, &b.metadata, b.metadata_arrived, &b.features)
}

/// # Following members
impl Cluster {
    /// The live members, including this node, and every change of them. A member that is
    /// [away](cluster_types::State::Away) for a moment counts as present.
    pub fn watch(&self) -> Watch {
        self.watch_where(|_| true)
    }

    /// As [`watch`](Self::watch), for the members that match `filter`, for example by their metadata. A member that
    /// begins to match comes up; one that no longer matches goes down.
    pub fn watch_where(&self, filter: impl Fn(&MemberInfo) -> bool + Send + Sync + 'static) -> Watch {
        let first_join = Some(Arc::clone(&self.0.held.first_join));
        Watch { first_join, ..Watch::new(Some(self.member_changes()), by_own_metadata(filter)) }
    }

    /// A watch that waits for nothing. Observers get the members as this node has them, and decide for themselves.
    pub(super) fn watch_at_once(&self) -> Watch {
        Watch::new(Some(self.member_changes()), Box::new(|_| true))
    }

    /// A snapshot of the members, then every later event, numbered. A slow subscriber is told how many events it missed
    /// and gets a new snapshot; it slows nothing down. Earlier events are only reflected in the snapshot: to receive
    /// those from the start on, use [`start_subscribed`](crate::ClusterBuilder::start_subscribed).
    ///
    /// Act on a failure, and not on a suspicion. Packet loss, a dead path or a healed partition can cause suspicions,
    /// which are then refuted.
    ///
    /// A node that loses most packets stays a member as long as one of the nodes that monitor it hears it. A node whose
    /// network comes and goes fails and returns each time. So give requests a timeout, and try another member.
    #[must_use]
    pub fn subscribe(&self) -> Events {
        self.0.held.registry.subscribe()
    }

    pub(super) fn member_changes(&self) -> MemberChanges {
        MemberChanges::new(self.0.held.registry.clone())
    }

    /// Waits until there are at least `count` live members, including this node, and its first join is not pending.
    /// Returns `false` if the node has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn wait_for(&self, count: usize) -> bool {
        self.wait_until(|members| members.len() >= count).await
    }

    /// Waits until a condition holds for the live members, and this node's first join is not pending. Returns `false` if
    /// the node has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn wait_until(&self, holds: impl Fn(&[MemberInfo]) -> bool) -> bool {
        let (mut events, mut silent) = (self.subscribe(), self.0.held.registry.silent_changes());
        loop {
            let mut members = self.members();
            members.retain(|member| member.state.is_live());
            if holds(&members) {
                if !self.0.held.first_join.is_pending() {
                    return true;
                }
                if !self.0.held.first_join.over().await {
                    return false;
                }
                continue;
            }
            // Any event wakes it, because the condition may also read round-trip times or the node.
            let has_ended = tokio::select! {
                biased;
                delivery = events.recv() => delivery.is_none(),
                Some(_) = silent.recv() => false,
            };
            if has_ended {
                return false;
            }
        }
    }
}

/// # Assigning keys to members
impl Cluster {
    /// Assigns keys to the live members, including those that are [away](cluster_types::State::Away) for a moment, in
    /// proportion to the weight of each (0 for none). A member's zone is the value of `zone` in its metadata; a member
    /// with `place` in its metadata takes the place of another one. All nodes that
    /// know the same members agree. A node that other members only tell of owns no key until there is proof of it.
    /// Keep weights small: a lookup takes time in proportion to their sum.
    ///
    /// Keys move without their data, so this suits caches. For stored data, use the crate `cluster-replicas`.
    ///
    /// No key has an owner while this node's first join is pending. A node that has nobody to join is a cluster of its own.
    ///
    /// A restarted member keeps its keys, by the metadata of its former process, until its own has arrived.
    #[must_use]
    pub fn placement(&self, weight: impl Fn(&MemberInfo) -> u32) -> Placement {
        let members = if self.0.held.first_join.is_pending() { Vec::new() } else { self.members() };
        placement_of(by_place(members), weight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_gossip::{SharedNodeRegistry, Statement};
    use cluster_types::{Claim, Facts, Incarnation, Instant, Life, Metadata, State};
    use futures_util::FutureExt;

    /// A registry that hears of members, and a watch of those whose role is not "spare".
    struct Scene {
        registry: SharedNodeRegistry,
        heard: u64,
        watch: Watch,
    }

    impl Scene {
        fn new() -> Self {
            let registry = SharedNodeRegistry::new("me".parse().unwrap());
            let filter = by_own_metadata(|member| member.metadata.value("role") != Some("spare"));
            let watch = Watch::new(Some(MemberChanges::new(registry.clone())), filter);
            Self { registry, heard: 0, watch }
        }

        fn claim(&mut self, node: &str, life: u32, state: State) -> Claim {
            self.heard += 1;
            Claim {
                node: node.parse().unwrap(),
                life: Life::new(1, life),
                incarnation: Incarnation::from_raw(self.heard),
                state,
                meta_version: self.heard as u32,
                addr: "10.0.0.1:1".parse().unwrap(),
                facts: Facts::NONE,
            }
        }

        fn hear(&mut self, node: &str, life: u32, state: State, role: &str) {
            let claim = self.claim(node, life, state);
            let metadata = Metadata::new([("role".to_owned(), role.to_owned())]).unwrap();
            let member = Arc::new(Member::new(claim, Instant::ORIGIN).with_metadata(metadata));
            let statement = Statement { member, evidence: None, withdraws: false };
            self.registry.apply(Instant::ORIGIN, statement);
        }

        /// All changes up to now, in words.
        fn changes(&mut self) -> String {
            let mut words = Vec::new();
            while let Some(change) = self.watch.next().now_or_never() {
                let change = change.expect("it goes on");
                let word = match change {
                    Change::Up(_) => "up",
                    Change::Updated(_) => "updated",
                    Change::Down(_) => "down",
                };
                words.push(format!("{} {word}", change.member().node));
            }
            words.join(", ")
        }
    }

    #[test]
    fn ups_and_downs_are_those_of_the_live_set() {
        let mut scene = Scene::new();
        scene.hear("a", 1, State::Alive, "store");
        assert_eq!(scene.changes(), "a up", "it was there before");
        scene.hear("b", 1, State::Suspect, "store");
        scene.hear("a", 1, State::Suspect, "store");
        scene.hear("a", 1, State::Alive, "store");
        assert_eq!(scene.changes(), "b up", "a suspicion is no end");
        scene.hear("a", 1, State::Alive, "cache");
        scene.hear("b", 1, State::Failed, "store");
        assert_eq!(scene.changes(), "a updated, b down");
        scene.hear("a", 2, State::Alive, "cache");
        assert_eq!(scene.changes(), "a down, a up", "another process");
        scene.hear("a", 2, State::Alive, "spare");
        scene.hear("c", 1, State::Alive, "spare");
        assert_eq!(scene.changes(), "a down", "it is not looked at any more");
        scene.hear("c", 1, State::Alive, "store");
        scene.hear("b", 1, State::Alive, "store");
        scene.hear("c", 1, State::Left, "store");
        assert_eq!(scene.changes(), "c up, b up, c down");
        assert_eq!(scene.watch.members().map(|member| member.node.as_str()).collect::<Vec<_>>(), ["b"]);
        scene.registry.close();
        assert_eq!(scene.watch.next().now_or_never(), Some(None));
    }

    /// Metadata arrives later, and may be the same as before.
    #[test]
    fn a_restarted_member_comes_up_when_its_metadata_arrives_and_matches() {
        for (role, then) in [("store", "a up"), ("cache", "a up"), ("spare", "")] {
            let mut scene = Scene::new();
            scene.hear("a", 1, State::Alive, "store");
            assert_eq!(scene.changes(), "a up");
            let back = scene.claim("a", 2, State::Alive);
            scene.registry.apply(Instant::ORIGIN, Statement::about(back, Instant::ORIGIN, None));
            assert_eq!(scene.changes(), "a down", "another process");
            scene.hear("a", 2, State::Alive, role);
            assert_eq!(scene.changes(), then, "{role}");
            assert!(scene.watch.members().all(|member| member.metadata.value("role") == Some(role)));
        }
    }

    /// Even if so much happens that events are lost, the outcome is reported.
    #[test]
    fn a_lagging_watcher_is_told_the_net_change_of_every_member() {
        let mut scene = Scene::new();
        for node in ["stays", "goes", "comes back"] {
            scene.hear(&node.replace(' ', "-"), 1, State::Alive, "store");
        }
        assert_eq!(scene.changes(), "stays up, goes up, comes-back up");
        scene.hear("goes", 1, State::Failed, "store");
        scene.hear("comes-back", 2, State::Alive, "store");
        for n in 0..10_000 {
            scene.hear("noisy", n, State::Alive, "store");
        }
        assert!(scene.registry.forget(Instant::ORIGIN, &"goes".parse().unwrap()).is_some());
        assert_eq!(scene.changes(), "goes down, comes-back down, comes-back up, noisy up");
    }
}
