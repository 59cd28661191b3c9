//! The token that a new term must exceed. Each name has its own for a while, so that a release of one name does not
//! outdate the claims for others that are on their way. That floor also tells the next holder which term it follows.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::Instant;

use crate::agenda::Agenda;
use crate::limits::NAMES_MAX;
use crate::message::Name;
use crate::part::Part;

/// Beyond this many, the oldest floors join the common one early.
const RECENT_MAX: usize = 4 * NAMES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Floors {
    /// Binds all names.
    common: u64,
    /// At least every floor, here and as others have told. It guides proposals.
    highest: u64,
    /// The last token of each name whose grant ended lately.
    recent: Agenda<Name, u64>,
    /// The same for each group and layout. It binds the other layouts of the group.
    layouts: Agenda<(Name, u64), u64>,
    /// The highest token that has left `recent`. Unlike `common`, it owes nothing to other processes or to clocks.
    forgotten: u64,
    /// For each grant since the last `bind`: no grant of its name that ended here before it had a higher token.
    before_grant: BTreeMap<Name, u64>,
}

impl Floors {
    pub(crate) const fn highest(&self) -> u64 {
        self.highest
    }

    pub(crate) fn note(&mut self, floor: u64) {
        self.highest = self.highest.max(floor);
    }

    /// Makes the highest floor bind all names.
    pub(crate) fn bind(&mut self) {
        assert!(self.highest >= self.common, "the common floor never falls");
        self.common = self.highest;
        while let Some((_, token)) = self.recent.pop_if(Instant::END, |_| true) {
            self.forgotten = self.forgotten.max(token);
        }
        self.layouts = Agenda::default();
        self.before_grant.clear();
    }

    pub(super) fn of(&self, name: &Name) -> u64 {
        self.previous(name).max(self.common)
    }

    /// No term of the name that this voter has to answer for had a higher token.
    pub(super) fn previous(&self, name: &Name) -> u64 {
        self.recent.get(name).copied().unwrap_or(self.common).max(self.of_other_layouts(name))
    }

    fn of_other_layouts(&self, name: &Name) -> u64 {
        let Some(part) = Part::of(name) else { return 0 };
        let group = Name::from(part.group);
        let layouts = self.layouts.range((group.clone(), 0)..=(group, u64::MAX));
        layouts.filter(|((_, layout), _)| *layout != part.layout).map(|(_, token)| *token).max().unwrap_or(0)
    }

    /// The claim of a term that has begun passes no floor, and may arrive after later terms have ended here. Those of
    /// former processes and eras cannot be later, because the claim was sent to this process and in this era.
    pub(super) fn note_granted(&mut self, name: &Name) {
        let ended = self.recent.get(name).copied().unwrap_or(self.forgotten);
        self.before_grant.insert(name.clone(), ended.max(self.of_other_layouts(name)));
    }

    /// A grant has ended that never became a term.
    pub(super) fn note_withdrawn(&mut self, name: &Name) {
        self.before_grant.remove(name);
    }

    pub(super) fn note_ended(&mut self, now: Instant, name: &Name, token: u64, keep: Duration) {
        let former = self.of(name);
        let token = token.max(self.before_grant.remove(name).unwrap_or(self.common));
        self.note(token);
        self.recent.set(name, now + keep, token);
        if let Some(part) = Part::of(name) {
            let layout = (part.group.into(), part.layout);
            let highest = self.layouts.get(&layout).map_or(token, |known| token.max(*known));
            self.layouts.set(&layout, now + keep, highest);
        }
        self.forget(now);
        assert!(self.of(name) >= former.max(token), "a floor never falls, and covers each term that has ended");
    }

    fn forget(&mut self, now: Instant) {
        let due = |recent: &Agenda<Name, u64>| if recent.len() > RECENT_MAX { Instant::END } else { now };
        while let Some((_, token)) = self.recent.pop_if(due(&self.recent), |_| true) {
            self.forgotten = self.forgotten.max(token);
        }
        self.common = self.common.max(self.forgotten);
        // A layout's floor is due no earlier than those of its parts, so the common one covers it by now.
        while self.layouts.pop(now).is_some() {}
        if self.layouts.len() > RECENT_MAX {
            self.bind();
        }
    }
}
