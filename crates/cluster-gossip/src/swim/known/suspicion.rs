//! The evidence against one member: which nodes accuse it, and how long each of them has heard nothing from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use crate::seal::Proof;
use crate::wire::Vote;

/// The last sign of life that an accuser heard. Signs are ordered by the run of the accuser's process, then by the
/// accuser's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SignOfLife {
    pub(crate) life: Life,
    pub(crate) ms: u64,
}

impl SignOfLife {
    /// A sign of life that this node heard at `heard`.
    pub(crate) fn own(life: Life, heard: Instant) -> Self {
        Self { life, ms: u64::try_from(heard.since_origin().as_millis()).unwrap_or(u64::MAX) }
    }
}

/// One accuser's accusation.
#[derive(Debug, Clone)]
pub(crate) struct VoteRecord {
    /// The sign of life that the accuser counts from.
    pub(crate) sign: SignOfLife,
    /// How long ago that sign was, and the first unanswered probe, when the accusation was signed.
    pub(crate) silence: Duration,
    pub(crate) unanswered: Duration,
    /// Whether the reason is that the subject's process has ended.
    pub(crate) ended: bool,
    /// The accuser's signature.
    pub(crate) proof: Option<Proof>,
    /// When it was signed, on this node's clock, as far as that is certain.
    pub(crate) signed_at: Instant,
    /// When it was signed according to the forwarder that says it is oldest, which may be wrong.
    pub(crate) earliest: Option<(NodeId, Instant)>,
    pub(crate) source: Source,
    /// When this node first heard an accusation by this accuser.
    pub(crate) accuses_since: Instant,
    /// The last sign that was gossiped to others.
    pub(crate) relayed_sign: SignOfLife,
    /// For this node's own accusation: the helpers that it asked.
    pub(crate) helpers: Helpers,
}

/// From whom a vote has come, in the order of how well that dates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    OneForwarder,
    TwoForwarders,
    Accuser,
}

/// An accuser's new accusation is gossiped if it has heard the subject this much later than it had said.
pub(crate) const RENEWED: Duration = Duration::from_millis(250);

/// A vote that one forwarder says is this much older than it is known to be waits for a second forwarder.
const UNDATED: Duration = Duration::from_secs(2);

/// How many observers were asked to probe, and how many of them got no answer either.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Helpers {
    pub(crate) asked: usize,
    pub(crate) agreed: usize,
    /// Whether the round was started because the subject was overdue, and not because it was its turn.
    pub(crate) overdue: bool,
}

impl VoteRecord {
    /// This node's own accusation at `now`, not signed yet.
    pub(crate) fn own(now: Instant, sign: SignOfLife, silent_since: Instant, unanswered_since: Instant) -> Self {
        Self {
            sign,
            silence: now.since(silent_since),
            unanswered: now.since(unanswered_since),
            ended: false,
            proof: None,
            signed_at: now,
            earliest: None,
            source: Source::Accuser,
            accuses_since: now,
            relayed_sign: sign,
            helpers: Helpers::default(),
        }
    }

    /// An accusation that `sender` sent at `now`. If the sender is the accuser itself, the stated age counts. Otherwise
    /// the accusation counts as signed now, or earlier if a second forwarder confirms it: a single one could make a
    /// vote look as old as it likes.
    pub(crate) fn sent_by(sender: &NodeId, now: Instant, vote: &Vote, proof: Option<Proof>) -> Self {
        let sign = SignOfLife { life: vote.life, ms: vote.sign_ms };
        let claimed = now - vote.age;
        let first_hand = *sender == vote.accuser;
        Self {
            sign,
            silence: vote.silence,
            unanswered: vote.unanswered,
            ended: vote.ended,
            proof,
            signed_at: if first_hand { claimed } else { now },
            earliest: (!first_hand).then(|| (sender.clone(), claimed)),
            source: if first_hand { Source::Accuser } else { Source::OneForwarder },
            accuses_since: now,
            relayed_sign: sign,
            helpers: Helpers::default(),
        }
    }

    /// Since when the accuser has certainly heard nothing. A vote counts from this.
    pub(crate) fn silent_since(&self) -> Instant {
        self.signed_at - self.silence
    }

    /// The same, if the forwarder is believed that says the vote is oldest: it could as well have dropped the vote. A
    /// verdict that does not need the vote waits only for this.
    pub(crate) fn likely_silent_since(&self) -> Instant {
        let told = self.earliest.as_ref().filter(|_| self.source != Source::Accuser);
        told.map_or(self.signed_at, |(_, at)| self.signed_at.min(*at)) - self.silence
    }

    /// Whether its age is known well enough to pass it on. Otherwise it would look recent, and put verdicts off.
    pub(crate) fn is_dated(&self) -> bool {
        self.source != Source::OneForwarder || self.silent_since().since(self.likely_silent_since()) < UNDATED
    }

    /// Since when its first unanswered probe has been in flight.
    pub(crate) fn unanswered_since(&self) -> Instant {
        self.signed_at - self.unanswered
    }

    /// What distinguishes this accusation from a previous one: a later sign of life or, with the same sign, that the
    /// process has ended since.
    fn version(&self) -> (SignOfLife, bool) {
        (self.sign, self.ended)
    }

    fn knows_more_than(&self, other: &Self) -> bool {
        !other.ended && self.silent_since() > other.silent_since()
    }

    /// Merges another copy of the same accusation. What two forwarders agree on is certain.
    fn confirm(&mut self, copy: Self) {
        let mut sure = self.signed_at.min(copy.signed_at);
        self.source = self.source.max(copy.source);
        self.earliest = match (self.earliest.take(), copy.earliest) {
            (Some((a, at)), Some((b, other))) if a == b => Some((a, at.min(other))),
            (Some((a, at)), Some((b, other))) => {
                (sure, self.source) = (sure.min(at.max(other)), self.source.max(Source::TwoForwarders));
                Some(if at <= other { (a, at) } else { (b, other) })
            }
            (one, other) => one.or(other),
        };
        self.signed_at = sure;
    }

    /// Whether its sign is so much later than the last one gossiped that others should know. If so, it counts as
    /// gossiped from now on.
    fn note_sent(&mut self) -> bool {
        let later = Duration::from_millis(self.sign.ms.saturating_sub(self.relayed_sign.ms));
        let news = self.sign.life != self.relayed_sign.life || later > RENEWED;
        if news {
            self.relayed_sign = self.sign;
        }
        news
    }
}

/// All accusations of one member in its current incarnation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Suspicion {
    pub(crate) votes: BTreeMap<NodeId, VoteRecord>,
    /// When to judge the member again, if the evidence stays the same.
    pub(crate) judge_at: Instant,
    /// When this node last asked the suspect itself whether it is alive.
    pub(crate) asked_at: Option<Instant>,
    /// When this node last tried its other ways to the suspect.
    pub(crate) final_check_at: Option<Instant>,
    /// When this node heard the first accusation.
    pub(crate) began: Option<Instant>,
    /// Up to two nodes that say that the member has failed, which this node does not believe yet.
    pub(crate) reporters: Vec<NodeId>,
    /// When this node believes them, unless the member refutes it.
    pub(crate) believed_at: Option<Instant>,
    /// The accusers that say that the process has ended, and when this node learnt of each.
    pub(crate) ended: BTreeMap<NodeId, Instant>,
    /// The accusers whose votes this node has not passed on, because others were enough.
    pub(crate) withheld: BTreeSet<NodeId>,
}

/// The suspicion of a member that nobody accuses.
pub(crate) static NO_SUSPICION: Suspicion = Suspicion {
    votes: BTreeMap::new(),
    judge_at: Instant::ORIGIN,
    asked_at: None,
    final_check_at: None,
    began: None,
    reporters: Vec::new(),
    believed_at: None,
    ended: BTreeMap::new(),
    withheld: BTreeSet::new(),
};

/// How an incoming accusation compares with what is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heard {
    /// It is the first by this accuser.
    New,
    /// It differs from the accuser's previous one so much that others should know.
    Renewed,
    /// It contains nothing new.
    Known,
}

impl Suspicion {
    pub(crate) fn clear(&mut self) {
        *self = Self { judge_at: self.judge_at, ..Self::default() };
    }

    /// The accuser was stopped for `gap`, so its silence counts from that much later. Its accusation has to be signed
    /// again.
    pub(crate) fn shift(&mut self, accuser: &NodeId, now: Instant, gap: Duration) {
        if let Some(record) = self.votes.get_mut(accuser) {
            let later = |since: Instant| now.since((since + gap).min(now));
            (record.silence, record.unanswered) = (later(record.silent_since()), later(record.unanswered_since()));
            (record.signed_at, record.proof) = (now, None);
            record.sign = SignOfLife::own(record.sign.life, record.silent_since());
            self.judge_at = Instant::ORIGIN;
        }
    }

    /// The accuser has heard the subject after all. If others should know, its silence counts from now, and its
    /// accusation has to be signed again.
    pub(crate) fn renew(&mut self, accuser: &NodeId, now: Instant) -> bool {
        let Some(record) = self.votes.get_mut(accuser) else { return false };
        let sign = SignOfLife::own(record.sign.life, now);
        let mut renewed = VoteRecord {
            relayed_sign: record.relayed_sign,
            helpers: record.helpers,
            ..VoteRecord::own(now, sign, now, now)
        };
        let news = renewed.note_sent() || record.ended;
        if news {
            self.ended.remove(accuser);
            *record = renewed;
            self.judge_at = Instant::ORIGIN;
        }
        news
    }

    pub(crate) fn accuses(&self, accuser: &NodeId) -> bool {
        self.votes.contains_key(accuser)
    }

    /// Every accuser's vote, as if it were signed now.
    pub(crate) fn votes(&self, now: Instant) -> Vec<Vote> {
        let votes = self.votes.keys().filter_map(|accuser| self.vote_of(accuser, now));
        let as_of_now = |(vote, _): (Vote, _)| Vote {
            silence: vote.silence + vote.age,
            unanswered: vote.unanswered + vote.age,
            age: Duration::ZERO,
            ..vote
        };
        votes.map(as_of_now).collect()
    }

    /// Records an accusation at `now`. Two that count from the same sign are copies of each other.
    pub(crate) fn enter(&mut self, now: Instant, accuser: NodeId, record: VoteRecord) -> Heard {
        self.began.get_or_insert(now);
        let (heard, record) = match self.votes.get(&accuser) {
            None => (Heard::New, record),
            // An accuser that has restarted has forgotten what it heard.
            Some(held) if held.sign.life != record.sign.life && held.knows_more_than(&record) => return Heard::Known,
            Some(held) if held.version() < record.version() => {
                let differs = held.ended != record.ended;
                let mut record =
                    VoteRecord { relayed_sign: held.relayed_sign, accuses_since: held.accuses_since, ..record };
                (if record.note_sent() || differs { Heard::Renewed } else { Heard::Known }, record)
            }
            Some(held) if held.version() == record.version() => {
                let mut held = held.clone();
                held.helpers = record.helpers;
                held.confirm(record);
                (Heard::Known, held)
            }
            Some(_) => return Heard::Known,
        };
        if record.ended {
            self.ended.entry(accuser.clone()).or_insert(now);
        } else {
            self.ended.remove(&accuser);
        }
        self.votes.insert(accuser, record);
        self.judge_at = Instant::ORIGIN;
        heard
    }

    /// An accuser's vote in wire form, with its signature.
    pub(crate) fn vote_of(&self, accuser: &NodeId, now: Instant) -> Option<(Vote, Option<Proof>)> {
        let record = self.votes.get(accuser)?;
        let SignOfLife { life, ms: sign_ms } = record.sign;
        let (silence, unanswered, age) = (record.silence, record.unanswered, now.since(record.signed_at));
        let vote = Vote { accuser: accuser.clone(), life, sign_ms, silence, unanswered, age, ended: record.ended };
        Some((vote, record.proof.clone()))
    }
}

#[cfg(test)]
mod tests;
