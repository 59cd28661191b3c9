//! The token that a new term must exceed. Each name has its own for a while, so that a release of one name does not
//! outdate the claims for others that are on their way.

use std::time::Duration;

use cluster_types::Instant;

use crate::lease::NAMES_MAX;
use crate::lease::agenda::Agenda;
use crate::lease::message::Name;

/// Beyond this many, the oldest floors join the common one early.
const RECENT_MAX: usize = 4 * NAMES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(in crate::lease) struct Floors {
    /// Binds all names.
    common: u64,
    /// At least every floor, here and as others have told. It guides proposals.
    highest: u64,
    /// The last token of each name whose grant ended lately.
    recent: Agenda<Name, u64>,
}

impl Floors {
    pub(in crate::lease) const fn highest(&self) -> u64 {
        self.highest
    }

    pub(in crate::lease) fn note(&mut self, floor: u64) {
        self.highest = self.highest.max(floor);
    }

    /// Makes the highest floor bind all names.
    pub(in crate::lease) fn bind(&mut self) {
        self.common = self.highest;
        self.recent = Agenda::default();
    }

    pub(super) fn of(&self, name: &Name) -> u64 {
        self.previous(name).max(self.common)
    }

    pub(super) fn previous(&self, name: &Name) -> u64 {
        self.recent.get(name).copied().unwrap_or(self.common)
    }

    pub(super) fn note_ended(&mut self, now: Instant, name: &Name, token: u64, keep: Duration) {
        self.note(token);
        let token = self.recent.get(name).map_or(token, |known| token.max(*known));
        self.recent.set(name, now + keep, token);
        let due = |recent: &Agenda<Name, u64>| if recent.len() > RECENT_MAX { Instant::END } else { now };
        while let Some((_, token)) = self.recent.pop_if(due(&self.recent), |_| true) {
            self.common = self.common.max(token);
        }
    }
}
