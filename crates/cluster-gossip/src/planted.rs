//! Bugs that can be planted in the core, to check that the simulations find them. Builds without the feature `planted`
//! contain none of them.

/// A bug in the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A node does not refute accusations of itself.
    SkipRefutation,
    /// A claim with an equal incarnation always replaces the one that is held.
    AcceptEqualIncarnation,
    /// Every other member is missing from the rings.
    RingMissesMember,
    /// A leave is neither announced directly nor gossiped: others learn of it only when views are compared.
    StarvedLeave,
    /// Verdicts are two seconds early.
    VerdictBeforeP,
    /// A node that was stopped counts that time as silence of the others.
    WakingAccuses,
    /// Equal views have different roots.
    RootsNeverMatch,
    /// One accuser is enough for a verdict after P.
    OneVoteConvicts,
    /// A change of metadata is not announced.
    MetadataNotTold,
    /// Some members are recorded with a wrong address.
    WrongAddress,
    /// Some changes are published without an event.
    EventsLost,
    /// A refutation is sent only once, whether or not it was heard.
    RefutesOnce,
    /// A node that learns of a suspect counts the silence from that moment.
    NewcomerPutsOff,
    /// Accusations count even if the wrong node signed them.
    BelievesVotes,
    /// A member counts as left as soon as any node says so.
    BelievesLeaves,
    /// A node gives up its name because others mention an older process.
    NameLostUnseen,
    /// One observer that was told by the kernel is enough for a verdict.
    OneKernelConvicts,
    /// The end of a lifeline counts as the end of the process, whatever the kernel says.
    EndConvicts,
    /// A node that has lost most others takes the rest for the whole cluster, and considers itself in good standing.
    ForgetsTheMissing,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 19] = [
        Self::SkipRefutation,
        Self::AcceptEqualIncarnation,
        Self::RingMissesMember,
        Self::StarvedLeave,
        Self::VerdictBeforeP,
        Self::WakingAccuses,
        Self::RootsNeverMatch,
        Self::OneVoteConvicts,
        Self::MetadataNotTold,
        Self::WrongAddress,
        Self::EventsLost,
        Self::RefutesOnce,
        Self::NewcomerPutsOff,
        Self::BelievesVotes,
        Self::BelievesLeaves,
        Self::NameLostUnseen,
        Self::OneKernelConvicts,
        Self::EndConvicts,
        Self::ForgetsTheMissing,
    ];

    /// The first ones, which a simulated small cluster of cores reveals. The others need the whole stack, or a test of
    /// their own.
    pub const IN_THE_ENGINE: &[Self] = Self::ALL.split_at(7).0;

    /// Whether this is the planted bug.
    #[cfg(feature = "planted")]
    pub(crate) fn is(self, planted: Option<Self>) -> bool {
        planted == Some(self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[cfg(feature = "planted")]
#[inline(never)]
pub(crate) fn take_effect() -> bool {
    std::hint::black_box(true)
}
