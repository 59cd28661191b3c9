//! One store's part: it checks requests, votes, and knows when to copy and to delete.
//!
//! It acts only on what is in its layout file. A method that would change the file returns the new [`Record`]. The driver
//! writes one at a time, and calls [`Keeper::handle_saved`] before it sends the answer that goes with it.

use cluster_sites::planted;

use super::agreement::{Answer, Motion, Proposal, Vote};
use super::fence::{Fence, Refusal};
use super::id::DiskId;
use super::layout::{Layout, Phase};
use super::notice::{Notice, Notices};
use super::progress::due_successor;
use super::record::Record;

/// The keys that a store does not own under one layout.
#[derive(Debug, Clone)]
pub(crate) struct Unowned {
    layout: Layout,
    disk: DiskId,
}

impl Unowned {
    pub(crate) fn contains_hash(&self, hash: u64) -> bool {
        self.layout.last_ring().owners(hash, self.layout.replicas()).all(|owner| owner.disk != self.disk)
    }
}

#[derive(Debug)]
pub(crate) struct Keeper {
    saved: Record,
    /// These two may be ahead of the file. A copy is announced only from there, since the data may be gone with it.
    copied: u64,
    deleted: u64,
    /// The deletion that runs. It may have begun under an earlier version.
    deletion: Option<Unowned>,
    /// Whether the file has vanished under the running store, which then no longer speaks for its disk.
    is_lost: bool,
}

impl Keeper {
    pub(crate) fn new(mut saved: Record) -> Self {
        if planted!(ForgetsVote) {
            (saved.promised, saved.vote) = (None, None);
        }
        Self { copied: saved.copied, deleted: saved.deleted, deletion: None, is_lost: false, saved }
    }

    pub(crate) const fn saved(&self) -> &Record {
        &self.saved
    }

    pub(crate) const fn layout(&self) -> Option<&Layout> {
        self.saved.layout.as_ref()
    }

    pub(crate) fn notice(&self, is_failing: bool) -> Notice {
        Notice {
            disk: self.saved.disk,
            id: self.layout().map(Layout::id),
            version: self.saved.version(),
            copied: self.saved.copied,
            is_deleting: self.deletion.is_some() || (self.due_deletion().is_some() && !is_failing),
            is_failing,
        }
    }

    /// Whether a handler may begin. A deletion that begins later cannot concern a key that is owned under this version.
    pub(crate) fn check_before(&self, fence: Fence) -> Result<(), Refusal> {
        if !planted!(SkipsCheckBefore) {
            self.check(fence)?;
        }
        let is_deleting = self.deletion.as_ref().is_some_and(|keys| keys.contains_hash(fence.hash));
        if is_deleting && !planted!(ServesKeysBeingDeleted) { Err(Refusal::Deleting) } else { Ok(()) }
    }

    /// Whether the reply of a handler that has returned counts. If so, every later scan sees what the handler wrote.
    pub(crate) fn check_after(&self, fence: Fence) -> Result<(), Refusal> {
        if planted!(SkipsCheckAfter) { Ok(()) } else { self.check(fence) }
    }

    fn check(&self, fence: Fence) -> Result<(), Refusal> {
        if self.is_lost || (fence.disk != self.saved.disk && !planted!(IgnoresDisk)) {
            return Err(Refusal::OtherDisk);
        }
        match self.layout() {
            Some(layout) if layout.id() != fence.id => Err(Refusal::OtherLayout),
            Some(layout) if layout.version() == fence.version => Ok(()),
            Some(layout) if layout.version() > fence.version => Err(Refusal::Ahead),
            _ => Err(Refusal::Behind),
        }
    }

    /// What the file should hold, given the newest layout that is known.
    pub(crate) fn record_with(&self, known: Option<&Layout>) -> Record {
        let mut record = self.saved.clone();
        record.copied = self.copied;
        record.deleted = self.deleted;
        record.adopt(known);
        record
    }

    /// An acceptor's answer, which may be sent once the record is saved.
    pub(crate) fn consider(&self, motion: Motion) -> (Record, Answer) {
        if motion.disk != self.saved.disk {
            return (self.saved.clone(), Answer::Stranger);
        }
        let mut record = self.record_with(motion.base.as_ref());
        let answer = vote(&mut record, motion);
        (record, answer)
    }

    pub(crate) fn handle_saved(&mut self, record: Record) {
        self.saved = record;
    }

    /// Nothing may be saved after this.
    pub(crate) const fn handle_loss(&mut self) {
        self.is_lost = true;
    }

    pub(crate) const fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// What this acceptor should propose: a vote whose outcome it has not learnt, or else a phase that is due.
    pub(crate) fn due_proposal(&self, notices: &Notices) -> Option<Proposal> {
        let vote = self.saved.vote.as_ref().filter(|_| !planted!(NeverResumesVote));
        let value = vote.map(|vote| vote.layout.clone()).or_else(|| {
            let layout = self.layout()?;
            let is_acceptor = layout.acceptors().iter().any(|acceptor| acceptor.disk == self.saved.disk);
            is_acceptor.then(|| due_successor(layout, notices))?
        })?;
        Some(Proposal { base: self.saved.layout.clone(), value })
    }

    /// The layout for which this store has yet to copy.
    pub(crate) fn due_copy(&self) -> Option<&Layout> {
        let layout = self.layout().filter(|layout| layout.phase() == Phase::Copying)?;
        (layout.ring().has(self.saved.disk) && self.copied < layout.version()).then_some(layout)
    }

    /// A scan that began under this version has ended, and all that it sent is confirmed.
    pub(crate) fn handle_copied(&mut self, version: u64) {
        self.copied = self.copied.max(version);
    }

    /// Data that was there before the first layout, or before the disk joined a ring, may be the last copy.
    fn due_deletion(&self) -> Option<&Layout> {
        let layout = self.layout()?;
        let is_due = (layout.phase() == Phase::Stable || planted!(DeletesDuringChange))
            && (layout.version() > 1 || planted!(FirstLayoutDeletes))
            && (self.saved.was_in_ring || planted!(StrangerDeletes))
            && self.deleted < layout.version();
        is_due.then_some(layout)
    }

    /// Begins a deletion if one is due and none runs. Its keys are refused until it ends.
    pub(crate) fn begin_deletion(&mut self) -> Option<Unowned> {
        let layout = self.due_deletion().filter(|_| self.deletion.is_none())?;
        self.deletion = Some(Unowned { layout: layout.clone(), disk: self.saved.disk });
        self.deletion.clone()
    }

    pub(crate) fn handle_deletion_end(&mut self, has_succeeded: bool) {
        if let Some(keys) = self.deletion.take().filter(|_| has_succeeded) {
            self.deleted = keys.layout.version();
        }
    }
}

fn vote(record: &mut Record, Motion { base, ballot, value, .. }: Motion) -> Answer {
    if let Some(layout) = &record.layout {
        if layout.supersedes(base.as_ref()) {
            return Answer::Settled(layout.clone());
        }
        if base.is_none_or(|base| base.id() != layout.id()) {
            return Answer::Stranger;
        }
    }
    if let Some(promised) = record.promised.as_ref().filter(|promised| ballot < **promised)
        && !planted!(BreaksPromise)
    {
        return Answer::Outbid(promised.round);
    }
    record.promised = Some(ballot.clone());
    match value {
        None => Answer::Promised(record.vote.clone()),
        Some(layout) if !record.may_vote_for(&layout) => Answer::Stranger,
        Some(_) if record.vote.is_some() && planted!(VotesOnlyOnce) => Answer::Stranger,
        Some(layout) => {
            record.vote = Some(Vote { ballot, layout });
            Answer::Voted
        }
    }
}
