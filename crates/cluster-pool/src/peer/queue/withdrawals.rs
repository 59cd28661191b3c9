//! Knows where each keyed request is that its caller may withdraw, from when it is queued until its outcome.
//!
//! One that was never written leaves the queue. Of any other, the receiver must be told, by the request's number on the
//! lane. If the link breaks meanwhile, the request is sent again like any other, and then withdrawn again.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use super::keyed::Place;

/// Names a request among those of its peer, wherever it waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WithdrawalId(NonZeroU64);

#[derive(Debug, Clone, Copy)]
enum Stage {
    Queued(Place),
    /// It has this number on the lane.
    Written(u64),
}

#[derive(Debug)]
struct Withdrawable {
    stage: Stage,
    is_withdrawn: bool,
}

#[derive(Debug, Default)]
pub(super) struct Withdrawals {
    ids_given: u64,
    requests: BTreeMap<WithdrawalId, Withdrawable>,
    /// The numbers of which the receiver has yet to be told.
    untold: Vec<u64>,
}

impl Withdrawals {
    pub(super) const fn next_id(&mut self) -> WithdrawalId {
        self.ids_given += 1;
        WithdrawalId(NonZeroU64::MIN.saturating_add(self.ids_given))
    }

    pub(super) fn note_queued(&mut self, id: WithdrawalId, place: Place) {
        let stage = Stage::Queued(place);
        self.requests.entry(id).or_insert(Withdrawable { stage, is_withdrawn: false }).stage = stage;
    }

    pub(super) fn note_written(&mut self, id: WithdrawalId, number: u64) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.stage = Stage::Written(number);
            self.untold.extend(request.is_withdrawn.then_some(number));
        }
    }

    pub(super) fn note_outcome(&mut self, id: WithdrawalId) {
        self.requests.remove(&id);
    }

    pub(super) fn is_withdrawn(&self, id: WithdrawalId) -> bool {
        self.requests.get(&id).is_some_and(|request| request.is_withdrawn)
    }

    /// Returns the request's place if it is in the queue.
    pub(super) fn withdraw(&mut self, id: WithdrawalId) -> Option<Place> {
        let request = self.requests.get_mut(&id)?;
        request.is_withdrawn = true;
        match request.stage {
            Stage::Queued(place) => return Some(place),
            Stage::Written(number) => self.untold.push(number),
        }
        None
    }

    pub(super) fn take_untold(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.untold)
    }
}
