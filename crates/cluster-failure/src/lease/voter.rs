//! The voter: it grants each name to one process at a time. All grants of a process last as long as its session, which
//! each of its questions renews.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use super::NAMES_MAX;
use super::message::{Ack, Ask, Claim, Name, Stamp, Vote};

/// One run of a node.
type Process = (NodeId, Life);

/// What a voter has promised.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Voter {
    life: Life,
    sessions: BTreeMap<Process, Session>,
    grants: BTreeMap<Name, Grant>,
    floor: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Session {
    /// Earlier questions are ignored, so that a late claim cannot undo a release.
    last: Stamp,
    run: Stamp,
    /// `None` once it has lapsed.
    until: Option<Instant>,
    endorsed: Option<Endorsement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Endorsement {
    era: u64,
    /// The endorsed node's own bit in the roster.
    bit: u16,
    leaves_out: u16,
    until: Instant,
}

impl Endorsement {
    const fn excludes(&self, other: &Self) -> bool {
        self.era != other.era
            || self.bit == other.bit
            || self.leaves_out & other.bit != 0
            || other.leaves_out & self.bit != 0
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Grant {
    holder: Process,
    token: u64,
    is_held: bool,
}

/// What the voter may grant to one asker now.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Zero if nothing.
    pub(super) term: Duration,
    pub(super) ceiling: u64,
    /// The asker's bit in the roster.
    pub(super) bit: u16,
    /// A planted bug.
    pub(super) endorses_anyone: bool,
}

impl Voter {
    pub(super) const fn new(life: Life, floor: u64) -> Self {
        Self { life, sessions: BTreeMap::new(), grants: BTreeMap::new(), floor }
    }

    pub(super) const fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
    }

    pub(super) fn has_no_grants(&self) -> bool {
        self.grants.is_empty() && self.sessions.values().all(|session| session.endorsed.is_none())
    }

    /// The node to which a name is granted, and whether its term has begun.
    pub(super) fn holder_of(&self, name: &str) -> Option<(&NodeId, bool)> {
        self.grants.get(name).map(|grant| (&grant.holder.0, grant.is_held))
    }

    /// The grants whose terms are known to have begun.
    pub(super) fn leaders(&self) -> impl Iterator<Item = (&Name, &NodeId, u64)> {
        self.grants.iter().filter(|(_, grant)| grant.is_held).map(|(name, grant)| (name, &grant.holder.0, grant.token))
    }

    pub(super) fn next_deadline(&self) -> Instant {
        let ends = |session: &Session| [session.until, session.endorsed.map(|endorsed| endorsed.until)];
        self.sessions.values().flat_map(ends).flatten().min().unwrap_or(Instant::END)
    }

    /// Ends what was not renewed in time.
    pub(super) fn expire(&mut self, now: Instant) {
        for session in self.sessions.values_mut() {
            session.endorsed.take_if(|endorsed| endorsed.until <= now);
        }
        let lapsed = self.sessions.iter().filter(|(_, session)| session.until.is_some_and(|until| until <= now));
        for process in lapsed.map(|(process, _)| process.clone()).collect::<Vec<_>>() {
            self.end_session(&process);
        }
    }

    pub(super) fn end_session(&mut self, process: &Process) {
        let Some(session) = self.sessions.get_mut(process) else { return };
        (session.until, session.endorsed) = (None, None);
        self.grants.retain(|_, grant| {
            let ends = grant.holder == *process;
            self.floor = self.floor.max(if ends { grant.token } else { 0 });
            !ends
        });
    }

    /// Answers a question, unless a later one was answered.
    pub(super) fn handle_ask(&mut self, now: Instant, from: &NodeId, ask: Ask, limits: Limits) -> Option<Ack> {
        let asker = (from.clone(), ask.life);
        self.sessions.retain(|process, session| process.0 != *from || *process == asker || session.until.is_some());
        let mut session = self.sessions.get(&asker).cloned().unwrap_or_default();
        if ask.stamp <= session.last {
            return None;
        }
        session.last = ask.stamp;
        ask.releases.iter().for_each(|claim| self.release(&asker, claim));
        // The asker no longer relies on leaving out anyone else.
        let narrowed = |(old, out): (Endorsement, u16)| Endorsement { leaves_out: old.leaves_out & out, ..old };
        session.endorsed = session.endorsed.zip(ask.leaves_out).map(narrowed);
        let term = ask.term.min(limits.term);
        let (mut votes, mut is_endorsed) = (Vec::new(), false);
        if !term.is_zero() {
            if session.until.is_none() {
                session.run = ask.stamp;
            }
            let until = session.until.unwrap_or(now).max(now + term);
            session.until = Some(until);
            let wanted =
                ask.leaves_out.map(|leaves_out| Endorsement { era: ask.era, bit: limits.bit, leaves_out, until });
            let allowed = wanted.filter(|wanted| limits.endorses_anyone || self.may_endorse(&asker, wanted));
            (is_endorsed, session.endorsed) = (allowed.is_some(), allowed.or(session.endorsed));
            for claim in ask.claims {
                let vote = self.vote(&asker, &claim, limits.ceiling);
                votes.push((claim, vote));
            }
        }
        let (life, run, floor) = (self.life, session.run, self.floor);
        self.sessions.insert(asker, session);
        Some(Ack {
            life,
            asker: ask.life,
            stamp: ask.stamp,
            run,
            term,
            floor,
            is_endorsed,
            votes,
            released: ask.releases,
        })
    }

    fn may_endorse(&self, asker: &Process, wanted: &Endorsement) -> bool {
        let others = self.sessions.iter().filter(|(process, _)| *process != asker);
        others.filter_map(|(_, session)| session.endorsed).all(|endorsed| !endorsed.excludes(wanted))
    }

    /// Ends the asker's grant of a name, if it has this token or an earlier one.
    fn release(&mut self, asker: &Process, claim: &Claim) {
        let is_meant = |grant: &&Grant| grant.holder == *asker && grant.token <= claim.token;
        let Some(grant) = self.grants.get(&claim.name).filter(is_meant) else { return };
        // A claim that never became a term leaves the floor alone, or rivals would outbid each other for ever.
        if claim.is_held || grant.token < claim.token {
            self.floor = self.floor.max(grant.token);
        }
        self.grants.remove(&claim.name);
    }

    fn vote(&mut self, asker: &Process, claim: &Claim, ceiling: u64) -> Vote {
        // The release of an earlier claim may be late. That one may have been a term.
        self.release(asker, &Claim { name: claim.name.clone(), token: claim.token.saturating_sub(1), is_held: true });
        let is_full = self.grants.len() >= NAMES_MAX * self.sessions.len().max(1);
        match self.grants.get_mut(&claim.name) {
            Some(grant) if grant.holder == *asker && grant.token == claim.token => {
                grant.is_held |= claim.is_held;
                Vote::Granted
            }
            // Of rivals that have split the votes, the first by name goes on.
            Some(grant) if grant.is_held || grant.holder < *asker => Vote::Yield,
            Some(_) => Vote::Retry,
            // A term that has begun has passed the floors of a majority.
            None if claim.token <= self.floor && !claim.is_held => Vote::Stale,
            None if claim.token > ceiling || is_full => Vote::Retry,
            None => {
                let grant = Grant { holder: asker.clone(), token: claim.token, is_held: claim.is_held };
                self.grants.insert(claim.name.clone(), grant);
                Vote::Granted
            }
        }
    }
}
