//! Bugs that can be planted in the lease, to check that the model checker and the simulations find them. They take
//! effect only with the feature `planted`.

/// A bug in the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Bug {
    /// A voter grants as soon as it has started.
    GrantsAfterRestart,
    /// A holder counts the whole duration of a grant, as if all clocks agreed.
    IgnoresDrift,
    /// One vote less than a majority is enough.
    MinorityElects,
    /// A voter that restarts does not read its ceiling.
    ForgetsTokens,
    /// A new era begins while grants of the old one last.
    ChangesAtOnce,
    /// A voter endorses nodes that leave each other out.
    EndorsesAnyone,
    /// A voter without its record votes in any era that another node reports.
    TrustsLostRecord,
    /// A node adopts the era with the highest number, whatever its history.
    AdoptsAnyHistory,
    /// A voter grants parts of two layouts of one group.
    IgnoresLayouts,
}

impl Bug {
    /// Whether this is the planted bug.
    pub(crate) fn is(self, planted: Option<Self>) -> bool {
        cfg!(any(test, feature = "planted")) && planted == Some(self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
