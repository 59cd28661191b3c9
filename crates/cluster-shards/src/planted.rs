//! Bugs that can be planted, to check that the simulations find them. They take effect only with the feature `planted`.

/// A bug in the shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "planted"), expect(unreachable_pub, reason = "the feature exports it"))]
#[non_exhaustive]
pub enum Bug {
    /// A caller repeats a request that may have been handled.
    RepeatsUnknown,
    /// An owner goes on serving after its term.
    ServesAfterTerm,
    /// Passed state is used whichever terms came between.
    UsesStaleState,
    /// Requests wait for their handler until their deadline.
    NeverSheds,
    /// Every load begins as soon as its lease is granted.
    LoadsAllAtOnce,
    /// A request that closes a cycle waits like any other.
    IgnoresCycles,
    /// A successor that no longer wants a shard forgets the state that it has accepted.
    ForgetsArrivals,
}

impl Bug {
    /// Whether this is the planted bug.
    pub(crate) fn is(self, planted: Option<&Self>) -> bool {
        cfg!(feature = "planted") && planted == Some(&self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
