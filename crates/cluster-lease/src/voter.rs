//! The voter: it grants each name to one process at a time. All grants of a process last as long as its session, which
//! each of its questions renews.

mod endorsements;
mod floors;
mod queues;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use cluster_sites::planted;
use cluster_types::{Instant, Life, NodeId};

use crate::agenda::{Agenda, Changes};
use crate::config::LeaseConfig;
use crate::journal::{Journal, Outcome};
use crate::limits::NAMES_MAX;
use crate::message::{Ack, Ask, Claim, Name, Stamp, Vote};
use crate::packet::{Packet, Remark, Ticket};
use crate::part::Part;
use endorsements::{Endorsement, Endorsements};
use floors::Floors;
use queues::Queues;

/// Leaves room for names whose release is late.
const NAMES_PER_SESSION_MAX: usize = 4 * NAMES_MAX;

/// Beyond this many sessions, only voters get a new one.
const SESSIONS_MAX: usize = 16_384;

/// A session that has ended is remembered for this many durations of a grant, so that its late questions are ignored.
const REMEMBERED_TERMS: u32 = 100;

/// One run of a node.
type Process = (NodeId, Life);

/// What a voter has promised.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Voter {
    life: Life,
    config: LeaseConfig,
    sessions: BTreeMap<Process, Session>,
    /// When each session lapses or, if it has, is forgotten.
    expiries: Agenda<Process>,
    endorsements: Endorsements,
    grants: BTreeMap<Name, Grant>,
    pub(crate) floors: Floors,
    queues: Queues,
    changes: Changes,
    pub(crate) journal: Journal,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Session {
    /// Earlier questions are ignored, so that a late claim cannot undo a release.
    last: Stamp,
    /// The first question since which no grant was taken away; `None` if there has been none since.
    run: Option<Stamp>,
    /// `None` once it has lapsed.
    until: Option<Instant>,
    names: BTreeSet<Name>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Grant {
    holder: Process,
    token: u64,
    is_held: bool,
    fast_failover: bool,
}

/// What the voter may grant to one asker now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Zero if nothing.
    pub(crate) term: Duration,
    pub(crate) ceiling: u64,
    /// The asker's bit in the roster; 0 if it does not vote.
    pub(crate) bit: u16,
}

impl Voter {
    pub(crate) fn new(life: Life, config: LeaseConfig) -> Self {
        Self {
            life,
            config,
            sessions: BTreeMap::new(),
            expiries: Agenda::default(),
            endorsements: Endorsements::default(),
            grants: BTreeMap::new(),
            floors: Floors::default(),
            queues: Queues::new(config.renewal()),
            changes: Changes::default(),
            journal: Journal::default(),
        }
    }

    pub(crate) fn has_no_grants(&self) -> bool {
        self.grants.is_empty() && self.endorsements.is_empty()
    }

    /// The node and the token of a grant whose term is known to have begun.
    pub(crate) fn leader_of(&self, name: &str) -> Option<(&NodeId, u64)> {
        self.grants.get(name).filter(|grant| grant.is_held).map(|grant| (&grant.holder.0, grant.token))
    }

    pub(crate) fn leaders(&self) -> impl Iterator<Item = (&Name, &NodeId, u64)> {
        self.grants.iter().filter(|(_, grant)| grant.is_held).map(|(name, grant)| (name, &grant.holder.0, grant.token))
    }

    pub(crate) fn take_changes(&mut self) -> BTreeSet<Name> {
        self.changes.take(self.grants.keys())
    }

    /// The nodes whose sessions last.
    pub(crate) fn askers(&self) -> impl Iterator<Item = &NodeId> {
        self.sessions.iter().filter(|(_, session)| session.until.is_some()).map(|((node, _), _)| node)
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.expiries.next_deadline().min(self.endorsements.next_deadline()).min(self.queues.next_deadline())
    }

    pub(crate) fn poll_notices(&mut self, now: Instant) -> Option<(NodeId, Packet)> {
        self.queues.poll_notices(now).map(|(to, names)| (to, Packet::Free(names)))
    }

    /// Ends what was not renewed in time.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.endorsements.expire(now);
        while let Some(process) = self.expiries.pop(now) {
            if let Some(until) = self.sessions.get(&process).and_then(|session| session.until) {
                assert!(until <= now, "no grant expires before its time");
                self.end_session(now, &process, Outcome::Expired);
            } else if let Some(session) = self.sessions.remove(&process) {
                assert!(session.names.is_empty(), "no grant outlives its session");
            }
        }
        self.queues.expire(now);
    }

    pub(crate) fn end_session(&mut self, now: Instant, process: &Process, outcome: Outcome) {
        let Some(session) = self.sessions.get_mut(process) else { return };
        session.until = None;
        session.run = None;
        let granted = std::mem::take(&mut session.names);
        self.expiries.set(process, now + self.config.term * REMEMBERED_TERMS, ());
        self.endorsements.narrow(process, None);
        let awaited = self.queues.remove(now, process);
        granted.iter().for_each(|name| self.end_grant(now, name, true, outcome));
        granted.iter().chain(&awaited).for_each(|name| self.offer(now, name));
    }

    /// Ends the grants for which a process has chosen fast failover. Its other grants and its endorsement stay.
    pub(crate) fn end_fast_grants(&mut self, now: Instant, process: &Process) {
        let Some(session) = self.sessions.get_mut(process) else { return };
        let is_fast = |name: &&Name| self.grants.get(*name).is_some_and(|grant| grant.fast_failover);
        let names = Vec::from_iter(session.names.iter().filter(is_fast).cloned());
        if !names.is_empty() {
            // If the process still runs, it must not take the next answer for a renewal of these names.
            session.run = None;
        }
        for name in &names {
            self.end_grant(now, name, true, Outcome::Exited);
            self.offer(now, name);
        }
    }

    /// Lets others go before a process that seems to be gone.
    pub(crate) fn skip(&mut self, now: Instant, process: &Process) {
        self.queues.skip(now, process).iter().for_each(|name| self.offer(now, name));
    }

    /// Answers a question, unless a later one was answered.
    pub(crate) fn handle_ask(
        &mut self,
        now: Instant,
        from: &NodeId,
        ask: Ask,
        tickets: &[Ticket],
        limits: Limits,
    ) -> Option<Packet> {
        let asker = (from.clone(), ask.life);
        if limits.bit == 0 && self.sessions.len() >= SESSIONS_MAX && !self.sessions.contains_key(&asker) {
            return None;
        }
        let term = ask.term.min(limits.term);
        let (run, until) = self.renew(now, &asker, ask.stamp, term)?;
        let mut tickets = tickets.iter().copied();
        for claim in &ask.releases {
            self.release(now, &asker, claim);
            if let Some(ticket) = tickets.next().filter(|_| until.is_some()) {
                self.queues.set_ticket(&asker, &claim.name, ticket.number);
            }
            self.offer(now, &claim.name);
        }
        self.endorsements.narrow(&asker, ask.leaves_out);
        let wanted = ask.leaves_out.zip(until).filter(|_| !term.is_zero() && limits.bit != 0);
        let endorsement = wanted
            .map(|(leaves_out, until)| Endorsement { era: ask.era, bit: limits.bit, leaves_out, until })
            .filter(|wanted| planted!(EndorsesAnyone) || self.endorsements.allows(&asker, wanted));
        endorsement.into_iter().for_each(|endorsement| self.endorsements.insert(&asker, endorsement));
        let answers = ask.claims.into_iter().zip(tickets).filter(|_| !term.is_zero()).map(|(claim, ticket)| {
            let (vote, remark) = self.answer(now, &asker, &claim, ticket, limits.ceiling);
            ((claim, vote), remark)
        });
        let (votes, remarks) = answers.unzip();
        let ack = Ack {
            life: self.life,
            asker: ask.life,
            stamp: ask.stamp,
            run,
            term,
            floor: self.floors.highest(),
            is_endorsed: endorsement.is_some(),
            votes,
            released: ask.releases,
        };
        Some(Packet::Ack(ack, remarks))
    }

    /// Returns the session's run and end, or `None` if the question is late.
    fn renew(
        &mut self,
        now: Instant,
        asker: &Process,
        stamp: Stamp,
        term: Duration,
    ) -> Option<(Stamp, Option<Instant>)> {
        if stamp <= self.sessions.get(asker).map_or_else(Stamp::default, |session| session.last) {
            return None;
        }
        let session = self.sessions.entry(asker.clone()).or_default();
        session.last = stamp;
        if !term.is_zero() {
            session.run.get_or_insert(stamp);
            session.until = session.until.max(Some(now + term));
        }
        self.expiries.set(asker, session.until.unwrap_or(now + self.config.term * REMEMBERED_TERMS), ());
        Some((session.run.unwrap_or_default(), session.until))
    }

    fn offer(&mut self, now: Instant, name: &Name) {
        self.queues.update(now, name, !self.grants.contains_key(name));
    }

    /// Ends the asker's grant of a name, if it has this token or an earlier one.
    fn release(&mut self, now: Instant, asker: &Process, claim: &Claim) {
        let is_meant = |grant: &&Grant| grant.holder == *asker && grant.token <= claim.token;
        if let Some(grant) = self.grants.get(&claim.name).filter(is_meant) {
            // A claim that never became a term leaves the floor alone, or rivals would outbid each other for ever.
            self.end_grant(now, &claim.name, claim.is_held || grant.token < claim.token, Outcome::Released);
        }
    }

    fn end_grant(&mut self, now: Instant, name: &Name, may_be_term: bool, outcome: Outcome) {
        let Some(grant) = self.grants.remove(name) else { return };
        self.journal.note(name, &grant.holder.0, grant.token, outcome);
        if let Some(session) = self.sessions.get_mut(&grant.holder) {
            session.names.remove(name);
        }
        if may_be_term {
            self.floors.note_ended(now, name, grant.token, self.config.term);
        } else {
            self.floors.note_withdrawn(name);
        }
        self.changes.note(name);
    }

    /// The layout of the parts of this group that are granted.
    fn layout_of(&self, part: &Part<'_>) -> Option<u64> {
        let prefix = part.group_prefix();
        let (name, _) = self.grants.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded)).next()?;
        Part::of(name).filter(|granted| granted.group == part.group).map(|granted| granted.layout)
    }

    fn answer(&mut self, now: Instant, asker: &Process, claim: &Claim, ticket: Ticket, ceiling: u64) -> (Vote, Remark) {
        let name = &claim.name;
        // The release of an earlier claim may be late. That one may have been a term.
        self.release(now, asker, &Claim { name: name.clone(), token: claim.token.saturating_sub(1), is_held: true });
        self.queues.set_ticket(asker, name, ticket.number);
        let is_other_layout = !planted!(IgnoresLayouts)
            && Part::of(name).is_some_and(|part| self.layout_of(&part).is_some_and(|layout| layout != part.layout));
        let vote = if is_other_layout { Vote::Yield } else { self.vote(asker, claim, ticket, ceiling) };
        if vote != Vote::Granted {
            self.journal.note(name, &asker.0, claim.token, Outcome::Refused(vote));
        }
        self.offer(now, name);
        let holder = self.leader_of(name).filter(|_| ticket.wants_holder);
        let holder = holder.map(|(node, _)| node.clone());
        (vote, Remark { previous: self.floors.previous(name), holder, is_queued: !is_other_layout })
    }

    fn vote(&mut self, asker: &Process, claim: &Claim, ticket: Ticket, ceiling: u64) -> Vote {
        let is_reserved = self.queues.first(&claim.name).is_some_and(|first| first != asker);
        let Some(session) = self.sessions.get_mut(asker) else { return Vote::Retry };
        match self.grants.get_mut(&claim.name) {
            Some(grant) if grant.holder == *asker && grant.token == claim.token => grant.is_held |= claim.is_held,
            // Of rivals that have split the votes, the first by name goes on.
            Some(grant) if grant.is_held || grant.holder < *asker => return Vote::Yield,
            Some(_) => return Vote::Retry,
            // A former process may have granted later terms. If this one lasts, its holder claims again.
            None if ticket.voter.is_some_and(|life| life != self.life) => return Vote::Retry,
            // A term that has begun has passed the queues and the floors of a majority.
            None if !claim.is_held && is_reserved => return Vote::Yield,
            None if !claim.is_held && claim.token <= self.floors.of(&claim.name) => return Vote::Stale,
            None if claim.token > ceiling || session.names.len() >= NAMES_PER_SESSION_MAX => return Vote::Retry,
            None => {
                let grant = Grant {
                    holder: asker.clone(),
                    token: claim.token,
                    is_held: claim.is_held,
                    fast_failover: ticket.fast_failover,
                };
                assert!(session.until.is_some(), "a grant needs a session that lasts");
                let former = self.grants.insert(claim.name.clone(), grant);
                let is_new = session.names.insert(claim.name.clone());
                assert!(former.is_none() && is_new, "a name has one holder");
                self.floors.note_granted(&claim.name);
                self.journal.note(&claim.name, &asker.0, claim.token, Outcome::Granted);
            }
        }
        self.changes.note(&claim.name);
        Vote::Granted
    }
}
