//! The pure core: from the members' announcements, where to send each shard's requests and which shards this node should
//! ask for. Any of it may be wrong. That costs time or a move, because only a lease lets a node serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_manager::NodeId;
use cluster_manager::internal::shards::Announcement;
use cluster_manager::types::Seed;

use crate::assignment::{VERSION, assign};
use crate::crashes::{CrashLoop, Crashes};

/// The ticks for which a shard has no owner before a second member asks for it, and for which that one keeps asking.
const PATIENCE: u8 = 3;

/// A third of the size of a name, in each of thousands of entries.
pub(crate) type Member = Arc<NodeId>;

#[derive(Debug)]
pub(crate) struct Table {
    group: String,
    own: NodeId,
    /// Those that are not counted have neither weight nor shards here.
    members: BTreeMap<Member, Announcement>,
    /// `None` if all are.
    counted: Option<BTreeSet<NodeId>>,
    /// What the others have really said.
    uncounted: BTreeMap<NodeId, Announcement>,
    /// Those with a weight, at the last assignment.
    servers: Vec<Member>,
    is_outdated: bool,
    shards: Vec<Entry>,
    /// The shards that this node asks for in place of another member, with the ticks that are left.
    standing_in: BTreeMap<u32, u8>,
    crashes: Crashes,
    /// Whether this node is behind with its own loads. As a stand-in, it would only make a shard load twice.
    pub(crate) is_behind: bool,
    /// Rises whenever what this node should do may have changed.
    revision: u64,
}

#[derive(Debug, Clone, Default)]
struct Entry {
    assigned: Option<Member>,
    /// If that member keeps crashing, the one that would have the shard without it. It stays in the queue for the lease,
    /// ahead of each new start.
    deputy: Option<Member>,
    /// The member that last said that it serves the shard, or that a former owner named.
    owner: Option<Member>,
    /// Whether the last request there was not answered.
    is_silent: bool,
    /// How many members say that they serve it.
    announcers: u16,
    unowned_ticks: u8,
}

/// Where to send a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) to: Member,
    /// Whether the receiver should ask for the shard, because its owner does not answer.
    pub(crate) is_rescue: bool,
    /// Whether only some members are counted, so that the receiver may cease to be.
    pub(crate) is_restricted: bool,
}

impl Table {
    pub(crate) fn new(group: &str, count: u32, own: NodeId) -> Self {
        Self {
            group: group.to_owned(),
            own,
            members: BTreeMap::new(),
            counted: None,
            uncounted: BTreeMap::new(),
            servers: Vec::new(),
            is_outdated: false,
            shards: vec![Entry::default(); count as usize],
            standing_in: BTreeMap::new(),
            crashes: Crashes::default(),
            is_behind: false,
            revision: 0,
        }
    }

    fn agrees(&self, said: &Announcement) -> bool {
        said.version == VERSION && said.count as usize == self.shards.len()
    }

    pub(crate) fn handle_announcement(&mut self, node: NodeId, said: Option<Announcement>) {
        let former = self.uncounted.get(&node).or_else(|| self.members.get(&node));
        let was_server = former.is_some_and(|former| self.agrees(former) && former.weight > 0);
        if said.is_none() && was_server {
            self.crashes.handle_crash(&node);
        } else if former.is_none() && said.is_some() {
            self.crashes.handle_start(&node);
        }
        self.enter(node, said);
    }

    /// An arbiter may know better than membership who can serve. Returns whether that is news.
    pub(crate) fn count_only(&mut self, counted: Option<BTreeSet<NodeId>>) -> bool {
        if self.counted == counted {
            return false;
        }
        let was_out = !self.is_counted(&self.own);
        self.counted = counted;
        if was_out && self.is_counted(&self.own) {
            // What seemed to be crashes of the others was this node's own partition.
            self.crashes = Crashes::default();
            self.is_outdated = true;
        }
        let has_changed = |member: &&Member| self.is_counted(member) == self.uncounted.contains_key(&***member);
        for member in Vec::from_iter(self.members.keys().filter(has_changed).cloned()) {
            let said = self.uncounted.get(&*member).unwrap_or(&self.members[&member]).clone();
            self.enter(NodeId::clone(&member), Some(said));
        }
        true
    }

    pub(crate) const fn counts_all(&self) -> bool {
        self.counted.is_none()
    }

    pub(crate) fn is_counted(&self, member: &NodeId) -> bool {
        self.counted.as_ref().is_none_or(|counted| counted.contains(member))
    }

    fn enter(&mut self, node: NodeId, mut said: Option<Announcement>) {
        self.uncounted.remove(&node);
        if let Some(said) = said.as_mut().filter(|_| !self.is_counted(&node)) {
            self.uncounted.insert(node.clone(), said.clone());
            said.weight = 0;
            said.owned.clear();
        }
        let (member, former) =
            self.members.remove_entry(&node).unwrap_or_else(|| (Arc::new(node), Announcement::default()));
        let nothing = Announcement::default();
        let old = if self.agrees(&former) { &former } else { &nothing };
        let new = said.as_ref().filter(|said| self.agrees(said)).unwrap_or(&nothing);
        self.is_outdated |= old.weight != new.weight || said.is_none();
        for shard in new.owned.iter().filter(|shard| old.owned.binary_search(shard).is_err()) {
            let entry = &mut self.shards[*shard as usize];
            entry.announcers += 1;
            entry.owner = Some(Arc::clone(&member));
            entry.is_silent = false;
            entry.unowned_ticks = 0;
        }
        for shard in old.owned.iter().filter(|shard| new.owned.binary_search(shard).is_err()) {
            self.shards[*shard as usize].announcers -= 1;
            self.handle_redirect(*shard, &member, None);
        }
        self.members.extend(said.map(|said| (member, said)));
    }

    fn announcer(&self, shard: u32) -> Option<Member> {
        let serves = |said: &Announcement| self.agrees(said) && said.owned.binary_search(&shard).is_ok();
        let find = || self.members.iter().find(|(_, said)| serves(said)).map(|(member, _)| Arc::clone(member));
        (self.shards[shard as usize].announcers > 0).then(find)?
    }

    pub(crate) const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(crate) fn is_unserved(&self) -> bool {
        self.members.values().all(|said| said.owned.is_empty())
    }

    /// Takes the announcements so far into the assignment. Returns whether it has a new server.
    pub(crate) fn reassign(&mut self) -> bool {
        let serving = self.members.iter().filter(|(_, said)| self.agrees(said) && said.weight > 0);
        let servers = Vec::from_iter(serving.map(|(member, _)| Arc::clone(member)));
        let steady = Vec::from_iter(servers.iter().filter(|member| !self.is_crashing(member)).cloned());
        let mut assigned = self.assign_to(&servers).into_iter();
        let has_deputies = steady.len() < servers.len() && self.crash_loop().is_some();
        let mut deputies = self.assign_to(if has_deputies { &steady } else { &[] }).into_iter();
        for entry in &mut self.shards {
            entry.assigned = assigned.next();
            entry.deputy = deputies.next().filter(|_| entry.assigned.as_ref().is_some_and(|it| !steady.contains(it)));
            entry.owner.take_if(|_| entry.announcers == 0);
        }
        let has_newcomer = servers.iter().any(|member| self.servers.binary_search(member).is_err());
        self.servers = servers;
        self.is_outdated = false;
        self.revision += 1;
        has_newcomer
    }

    /// One of these members for each shard, or nothing if there are none.
    fn assign_to(&self, servers: &[Member]) -> Vec<Member> {
        let weights = Vec::from_iter(servers.iter().map(|member| (member.as_str(), self.members[member].weight)));
        let indices = assign(&self.group, self.shards.len() as u32, &weights);
        indices.into_iter().map(|index| Arc::clone(&servers[index])).collect()
    }

    /// A failure timeout has passed.
    pub(crate) fn tick(&mut self) {
        self.is_outdated |= self.crashes.tick();
        self.revision += u64::from(!self.standing_in.is_empty());
        self.standing_in.retain(|shard, ticks| {
            // The assigned member may fail again when it gets the shard back.
            let entry = &self.shards[*shard as usize];
            let is_serving = entry.owner.as_deref() == Some(&self.own) && entry.owner != entry.assigned;
            *ticks = if is_serving { PATIENCE } else { *ticks - 1 };
            *ticks > 0
        });
        for shard in 0..self.shards.len() as u32 {
            let entry = &mut self.shards[shard as usize];
            entry.unowned_ticks = if entry.announcers == 0 { entry.unowned_ticks.wrapping_add(1) } else { 0 };
            let round = entry.unowned_ticks / PATIENCE;
            if round > 0 && !self.is_behind && self.substitute(shard, round).is_some_and(|member| **member == self.own)
            {
                self.stand_in(shard);
            }
        }
    }

    /// All servers, in an order that spreads the shards over them.
    fn rotation(&self, shard: u32, round: u8) -> impl Iterator<Item = &Member> {
        let first = Seed::new(shard.into()).draw(0) as u32 as usize / 2 + usize::from(round);
        let (before, after) = self.servers.split_at(first.checked_rem(self.servers.len()).unwrap_or(0));
        after.iter().chain(before)
    }

    fn is_sound(&self, member: &NodeId) -> bool {
        self.members.get(member).is_some_and(|said| said.problem.is_none()) && !self.is_crashing(member)
    }

    /// Another server than the one that is expected to serve the shard. A sound one is tried first, and then each in
    /// turn, because one that hangs looks sound.
    fn substitute(&self, shard: u32, round: u8) -> Option<&Member> {
        let others = || self.rotation(shard, round).filter(|member| Some(*member) != self.expected(shard));
        others().find(|member| round > 1 || self.is_sound(member)).or_else(|| others().next())
    }

    /// The members that could take a shard that must leave this node now, best first.
    pub(crate) fn successors(&self, shard: u32, preferred: Option<&NodeId>) -> Vec<Member> {
        let others = self.rotation(shard, 0).filter(|member| ***member != self.own && self.takes_shards(member));
        let mut others = Vec::from_iter(others.cloned());
        others.sort_by_key(|member| {
            (Some(&**member) != preferred, !self.is_sound(member), Some(member) != self.assigned(shard))
        });
        others
    }

    pub(crate) fn takes_shards(&self, member: &NodeId) -> bool {
        self.members.get(member).is_some_and(|said| said.weight > 0)
    }

    /// Whether a member has crashed repeatedly, and has not stayed up for long since.
    pub(crate) fn is_crashing(&self, member: &NodeId) -> bool {
        self.crashes.is_backing_off(member)
    }

    /// The worst one. If most servers seem to be in one, it is more likely this node that was cut off again and again.
    pub(crate) fn crash_loop(&self) -> Option<CrashLoop<'_>> {
        let worst = self.crashes.loops().max_by_key(|it| it.crashes)?;
        let steady = self.members.keys().filter(|member| self.takes_shards(member) && !self.is_crashing(member));
        (self.crashes.loops().count() <= steady.count()).then_some(worst)
    }

    /// Whether another member serves shards and would take more.
    pub(crate) fn is_served_by_others(&self) -> bool {
        self.members.iter().any(|(member, said)| **member != self.own && said.weight > 0 && !said.owned.is_empty())
    }

    /// Whether another member says that it serves a shard, whether or not it is counted.
    pub(crate) fn has_other_owner(&self) -> bool {
        let counted = self.members.iter().map(|(member, said)| (&**member, said));
        counted.chain(&self.uncounted).any(|(member, said)| *member != self.own && !said.owned.is_empty())
    }

    /// Whether the assignment counts this node.
    pub(crate) fn is_server(&self) -> bool {
        self.servers.iter().any(|member| **member == self.own)
    }

    pub(crate) fn stand_in(&mut self, shard: u32) {
        self.revision += u64::from(self.standing_in.insert(shard, PATIENCE).is_none());
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn assigned(&self, shard: u32) -> Option<&Member> {
        self.shards[shard as usize].assigned.as_ref()
    }

    /// Whether any shard is meant for this node. One that it only stands in for may be served elsewhere already.
    pub(crate) fn has_share(&self) -> bool {
        let is_own = |member: &Option<Member>| member.as_deref() == Some(&self.own);
        self.shards.iter().any(|entry| is_own(&entry.assigned) || is_own(&entry.deputy))
    }

    /// The shards that this node should ask for.
    pub(crate) fn wanted(&self) -> BTreeSet<u32> {
        let Some(own) = self.servers.iter().find(|member| ***member == self.own) else { return BTreeSet::new() };
        let is_own = |entry: &Entry| entry.assigned.as_ref() == Some(own) || entry.deputy.as_ref() == Some(own);
        let assigned = (0..).zip(&self.shards).filter(|(_, entry)| is_own(entry)).map(|(shard, _)| shard);
        assigned.chain(self.standing_in.keys().copied()).collect()
    }

    pub(crate) fn owner(&self, shard: u32) -> Option<&Member> {
        self.shards[shard as usize].owner.as_ref()
    }

    pub(crate) fn expected(&self, shard: u32) -> Option<&Member> {
        let Entry { owner, deputy, assigned, .. } = &self.shards[shard as usize];
        // A redirect can name any member, and the assignment follows a change of the counted ones only after a pause.
        [owner, deputy, assigned].into_iter().flatten().find(|member| self.is_counted(member))
    }

    pub(crate) fn route(&mut self, shard: u32) -> Option<Route> {
        let is_silent = std::mem::take(&mut self.shards[shard as usize].is_silent);
        let substitute = is_silent.then(|| self.substitute(shard, 0)).flatten().filter(|it| self.is_counted(it));
        Some(Route {
            to: Arc::clone(substitute.or_else(|| self.expected(shard))?),
            is_rescue: substitute.is_some(),
            is_restricted: !self.counts_all(),
        })
    }

    /// A member does not serve a shard, and may know which does.
    pub(crate) fn handle_redirect(&mut self, shard: u32, from: &NodeId, to: Option<&NodeId>) {
        if self.expected(shard).is_some_and(|expected| **expected == *from) {
            let named = to.and_then(|to| self.members.get_key_value(to)).map(|(member, _)| Arc::clone(member));
            self.shards[shard as usize].owner = named.or_else(|| self.announcer(shard));
        }
    }

    /// A member has said that it serves a shard.
    pub(crate) fn handle_owner(&mut self, shard: u32, owner: &Member) {
        self.shards[shard as usize].owner = Some(Arc::clone(owner));
    }

    /// A member did not answer in time. If its application hangs, its lease ends while its announcement stays.
    pub(crate) fn handle_silence(&mut self, shard: u32, from: &NodeId) {
        self.shards[shard as usize].is_silent = self.expected(shard).is_some_and(|expected| **expected == *from);
    }

    /// Why a shard is not served, as far as the announcements say.
    pub(crate) fn obstacle(&self, shard: u32) -> Option<String> {
        if let Some((member, said)) = self.members.iter().find(|(_, said)| !self.agrees(said)) {
            let count = self.shards.len();
            return Some(format!("{member} divides the group into {} shards, and this node into {count}", said.count));
        }
        let Some(member) = self.expected(shard) else { return Some("no member serves the group".to_owned()) };
        self.members.get(member)?.problem.as_ref().map(|problem| format!("{member} says: {problem}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announce(table: &mut Table, node: &str, weight: u32, owned: &[u32]) {
        let mut said = Announcement::default();
        said.version = VERSION;
        said.count = 8;
        said.weight = weight;
        said.owned = owned.to_vec();
        table.handle_announcement(node.parse().unwrap(), Some(said));
        table.reassign();
    }

    fn route(table: &mut Table) -> String {
        table.route(3).map_or_else(String::new, |route| route.to.to_string())
    }

    #[test]
    fn requests_follow_the_owner_in_whichever_order_a_move_is_announced() {
        let mut table = Table::new("g", 8, "x".parse().unwrap());
        assert_eq!(route(&mut table), "");
        announce(&mut table, "a", 1, &[]);
        assert_eq!(route(&mut table), "a");
        announce(&mut table, "c", 0, &[3]);
        announce(&mut table, "b", 0, &[3]);
        announce(&mut table, "b", 0, &[]);
        assert_eq!(route(&mut table), "c");
        table.handle_announcement("c".parse().unwrap(), None);
        assert_eq!(route(&mut table), "a");
    }

    #[test]
    fn a_member_that_is_not_counted_has_no_share_and_no_shards_and_has_not_crashed() {
        let mut table = Table::new("g", 8, "a".parse().unwrap());
        announce(&mut table, "a", 1, &[]);
        announce(&mut table, "b", 1, &[3]);
        for _ in 0..3 {
            table.count_only(Some(["a".parse().unwrap()].into()));
            table.reassign();
            assert_eq!((route(&mut table).as_str(), table.wanted().len()), ("a", 8));
            table.count_only(None);
            table.reassign();
            assert!(route(&mut table) == "b" && table.wanted().len() < 8 && table.crash_loop().is_none());
        }
    }

    #[test]
    fn no_assignment_redirect_or_rescue_leads_to_a_member_that_is_not_counted() {
        for (counted, other) in [("a", "b"), ("b", "a")] {
            let mut table = Table::new("g", 8, "x".parse().unwrap());
            ["a", "b"].into_iter().for_each(|node| announce(&mut table, node, 1, &[]));
            let from: NodeId = counted.parse().unwrap();
            table.count_only(Some([from.clone()].into()));
            assert_ne!(route(&mut table), other);
            table.handle_silence(3, &from);
            assert_ne!(route(&mut table), other);
            table.reassign();
            table.handle_redirect(3, &from, Some(&other.parse().unwrap()));
            assert_eq!(route(&mut table), counted);
        }
    }

    #[test]
    fn a_node_that_is_counted_again_forgets_the_crashes_that_it_has_seen() {
        let mut table = Table::new("g", 8, "a".parse().unwrap());
        let other: NodeId = "b".parse().unwrap();
        for _ in 0..2 {
            announce(&mut table, "b", 1, &[]);
            table.handle_announcement(other.clone(), None);
        }
        table.count_only(Some([other.clone()].into()));
        assert!(table.is_crashing(&other));
        table.count_only(Some(["a".parse().unwrap(), other.clone()].into()));
        assert!(!table.is_crashing(&other));
    }

    #[test]
    fn a_node_stands_in_only_while_shards_have_no_owner() {
        let mut table = Table::new("g", 8, "a".parse().unwrap());
        ["a", "b"].into_iter().for_each(|node| announce(&mut table, node, 1, &[]));
        let own = table.wanted();
        (1..PATIENCE).for_each(|_| table.tick());
        assert!(table.wanted() == own && own.len() <= 5);
        table.tick();
        assert_eq!(table.wanted().len(), 8);
        announce(&mut table, "b", 1, &Vec::from_iter(0..8));
        (0..PATIENCE).for_each(|_| table.tick());
        assert_eq!(table.wanted(), own);
    }
}
