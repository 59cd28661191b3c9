//! A candidate's session with one voter: how long the voter's grants last, and when to ask again.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, Life};

use super::config::{LeaseConfig, Retry};
use super::message::{Ack, Claim, Name, Stamp};

/// The bytes of names and tokens in one question. With the rest, it and its answer fit into a datagram.
const PAGE_LEN: usize = 950;

/// What a claim or a release takes besides its name.
const ITEM_LEN: usize = 15;

/// The time after a full page, so that thousands of names do not crowd out the probes.
const PAGES_APART: Duration = Duration::from_millis(1);

/// The room that is left in a question.
#[derive(Debug)]
pub(super) struct Page {
    left: usize,
    is_full: bool,
}

impl Page {
    /// Makes room for a name, if there is any.
    pub(super) fn takes(&mut self, name: &str) -> bool {
        match self.left.checked_sub(name.len() + ITEM_LEN) {
            Some(left) if !self.is_full => self.left = left,
            _ => self.is_full = true,
        }
        !self.is_full
    }
}

/// What a candidate knows of its session with a voter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Line {
    /// The voter's process, and the run of questions for which it keeps the grants.
    run: Option<(Life, Stamp)>,
    acked: Stamp,
    /// The voter keeps the grants of this run until then.
    until: Instant,
    /// Until when the voter counts as reachable, whether it grants anything or not.
    reached_until: Instant,
    /// Whom this node may leave out by the voter's endorsement, and until when.
    endorsed: Option<(u16, Instant)>,
    refused: Retry,
    renew_at: Instant,
    page_at: Instant,
    releases: BTreeMap<Name, (Claim, Retry)>,
}

impl Line {
    pub(super) const fn until(&self) -> Instant {
        self.until
    }

    pub(super) const fn reached_until(&self) -> Instant {
        self.reached_until
    }

    /// Until when the voter endorses this node, if it leaves out these voters.
    pub(super) fn endorsed_until(&self, leaves_out: u16) -> Option<Instant> {
        self.endorsed.filter(|(allowed, _)| leaves_out & !allowed == 0).map(|(_, until)| until)
    }

    /// Stops relying on what the next question no longer asks for, and asks at once.
    pub(super) fn narrow(&mut self, leaves_out: Option<u16>) {
        self.endorsed = self.endorsed.zip(leaves_out).map(|((allowed, until), out)| (allowed & out, until));
        self.refused = Retry::default();
        self.ask_now();
    }

    pub(super) const fn ask_now(&mut self) {
        self.renew_at = Instant::ORIGIN;
    }

    pub(super) fn release(&mut self, claim: Claim) {
        self.releases.insert(claim.name.clone(), (claim, Retry::default()));
    }

    /// Whether the voter answers, and has not confirmed all releases yet.
    pub(super) fn is_releasing(&self, now: Instant) -> bool {
        self.until > now && !self.releases.is_empty()
    }

    /// When the next question is due, if the next claim is due at `claims_at`.
    pub(super) fn next_deadline(&self, claims_at: Instant) -> Instant {
        let items_at = self.releases.values().map(|(_, retry)| retry.at).fold(claims_at, Ord::min);
        self.renew_at.min(items_at).max(self.page_at)
    }

    /// Begins a question with the releases that are due.
    pub(super) fn begin_page(&mut self, now: Instant, config: &LeaseConfig) -> (Page, Vec<Claim>) {
        let (mut page, mut releases) = (Page { left: PAGE_LEN, is_full: false }, Vec::new());
        for (name, (claim, retry)) in &mut self.releases {
            if retry.at <= now && page.takes(name) {
                retry.put_off(now, config.retry, config.renewal());
                releases.push(claim.clone());
            }
        }
        (page, releases)
    }

    pub(super) fn note_asked(&mut self, now: Instant, page: &Page, renewal: Duration) {
        self.renew_at = now + renewal;
        if page.is_full {
            self.page_at = now + PAGES_APART;
        }
    }

    /// Takes an answer. `None` if a later one has come; otherwise whether the voter has dropped the earlier grants.
    pub(super) fn handle_ack(&mut self, ack: &Ack, config: &LeaseConfig) -> Option<bool> {
        if ack.stamp <= self.acked {
            return None;
        }
        (self.acked, self.reached_until) = (ack.stamp, ack.stamp.at + config.term);
        for claim in &ack.released {
            if self.releases.get(&claim.name).is_some_and(|(released, _)| released == claim) {
                self.releases.remove(&claim.name);
            }
        }
        if ack.term.is_zero() {
            return Some(false);
        }
        let is_new = self.run.replace((ack.life, ack.run)) != self.run;
        let until = ack.stamp.at + config.usable(ack.term.min(config.term));
        self.until = if is_new { until } else { until.max(self.until) };
        Some(is_new)
    }

    /// Takes the voter's answer to a question that left out what this node leaves out now.
    pub(super) fn note_endorsement(&mut self, now: Instant, allowed: Option<u16>, config: &LeaseConfig) {
        match allowed {
            Some(allowed) => (self.endorsed, self.refused) = (Some((allowed, self.until)), Retry::default()),
            None => {
                self.refused.put_off(now, config.retry, config.renewal());
                self.renew_at = self.renew_at.min(self.refused.at);
            }
        }
    }
}
