//! What a keeper does when its shard is out of service, before it releases the lease. Pure: the keeper says how things
//! stand, takes the step, and asks again. `docs/dev/shards.md` follows a move.

/// After this many failed loads, which take some seconds, the saved state may be the cause and is dropped.
const FAILURES_MAX: u8 = 10;

/// Up to this many, the member may be the cause, and passes the shard on.
pub(super) const FAILURES_TO_PASS_MAX: u8 = 4;

/// Why the shard is not served any more in this term, or never was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The term is stopping, or nobody is to take the shard. It was saved if it had been loaded.
    Stopped,
    /// It was saved for a successor that has confirmed an offer.
    Moving,
    LoadFailed(Source),
    /// A request, a task or the `save` has failed, so its state is gone.
    Broken,
}

/// How this node has come by the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It had no owner, or this node had it before.
    Claim,
    /// Its owner was serving it, and could go on.
    Offer,
    /// Its owner could not keep it.
    UrgentOffer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Send it to the successor or, if that fails, to any member.
    HandOver,
    /// Offer it to the member that it came from, and then to others.
    GiveBack,
    /// Offer it to any member.
    GiveAway,
    /// Back off with the lease, because another member's term would make the saved state useless.
    Pause,
    /// Back off, and then go first in the queue for the lease. At a stand-in, it would take a load there and a move back.
    Reload,
    /// Go first in the queue for the lease, with the saved state.
    Keep,
    /// Release the lease. Saved state that is still here is dropped.
    Release,
}

/// How things stand.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    /// How many loads have failed with the saved state; `None` if there is none, or another member has it now.
    pub(super) failures: Option<u8>,
    pub(super) is_wanted: bool,
    pub(super) is_shutting_down: bool,
    /// Whether this node takes any shards.
    pub(super) takes_shards: bool,
}

impl End {
    pub(super) const fn first_step(self, facts: Facts) -> Step {
        let may_load_elsewhere = matches!(facts.failures, Some(1..=FAILURES_TO_PASS_MAX));
        match self {
            Self::Moving => Step::HandOver,
            Self::Broken if facts.is_wanted => Step::Reload,
            Self::Broken => Step::Release,
            Self::LoadFailed(Source::Offer) => Step::GiveBack,
            Self::LoadFailed(Source::UrgentOffer) if may_load_elsewhere => Step::GiveBack,
            Self::LoadFailed(_) | Self::Stopped => facts.preserve(),
        }
    }
}

impl Step {
    pub(super) const fn next(self, facts: Facts) -> Self {
        let has_state = facts.failures.is_some();
        match self {
            // Every member has been tried. Another round would only keep the shard out of service.
            Self::HandOver if has_state && facts.takes_shards => Self::Keep,
            Self::HandOver | Self::GiveBack => facts.preserve(),
            Self::Pause => facts.place(),
            Self::GiveAway if has_state => Self::Keep,
            Self::GiveAway | Self::Reload | Self::Keep | Self::Release => Self::Release,
        }
    }
}

impl Facts {
    /// Gets state that has no successor to the next term.
    const fn preserve(self) -> Step {
        match self.failures {
            None | Some(FAILURES_MAX..) => Step::Release,
            Some(0) => self.place(),
            Some(_) => Step::Pause,
        }
    }

    const fn place(self) -> Step {
        if self.is_shutting_down || !self.is_wanted { Step::GiveAway } else { Step::Keep }
    }
}

#[cfg(test)]
mod tests {
    use super::Source::{Claim, Offer, UrgentOffer};
    use super::Step::{GiveAway, GiveBack, HandOver, Keep, Pause, Release, Reload};
    use super::*;

    const SERVING: Facts = Facts { failures: None, is_wanted: true, is_shutting_down: false, takes_shards: true };
    const UNWANTED: Facts = Facts { is_wanted: false, ..SERVING };
    const LEAVING: Facts = Facts { is_shutting_down: true, takes_shards: false, ..UNWANTED };

    /// The steps before the release, if only `taken_in` gets the state to another member.
    fn steps(end: End, mut facts: Facts, taken_in: Option<Step>) -> Vec<Step> {
        let first = end.first_step(facts);
        let next = |step: &Step| {
            facts.failures.take_if(|_| taken_in == Some(*step));
            Some(step.next(facts))
        };
        std::iter::successors(Some(first), next).take_while(|step| *step != Release).take(9).collect()
    }

    #[test]
    fn each_end_of_a_term_has_its_steps() {
        for (end, facts, failures, taken_in, meant) in [
            (End::Moving, UNWANTED, Some(0), Some(HandOver), &[HandOver][..]),
            (End::Moving, UNWANTED, None, None, &[HandOver]),
            (End::Moving, UNWANTED, Some(0), None, &[HandOver, Keep]),
            (End::Moving, LEAVING, Some(0), Some(GiveAway), &[HandOver, GiveAway]),
            (End::Stopped, SERVING, Some(0), None, &[Keep]),
            (End::Stopped, SERVING, None, None, &[]),
            (End::Stopped, LEAVING, Some(0), Some(GiveAway), &[GiveAway]),
            (End::Stopped, Facts { is_shutting_down: true, ..SERVING }, Some(0), Some(GiveAway), &[GiveAway]),
            (End::Stopped, UNWANTED, Some(0), None, &[GiveAway, Keep]),
            (End::Broken, SERVING, None, None, &[Reload]),
            (End::Broken, UNWANTED, None, None, &[]),
            (End::LoadFailed(Claim), SERVING, None, None, &[]),
            (End::LoadFailed(Claim), SERVING, Some(9), None, &[Pause, Keep]),
            (End::LoadFailed(Claim), SERVING, Some(10), None, &[]),
            (End::LoadFailed(Claim), UNWANTED, Some(1), Some(GiveAway), &[Pause, GiveAway]),
            (End::LoadFailed(Offer), SERVING, None, None, &[GiveBack]),
            (End::LoadFailed(Offer), SERVING, Some(1), Some(GiveBack), &[GiveBack]),
            (End::LoadFailed(Offer), SERVING, Some(1), None, &[GiveBack, Pause, Keep]),
            (End::LoadFailed(UrgentOffer), SERVING, None, None, &[]),
            (End::LoadFailed(UrgentOffer), SERVING, Some(4), Some(GiveBack), &[GiveBack]),
            (End::LoadFailed(UrgentOffer), SERVING, Some(5), None, &[Pause, Keep]),
        ] {
            let facts = Facts { failures, ..facts };
            assert_eq!(steps(end, facts, taken_in), meant, "{end:?} with {facts:?}, taken in {taken_in:?}");
        }
    }
}
