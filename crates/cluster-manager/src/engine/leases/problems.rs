//! What is wrong with a node's roster, in words.

use cluster_failure::lease::{Lease, Roster};
use cluster_gossip::Swim;
use cluster_types::{Instant, NodeId};

use super::LEASES;

/// Empty if all is well, or if the node has no roster.
pub(super) fn problems(now: Instant, lease: &Lease, swim: &Swim) -> Vec<String> {
    let Some(wish) = lease.wish() else { return Vec::new() };
    let own = &swim.own().node;
    let mut problems = Vec::new();
    if !wish.contains(own) {
        problems.push(format!(
            "the roster {wish} lacks this node, so it cannot lead and is never in good standing: add {own} to the \
             roster, or give this node none"
        ));
    }
    if let Some((node, theirs)) = lease.rival() {
        problems.push(format!(
            "another roster, {theirs}, came into force at {node}, so no node leads: give all nodes the same roster"
        ));
    }
    problems.extend(lease.differing().map(|(node, theirs)| {
        format!("{node} has the roster {theirs}, and this node has {wish}: give all nodes the same roster")
    }));
    match lease.in_force() {
        Some(roster) if roster == wish => {}
        Some(roster) => problems.push(format!(
            "the roster {wish} is not in force yet, {roster} is: give it to all its voters and to a majority of the \
             present ones"
        )),
        None => problems.push(format!(
            "the roster {wish} is not in force yet, so no node leads: all its voters must meet once and agree to it"
        )),
    }
    let absent = wish.voters().iter().filter(|voter| !lease.reaches(now, voter));
    problems.extend(absent.map(|voter| why_absent(voter, wish, swim)));
    problems
}

fn why_absent(voter: &NodeId, roster: &Roster, swim: &Swim) -> String {
    match swim.member(voter) {
        None => format!("voter {voter} is not a member of this cluster: start it, or correct the roster {roster}"),
        Some(member) if !member.claim.facts.features().has(LEASES) => {
            format!("voter {voter} runs a version without leases: upgrade it")
        }
        Some(member) => {
            let state = member.state().as_str();
            format!("voter {voter} ({state}) does not answer: bring it back, or replace it in the roster")
        }
    }
}
