//! The layer that brings the view in line with those of the peers. Each update that arrives, alone or in a list, passes
//! through `merging`: [`Trust`] checks it, [`Members`] adopts it, and [`Verdicts`] weighs its vote.

mod answering;
mod comparing;
mod first_view;
mod merging;

use super::dissemination::{Gossip, GossipState};
use super::members::{Members, MembersState};
use super::probe::{Prober, ProberState};
use super::shared::Shared;
use super::trust::{Trust, TrustState};
use super::verdict::{Verdicts, VerdictsState};

/// Merges updates, and exchanges lists on streams. It has no state: open requests lie in the outbox.
#[derive(Debug)]
pub(super) struct Exchange<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) gossip: &'a mut GossipState,
    pub(super) prober: &'a mut ProberState,
    pub(super) members: &'a mut MembersState,
    pub(super) verdicts: &'a VerdictsState,
    pub(super) trust: &'a mut TrustState,
}

impl Exchange<'_> {
    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: self.shared, state: self.gossip }
    }

    const fn prober(&mut self) -> Prober<'_> {
        Prober { shared: self.shared, state: self.prober, gossip: self.gossip }
    }

    const fn members(&mut self) -> Members<'_> {
        Members { shared: self.shared, state: self.members, gossip: self.gossip, prober: self.prober }
    }

    const fn verdicts(&mut self) -> Verdicts<'_> {
        Verdicts {
            shared: self.shared,
            _state: self.verdicts,
            gossip: self.gossip,
            prober: self.prober,
            members: self.members,
        }
    }

    const fn trust(&mut self) -> Trust<'_> {
        Trust { shared: self.shared, state: self.trust, gossip: self.gossip }
    }
}
