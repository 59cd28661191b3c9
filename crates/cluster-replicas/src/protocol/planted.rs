//! A bug for each rule, with which this crate's unit tests check that they would notice its loss. No other build has them.

/// The loss of one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    IgnoresDisk,
    SkipsCheckBefore,
    SkipsCheckAfter,
    ForgetsVote,
    ReadsNewRingWhileCopying,
    WritesOneRingWhileCopying,
    WritesOneRingWhileSwitching,
    EndsSwitchingAtOnce,
    SwitchesToSilentRing,
    TakesMajorityForCover,
    CopiesToOneDisk,
    CountsEarlierCopy,
    DeletesDuringChange,
    ServesKeysBeingDeleted,
    IgnoresHighestVote,
    BreaksPromise,
    VotesOnlyOnce,
    NeverResumesVote,
    CreatesByMajority,
    LetsOwnersFall,
    FirstLayoutDeletes,
    StrangerDeletes,
    TakesAnyName,
    AdoptsAnotherId,
    /// The remaining ones are mistakes of whoever drives the core.
    #[cfg(test)]
    UsesUnsavedLayout,
    #[cfg(test)]
    ScansBeforeEnforcing,
    #[cfg(test)]
    BallotLacksLife,
    #[cfg(test)]
    NeverAbandons,
}

#[cfg(test)]
thread_local! {
    pub(super) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    #[cfg(test)]
    pub(super) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    #[cfg(not(test))]
    pub(super) const fn is_planted(self) -> bool {
        false
    }
}
