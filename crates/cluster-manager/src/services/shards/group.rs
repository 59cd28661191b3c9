//! The state of a group of shards, put together from its members' announcements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cluster_types::NodeId;

use super::arbiter::members_without_voters;
use super::{Announcement, PREFIX, drained, shard_of};
use crate::problem::{Problem, ProblemKind as Kind};
use crate::services::leading::{Followed, Leading};

/// A group of shards. Every member knows all groups, whether it serves them or not.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardGroup {
    /// Its name.
    pub name: String,
    /// The number of its shards. If members disagree, it is that of the member that serves most.
    pub count: usize,
    /// How many of them no member serves.
    pub unowned: usize,
    /// The members that serve it, by name.
    pub members: Vec<ShardMember>,
    /// What is wrong.
    pub problems: Vec<Problem>,
}

/// One member's part in a [`ShardGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardMember {
    /// The member.
    pub node: NodeId,
    /// Its weight; 0 while it gives its shards away.
    pub weight: u32,
    /// How many shards it serves.
    pub owned: usize,
    /// How many it has handed over since its start.
    pub moves: u64,
    /// The shards that it serves, in ascending order.
    pub shards: Vec<u32>,
    /// Whether it is [drained](crate::cluster::ThisNode::set_drained).
    pub is_drained: bool,
    /// Why it cannot serve a shard, in words.
    pub problem: Option<String>,
}

impl ShardGroup {
    /// The shard of a key.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        shard_of(key.as_ref(), self.count as u32)
    }

    fn unserved(Followed { name, count, has_waiting_server }: &Followed) -> Self {
        let advice = match has_waiting_server.load(Ordering::Relaxed) {
            true => "this node's other problems say what it waits for",
            false => "start one of its servers",
        };
        let problem = Kind::SHARDS_UNSERVED.with(format!("no member serves the group {name:?}: {advice}"));
        let count = *count as usize;
        Self { name: name.clone(), count, unowned: count, members: Vec::new(), problems: vec![problem] }
    }

    /// The part of one member.
    #[must_use]
    pub fn member(&self, node: &str) -> Option<&ShardMember> {
        self.members.iter().find(|member| member.node.as_str() == node)
    }
}

pub(crate) fn groups(leading: &Leading) -> Vec<ShardGroup> {
    let mut by_name = BTreeMap::<String, Vec<(NodeId, Announcement)>>::new();
    for entry in leading.directory.keys().scan(PREFIX) {
        let name = entry.key[PREFIX.len()..].trim_end_matches('\0').to_owned();
        by_name.entry(name).or_default().extend(Announcement::decode(&entry.value).map(|said| (entry.node, said)));
    }
    for (name, all) in &mut by_name {
        let Some(mut holders) = leading.holders(name) else { break };
        holders.extend(members_without_voters(leading, name));
        all.iter_mut().filter(|(node, _)| !holders.contains(node)).for_each(|(_, said)| disown(said));
    }
    let drained = drained(leading);
    let mut groups = Vec::from_iter(by_name.into_iter().filter_map(|(name, all)| {
        let has_voters = members_without_voters(leading, &name).is_empty();
        group(name, &all, &drained, has_voters)
    }));
    for followed in leading.servers.followed() {
        if let Err(index) = groups.binary_search_by(|group| group.name.cmp(&followed.name)) {
            groups.insert(index, ShardGroup::unserved(&followed));
        }
    }
    groups
}

/// A member whose application hangs loses its leases, but cannot withdraw its announcement.
fn disown(said: &mut Announcement) {
    if let [first, rest @ ..] = &std::mem::take(&mut said.owned)[..] {
        said.problem = Some(format!(
            "it announces shard {first} and {} more, but has no lease from this voter: if that lasts, see whether its \
             application hangs or it is cut off",
            rest.len()
        ));
    }
}

fn group(name: String, all: &[(NodeId, Announcement)], drained: &[NodeId], has_voters: bool) -> Option<ShardGroup> {
    let (largest, layout) = all.iter().max_by_key(|(_, said)| said.owned.len())?;
    let agrees = |said: &Announcement| (said.version, said.count) == (layout.version, layout.count);
    let agreeing = || all.iter().map(|(_, said)| said).filter(|said| agrees(said));
    let count = layout.count as usize;
    let unowned = count - BTreeSet::from_iter(agreeing().flat_map(|said| &said.owned)).len();
    let disagreement = all.iter().find(|(_, said)| !agrees(said)).map(|(node, said)| {
        Kind::SHARD_COUNT_MISMATCH.with(format!(
            "{node} divides the group {name:?} into {} shards, and {largest} into {count}, so only one of them can \
             serve: give all members the same number",
            said.count
        ))
    });
    let lack = if agreeing().all(|said| said.weight == 0) {
        let advice = match all.iter().find(|(node, _)| drained.contains(node)) {
            Some((node, _)) => format!("{node} is drained, so start another server, or run `cluster undrain` there"),
            None => "let one serve it with a weight above 0, or see the health of those that should".to_owned(),
        };
        Some(Kind::SHARDS_UNSERVED.with(format!("no member takes shards of the group {name:?}: {advice}")))
    } else {
        // A member that knows the cause is quoted below.
        let is_explained = all.iter().any(|(_, said)| said.problem.is_some());
        let advice = match (is_explained, has_voters) {
            (true, _) => "",
            (false, true) => ": if that lasts, see the health of its members and of the voters",
            (false, false) => ": if that lasts, see the health of its members",
        };
        (unowned > 0).then(|| {
            Kind::SHARDS_UNOWNED
                .with(format!("{unowned} of {count} shards of the group {name:?} have no owner{advice}"))
        })
    };
    // The member that serves least is more likely the cause than those that stand in for it.
    let failing = all.iter().filter(|(_, said)| said.problem.is_some()).min_by_key(|(_, said)| said.owned.len());
    let failure = failing.and_then(|(node, said)| {
        Some(Kind::SHARDS_FAILING.with(format!("{node}, group {name:?}: {}", said.problem.as_ref()?)))
    });
    let member = |(node, said): &(NodeId, Announcement)| ShardMember {
        node: node.clone(),
        weight: said.weight,
        owned: said.owned.len(),
        moves: said.moves,
        shards: said.owned.clone(),
        is_drained: drained.contains(node),
        problem: said.problem.clone(),
    };
    let problems = [disagreement, lack, failure].into_iter().flatten().collect();
    Some(ShardGroup { name, count, unowned, members: all.iter().map(member).collect(), problems })
}
