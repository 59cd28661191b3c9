//! Changing the record of a member: what follows from the change, how it is gossiped, and how it is published.

use std::sync::Arc;

use cluster_sites::planted;
use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Evidence, Instant, Member, Metadata, NodeId, State};

use super::Members;
use crate::broadcast::Rank;
use crate::registry::Statement;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::output::Output;

/// The metadata key that names a failure domain.
pub const ZONE_KEY: &str = "zone";

impl Members<'_> {
    /// Replaces the record `before` with a claim that supersedes it, and gossips the change.
    pub(crate) fn adopt(&mut self, now: Instant, claim: Claim, before: Option<&Member>) {
        let node = claim.node.clone();
        let state = claim.state;
        self.adopt_quietly(now, claim, before);
        // A suspicion is gossiped as its votes.
        if state != State::Suspect {
            let rank = if state.is_leave() { Rank::Leave } else { Rank::Membership };
            self.gossip().queue_claim(rank, node);
        }
        // If it had been suspected for long, verdicts may be moments away, and the refutation has to overtake them.
        let is_late = |before: &Member| now.since(before.since) >= self.shared.config.budget.total() / 4;
        if state == State::Alive && before.is_some_and(|before| before.state() == State::Suspect && is_late(before)) {
            self.gossip().raise_urgency(Urgency::Repeat);
            self.gossip().speed_up(now);
        }
    }

    /// As [`adopt`](Self::adopt), but the change is not queued for gossip.
    pub(crate) fn adopt_quietly(&mut self, now: Instant, claim: Claim, before: Option<&Member>) {
        let urgency = self.urgency_of(before.map(Member::state), claim.state);
        self.gossip().raise_urgency(urgency);
        self.set_record(now, claim, before);
    }

    /// Adds one of many new members. Comparisons of views pass them on together.
    pub(crate) fn adopt_in_surge(&mut self, now: Instant, claim: Claim) {
        self.set_record(now, claim, None);
        self.shared.timers.sync_soon(now, &mut self.shared.draws);
        for (node, incarnation) in self.shared.surge.take_gossiped() {
            let held = self.shared.view.claim(&node);
            if held.is_some_and(|held| held.state == State::Alive && held.incarnation == incarnation) {
                self.gossip().unqueue_claim(node);
            }
        }
    }

    /// Replaces a record, and everything that depends on it.
    pub(crate) fn set_record(&mut self, now: Instant, claim: Claim, before: Option<&Member>) {
        let node = claim.node.clone();
        let Claim { state, life, meta_version: version, .. } = claim;
        tracing::debug!(peer = %node, %state, incarnation = claim.incarnation.get(), "member updated");
        let same_life = before.filter(|before| before.claim.life == life);
        let since = same_life.filter(|before| before.state() == state).map_or(now, |before| before.since);
        let mut member = Member::new(claim, since);
        if let Some(before) = same_life {
            member.metadata = before.metadata.clone();
            member.metadata_arrived = before.metadata_arrived && before.claim.meta_version == version;
        }
        let zone = member.metadata.value(ZONE_KEY).unwrap_or_default().to_owned();
        if let Some(known) = self.shared.view.get_mut(&node).filter(|_| state == State::Suspect) {
            // Its silence matters from now on. It counts from the last known sign of life, not from the suspicion.
            known.ensure_contact();
        }
        self.shared.quorum.note_record(now, &member.claim, before);
        // Unless its kernel confirmed a verdict, it may just as well be this node that is isolated.
        if state == State::Failed && self.shared.assessment(now, &node).and_then(|it| it.ended_at()).is_none() {
            let was_present = before.is_some_and(|before| before.state().keeps_its_place());
            self.shared.quorum.note_missing(now, &node, was_present, self.shared.config.gossip_interval / 2);
        }
        let member = Arc::new(member);
        self.shared.view.set(Arc::clone(&member), now + self.shared.config.reap_after);
        self.update_evidence(now, &member.claim, before);
        if state == State::Suspect {
            self.gossip().unqueue_claim(node.clone());
            self.shared.timers.judge_soon(now);
        }
        self.replan(now, &node, state, &zone);
        if (!state.is_live() && !member.metadata_arrived) || (state != State::Alive && self.shared.unproven.has(&node))
        {
            self.state.down_members.ask_soon(now);
        }
        if state == State::Away {
            let due_back = now + member.claim.facts.returns_within().unwrap_or_default();
            self.state.away_until.insert(node.clone(), due_back);
        } else {
            self.state.away_until.remove(&node);
        }
        if state == State::Failed && self.shared.links.has(&node) {
            self.shared.outbox.emit(Output::Disconnect { node: node.clone() });
        }
        if state == State::Alive && same_life.is_some_and(|before| before.state() == State::Failed) {
            reachable!(sites::MERGED);
            self.state.merge.note_return(now, node);
        }
    }

    /// Drops the evidence that the new claim makes obsolete. A refutation also counts as a sign of life.
    fn update_evidence(&mut self, now: Instant, after: &Claim, before: Option<&Member>) {
        let Claim { ref node, state, incarnation, .. } = *after;
        let same_life = before.filter(|before| before.claim.life == after.life);
        let new_incarnation = before.is_some_and(|before| before.claim.incarnation != incarnation);
        sometimes!(
            sites::REFUTATION_BELIEVED,
            new_incarnation
                && state == State::Alive
                && same_life.is_some_and(|before| before.state() == State::Suspect)
        );
        if let Some(contact) = self.shared.view.contact_mut(node) {
            if before.is_some_and(|before| before.claim.incarnation < incarnation) && state == State::Alive {
                contact.note_refutation(now, self.shared.config.budget.period());
            }
            if new_incarnation || state != State::Suspect {
                contact.suspicion.clear();
            }
            if same_life.is_none() {
                contact.heartbeat = None;
                contact.unhealthy = false;
                contact.finding = None;
            }
        }
        if same_life.is_none() {
            // What a kernel says about the former process must not count against this one.
            self.shared.exits.cancel(node);
        }
        if new_incarnation || state != State::Suspect {
            self.gossip().unqueue_votes(node);
        }
    }

    /// Probes a member while it is live, and stops waiting for it when it is not.
    fn replan(&mut self, now: Instant, node: &NodeId, state: State, zone: &str) {
        self.shared.plan.set_impaired(now, node, state == State::Suspect && !self.shared.isolation.is_unshared(node));
        if state.is_live() {
            if !(planted!(RingMissesMember) && node.as_str().ends_with(['0', '2', '4', '6', '8'])) {
                self.shared.plan.insert(now, node, zone);
            }
        } else {
            self.shared.plan.remove(now, node);
            self.shared.links.forget_failed_dial(node);
            self.prober().forget_rounds(now, node);
            self.shared.exits.cancel(node);
            // Members that have left or died will not acknowledge anything.
            if let Some(leave) = &mut self.shared.leaving {
                if state.is_leave() { leave.note_acked(node) } else { leave.stop_waiting_for(node) }
            }
        }
    }

    /// Stores a member's metadata; returns whether it was missing.
    pub(crate) fn store_metadata(&mut self, now: Instant, node: &NodeId, metadata: Metadata) -> bool {
        let Some(known) = self.shared.view.get(node).filter(|known| !known.member.metadata_arrived) else {
            return false;
        };
        let member = Arc::new(Member::clone(&known.member).with_metadata(metadata));
        self.shared.view.set(Arc::clone(&member), now + self.shared.config.reap_after);
        if member.state().is_live() {
            self.shared.plan.insert(now, node, member.metadata.value(ZONE_KEY).unwrap_or_default());
            self.state.metadata_fetches.ask_soon(now, &self.shared.view);
        }
        true
    }

    /// Publishes the record of a member to the registry.
    pub(crate) fn publish(&mut self, now: Instant, node: &NodeId) {
        self.publish_with(now, node, None, false);
    }

    /// `withdraws` if the record takes back something that this node has published before.
    pub(crate) fn publish_with(&mut self, now: Instant, node: &NodeId, evidence: Option<Evidence>, withdraws: bool) {
        if self.state.metadata_fetches.delays_publishing(now, node, &self.shared.view) {
            return;
        }
        let Some(known) = self.shared.view.get(node) else { return };
        // An unproven member that has failed is listed, so that it can be forgotten; but not on an unshared verdict.
        if self.shared.unproven.hides(node)
            && (known.state().keeps_its_place() || self.shared.isolation.is_unshared(node))
        {
            return;
        }
        let evidence = match known.state() {
            State::Suspect | State::Failed => evidence.or_else(|| Some(self.shared.assessment(now, node)?.evidence())),
            State::Alive | State::Away | State::Left => None,
        };
        let mut member = Arc::clone(&known.member);
        if known.state() == State::Failed && self.shared.unproven.has(node) {
            Arc::make_mut(&mut member).is_proven = false;
        }
        let statement = Statement { member, evidence, withdraws };
        self.shared.outbox.emit(Output::Publish(statement));
    }

    /// Whether the news of a change can wait for the tick.
    fn urgency_of(&self, before: Option<State>, after: State) -> Urgency {
        match (before, after) {
            (_, State::Away | State::Left) if planted!(StarvedLeave) => Urgency::NextTick,
            (_, State::Away | State::Left) => Urgency::AllLinks,
            (_, State::Failed)
            | (None | Some(State::Suspect | State::Away | State::Failed | State::Left), State::Alive) => {
                Urgency::Fanout
            }
            _ => Urgency::NextTick,
        }
    }
}
