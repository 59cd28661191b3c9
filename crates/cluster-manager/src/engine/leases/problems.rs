//! The state of a node's voters, and what is wrong with it in words. `docs/operations/voters.md` has the steps for each
//! advice.

use std::collections::BTreeSet;

use cluster_gossip::Swim;
use cluster_lease::{Abstention, Lease, Roster};
use cluster_types::{Instant, NodeId};

use crate::problem::{Problem, ProblemKind as Kind};
use crate::report::health::Quorum;

/// `None` if the node has nothing to do with leases.
pub(super) fn quorum(now: Instant, lease: &Lease, swim: &Swim) -> Option<Quorum> {
    let view = Some(lease.view()).filter(|view| view.takes_part())?;
    let voters = lease.in_force().or(lease.wish()).into_iter().flat_map(Roster::voters).cloned();
    let is_gone = |voter: &NodeId| swim.member(voter).is_some_and(|member| !member.state().is_live());
    // Before the first election nobody votes, and only those that stay away hold it up.
    let answers = |voter: &NodeId| if view.era().is_some() { view.is_voting(now, voter) } else { view.hears(voter) };
    let (answering, missing) = voters.partition(|voter| answers(voter) && !view.cannot_write(voter) && !is_gone(voter));
    let mut quorum = Quorum { in_force: lease.in_force().cloned(), answering, missing, ..Quorum::default() };
    quorum.is_catching_up = match view.abstention(now) {
        _ if view.cannot_write(&swim.own().node) => true,
        Some(Abstention::Starting(_)) => true,
        // Without a majority there is no term to protect, and a start in order has to go on.
        Some(Abstention::Unconfirmed | Abstention::Unsaved) => quorum.has_majority(),
        _ => false,
    };
    Some(quorum)
}

/// Empty if all is well, or if the node has nothing to do with leases.
pub(super) fn problems(now: Instant, lease: &Lease, swim: &Swim) -> Vec<Problem> {
    let Some(quorum) = quorum(now, lease, swim) else { return Vec::new() };
    let mut problems = Vec::from_iter(abstention(now, lease));
    problems.extend(lost_majority(now, lease, &quorum));
    problems.extend(rosters(lease, &quorum, &swim.own().node));
    let named = lease.in_force().or(lease.wish());
    for (roster, voter) in named.iter().flat_map(|roster| roster.voters().iter().map(move |voter| (roster, voter))) {
        let is_gone = swim.member(voter).is_some_and(|member| !member.state().is_live());
        if is_gone || !lease.reaches(now, voter) {
            problems.push(Kind::VOTER_MISSING.with(why_absent(voter, roster, swim, quorum.has_majority())));
        } else if lease.view().cannot_write(voter) {
            problems.push(Kind::STATE_UNWRITABLE.with(format!(
                "voter {voter} cannot write its state file, so it counts as missing: check its disk, and restart no \
                 other voter until then"
            )));
        }
    }
    let term = swim.config().budget.total();
    problems.extend(lease.view().era().filter(|era| era.longest < term).map(|era| {
        Kind::LEASE_SHORT.with(format!(
            "leases last {:.1?}, less than this node's failure timeout of {term:.1?}: give all voters the same profile",
            era.longest
        ))
    }));
    problems
}

fn abstention(now: Instant, lease: &Lease) -> Option<Problem> {
    match lease.view().abstention(now)? {
        Abstention::Starting(until) => Some(Kind::VOTER_STARTING.with(format!(
            "this voter has just started, and votes in {:.1?}: restart no other voter until then",
            until.since(now)
        ))),
        Abstention::Unconfirmed => Some(Kind::VOTER_UNCONFIRMED.with(format!(
            "this voter does not vote: it was given the roster {}, and cannot tell whether {} is still in force; let it \
             reach the other voters of both",
            lease.wish()?,
            lease.in_force()?
        ))),
        _ => None,
    }
}

fn lost_majority(now: Instant, lease: &Lease, quorum: &Quorum) -> Option<Problem> {
    let roster = quorum.in_force.as_ref().filter(|_| !quorum.has_majority())?;
    let list = |voters: &[&NodeId]| Vec::from_iter(voters.iter().map(|voter| voter.as_str())).join(",");
    let is_silent = |voter: &&NodeId| !lease.reaches(now, voter) && !lease.view().hears(voter);
    let silent = Vec::from_iter(quorum.missing.iter().filter(is_silent));
    let pledges = Vec::from_iter(lease.view().pledges().map(|(_, pledge)| pledge));
    let involved = BTreeSet::from_iter(pledges.iter().flat_map(|pledge| pledge.voters()).chain(&quorum.missing));
    let stopped = list(&Vec::from_iter(involved.into_iter().filter(is_silent)));
    let stopped = if stopped.is_empty() { stopped } else { format!(" --stopped {stopped}") };
    let recover = format!("start the new voters, and run `cluster recover NEW_ROSTER{stopped}` on one of them");
    let advice = if roster.voters().len() - silent.len() < roster.majority() {
        Kind::MAJORITY_LOST.with(format!("bring them back or, if they have stopped for good, {recover}"))
    } else if pledges.iter().any(|pledge| *pledge != pledges[0]) {
        Kind::MAJORITY_LOST.with(format!("they have accepted different next rosters, so {recover}"))
    } else if let Some(next) = pledges.first() {
        Kind::NO_QUORUM.with(format!("the roster is changing to {next}, which waits for the running terms to end"))
    } else {
        Kind::NO_QUORUM.with("if that lasts, see their health")
    };
    let missing = list(&Vec::from_iter(&quorum.missing));
    Some(advice.kind.with(format!(
        "no majority of the roster {roster} votes, so locks and shards wait: votes of {missing} are missing; {advice}"
    )))
}

fn rosters(lease: &Lease, quorum: &Quorum, own: &NodeId) -> Vec<Problem> {
    let mut problems = Vec::from_iter(lease.view().strangers().map(|(node, theirs)| match lease.rival() {
        Some(_) => Kind::ROSTER_CONFLICT.with(format!(
            "another roster, {theirs}, came into force at {node}, so this node neither votes nor leads: restart the \
             voters of the wrong roster with the right one and without their state files"
        )),
        None => Kind::ROSTER_CONFLICT.with(format!(
            "{node} follows the roster {theirs}, which was formed separately, and is ignored: restart it with this cluster's \
             roster and without its state file"
        )),
    }));
    let Some(wish) = lease.wish() else {
        let words = "no roster is in force at the members that this node knows, so locks and shards wait: if that \
                     lasts, start three or five members with the same roster";
        problems.extend(lease.in_force().is_none().then(|| Kind::NO_ROSTER.with(words)));
        return problems;
    };
    if !wish.contains(own) {
        problems.push(Kind::ROSTER_MISMATCH.with(format!(
            "the roster {wish} lacks this node, so it does not vote and is never in good standing: add {own} to the \
             roster, or give this node none"
        )));
    }
    problems.extend(lease.differing().map(|(node, theirs)| {
        Kind::ROSTER_MISMATCH.with(format!("{node} has the roster {theirs}, and this node has {wish}: give all voters the same roster, and other members none"))
    }));
    match lease.in_force() {
        Some(roster) if roster == wish => {}
        Some(roster) => problems.push(Kind::ROSTER_MISMATCH.with(format!(
            "this node was given the roster {wish}, but {roster} is in force: if its setting is out of date, give it \
             {roster} or no roster; to change the roster, start the voters of {wish} with state files, and give that \
             roster to them and to a majority of {roster}"
        ))),
        None => problems.push(Kind::NO_ROSTER.with(format!(
            "the roster {wish} is not in force yet, so no node leads: all its voters must meet once and agree to it{}",
            without_the_missing(quorum, own)
        ))),
    }
    problems
}

/// The way to a first election if some voters will never come. A minority is not told: it may be cut off from
/// voters that elect leaders.
fn without_the_missing(quorum: &Quorum, own: &NodeId) -> String {
    if quorum.missing.is_empty() || quorum.answering.len() <= quorum.missing.len() || !quorum.answering.contains(own) {
        return String::new();
    }
    let list = |voters: &[NodeId]| Vec::from_iter(voters.iter().map(NodeId::as_str)).join(",");
    let present = list(&quorum.answering);
    let missing = list(&quorum.missing);
    format!("; only if the missing ones have stopped for good, run `cluster recover {present} --stopped {missing}`")
}

fn why_absent(voter: &NodeId, roster: &Roster, swim: &Swim, has_majority: bool) -> String {
    let Some(member) = swim.member(voter) else {
        return format!("voter {voter} is not a member of this cluster: start it, or correct the roster {roster}");
    };
    let replace = if has_majority { ", or replace it in the roster" } else { "" };
    format!("voter {voter} ({}) does not answer: bring it back{replace}", member.state().as_str())
}
