//! A candidate's session with one voter: how long the voter's grants last, and what to ask it when.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::limits::NAME_LEN_MAX as NODE_LEN_MAX;
use cluster_types::{Instant, Life};

use crate::agenda::Agenda;
use crate::campaign::Campaign;
use crate::config::{LeaseConfig, Retry};
use crate::message::{Ack, Claim, Name, Stamp};
use crate::page::{PAGES_APART, Page};

/// The most unconfirmed releases of one name that are repeated. With a claim of the longest name, they fit into a page.
const RELEASES_PER_NAME_MAX: usize = 4;

type Releases = Agenda<Name, (Vec<Claim>, Retry)>;

/// What a candidate knows of its session with a voter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Line {
    /// The voter's process, and the run of questions for which it keeps the grants.
    run: Option<(Life, Stamp)>,
    acked: Stamp,
    /// The voter keeps the grants of this run until then.
    until: Instant,
    /// Until when the voter counts as reachable, whether it grants anything or not.
    reached_until: Instant,
    /// Until when it counts as voting.
    voting_until: Instant,
    /// The first wait for an answer.
    patience: Duration,
    /// Whom this node may leave out by the voter's endorsement, and until when.
    endorsed: Option<(u16, Instant)>,
    refused: Retry,
    renew_at: Instant,
    page_at: Instant,
    claims: Agenda<Name, Retry>,
    /// Oldest first. A voter that sees a later token before a release must assume that the earlier claim became a term,
    /// so those of a name travel together, and with its next claim.
    releases: Releases,
}

impl Line {
    pub(crate) const fn until(&self) -> Instant {
        self.until
    }

    /// The voter's process that has granted last.
    pub(crate) fn life(&self) -> Option<Life> {
        self.run.map(|(life, _)| life)
    }

    pub(crate) const fn reached_until(&self) -> Instant {
        self.reached_until
    }

    pub(crate) const fn voting_until(&self) -> Instant {
        self.voting_until
    }

    /// Until when the voter endorses this node, if it leaves out these voters.
    pub(crate) fn endorsed_until(&self, leaves_out: u16) -> Option<Instant> {
        self.endorsed.filter(|(allowed, _)| leaves_out & !allowed == 0).map(|(_, until)| until)
    }

    /// Stops relying on what the next question no longer asks for, and asks at once.
    pub(crate) fn narrow(&mut self, leaves_out: Option<u16>) {
        self.endorsed = self.endorsed.zip(leaves_out).map(|((allowed, until), out)| (allowed & out, until));
        self.refused = Retry::default();
        self.ask_now();
    }

    pub(crate) const fn ask_now(&mut self) {
        self.renew_at = Instant::ORIGIN;
    }

    pub(crate) const fn begin_era(&mut self) {
        self.voting_until = Instant::ORIGIN;
        self.ask_now();
    }

    /// Sends the claim of a name until it is [dropped](Self::drop_claim).
    pub(crate) fn claim(&mut self, name: &Name) {
        self.claims.set(name, Instant::ORIGIN, Retry::default());
    }

    pub(crate) fn drop_claim(&mut self, name: &Name) {
        self.claims.remove(name);
    }

    pub(crate) fn release(&mut self, claim: Claim) {
        let name = claim.name.clone();
        let mut claims = Vec::from_iter(withdrawals(&self.releases, &name).cloned());
        claims.push(claim);
        if claims.len() > RELEASES_PER_NAME_MAX {
            claims.remove(0);
        }
        self.releases.set(&name, Instant::ORIGIN, (claims, Retry::default()));
    }

    /// Sends the name's ticket, with a release of nothing. A voter keeps tickets only within a run.
    pub(crate) fn mention(&mut self, name: &Name) {
        if self.run.is_some() && self.releases.get(name).is_none() {
            self.release(Claim { name: name.clone(), token: 0, is_held: false });
        }
    }

    /// Sends the name's ticket again, even if a release is on its way with an older one.
    pub(crate) fn renew_ticket(&mut self, name: &Name) {
        match self.releases.get(name) {
            Some((claims, _)) => self.releases.set(name, Instant::ORIGIN, (claims.clone(), Retry::default())),
            None => self.mention(name),
        }
    }

    /// Whether the voter has answered all that it was to be told about a name.
    pub(crate) fn has_answered(&self, name: &Name) -> bool {
        self.releases.get(name).is_none() && self.claims.get(name).is_none()
    }

    /// Whether the voter answers, and has not confirmed all releases yet.
    pub(crate) fn is_releasing(&self, now: Instant) -> bool {
        self.until > now && self.releases.len() > 0
    }

    /// When the next question is due. A silent voter is sent no claims, so that releases cannot pile up for it.
    pub(crate) fn next_deadline(&self, now: Instant) -> Instant {
        let claims_at = if self.until > now { self.claims.next_deadline() } else { Instant::END };
        let releases_at = if self.reached_until > now { self.releases.next_deadline() } else { Instant::END };
        self.renew_at.min(claims_at).min(releases_at).max(self.page_at)
    }

    /// The releases and the claims of the next question.
    pub(crate) fn next_page(
        &mut self,
        now: Instant,
        campaigns: &BTreeMap<Name, Campaign>,
        config: &LeaseConfig,
    ) -> (Vec<Claim>, Vec<Claim>) {
        let patience = self.patience.max(config.retry);
        let mut page = Page::default();
        let mut releases = Vec::new();
        while let Some((name, (claims, mut retry))) =
            self.releases.pop_with(now, |_, (claims, _)| claims.iter().all(|claim| page.takes(claim.name.len())))
        {
            retry.put_off(now, patience, config.renewal());
            releases.extend_from_slice(&claims);
            self.releases.set(&name, retry.at, (claims, retry));
        }
        let wants_holder = |name: &Name| campaigns.get(name).is_some_and(|campaign| campaign.ticket().wants_holder);
        let len = |name: &Name| name.len() + if wants_holder(name) { NODE_LEN_MAX + 1 } else { 0 };
        let mut fits =
            |name: &Name| page.takes(len(name)) && withdrawals(&self.releases, name).all(|_| page.takes(name.len()));
        let mut claims = Vec::new();
        while let Some((name, mut retry)) = self.claims.pop_if(now, |name| self.until > now && fits(name)) {
            retry.put_off(now, patience, config.renewal());
            if !releases.iter().any(|released| released.name == name) {
                releases.extend(withdrawals(&self.releases, &name).cloned());
            }
            claims.extend(campaigns.get(&name).map(|campaign| campaign.claim(&name)));
            self.claims.set(&name, retry.at, retry);
        }
        self.renew_at = now + config.renewal();
        if page.is_full() {
            self.page_at = now + PAGES_APART;
        }
        (releases, claims)
    }

    pub(crate) fn is_late(&self, ack: &Ack) -> bool {
        ack.stamp <= self.acked
    }

    /// Whether the answer shows that the voter has dropped the earlier grants.
    pub(crate) fn is_new_run(&self, ack: &Ack) -> bool {
        !ack.term.is_zero() && self.run != Some((ack.life, ack.run))
    }

    pub(crate) fn handle_ack(&mut self, now: Instant, ack: &Ack, config: &LeaseConfig) {
        self.acked = ack.stamp;
        self.reached_until = ack.stamp.at + config.term;
        self.voting_until = if ack.term.is_zero() { Instant::ORIGIN } else { ack.stamp.at + config.freshness() };
        self.patience = (now.since(ack.stamp.at) * 2).max(config.retry).min(config.renewal());
        for claim in &ack.released {
            let Some((unconfirmed, _)) = self.releases.get_mut(&claim.name) else { continue };
            unconfirmed.retain(|each| each != claim);
            if unconfirmed.is_empty() {
                self.releases.remove(&claim.name);
            }
        }
        if self.is_new_run(ack) {
            self.run = Some((ack.life, ack.run));
            self.until = Instant::ORIGIN;
            self.claims = Agenda::default();
        }
        if !ack.term.is_zero() {
            self.until = self.until.max(ack.stamp.at + config.usable(ack.term.min(config.term)));
        }
    }

    /// Takes the voter's answer to a question that left out what this node leaves out now.
    pub(crate) fn note_endorsement(&mut self, now: Instant, allowed: Option<u16>, config: &LeaseConfig) {
        match allowed {
            Some(allowed) => (self.endorsed, self.refused) = (Some((allowed, self.until)), Retry::default()),
            None => {
                self.refused.put_off(now, config.retry, config.renewal());
                self.renew_at = self.renew_at.min(self.refused.at);
            }
        }
    }
}

/// The unconfirmed releases of claims that never became terms.
fn withdrawals<'a>(releases: &'a Releases, name: &Name) -> impl Iterator<Item = &'a Claim> + use<'a> {
    releases.get(name).into_iter().flat_map(|(claims, _)| claims).filter(|claim| !claim.is_held && claim.token != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_refuses_to_endorse_is_asked_again_after_a_pause_that_doubles() {
        let config = LeaseConfig::new(Duration::from_secs(8));
        let mut line = Line::default();
        let mut now = Instant::ORIGIN + config.term;
        for pause in [config.retry, 2 * config.retry, 4 * config.retry] {
            line.next_page(now, &BTreeMap::new(), &config);
            line.note_endorsement(now, None, &config);
            assert_eq!(line.next_deadline(now), now + pause);
            now = line.next_deadline(now);
        }
    }
}
