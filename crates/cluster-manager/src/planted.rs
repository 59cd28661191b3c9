//! Bugs that can be planted into the loop, to prove that the simulations find them. Only with feature `planted`; a
//! build without it contains none of this.

/// A bug in this crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The membership core is not told that a link is gone.
    ForgetLinkDown,
    /// A node that is told to leave stops without telling the others.
    SkipLeave,
    /// Members that were declared failed are not dialled any more.
    NeverReconnect,
    /// Peers' answers to requests never reach the core.
    LoseAnswers,
    /// The state file is neither read nor written.
    RememberNobody,
    /// A state file that is partly unreadable is treated as missing and overwritten.
    OverwriteDamaged,
    /// After a failed write, the state file is not written any more.
    DiskErrorEndsMemory,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 7] = [
        Self::ForgetLinkDown,
        Self::SkipLeave,
        Self::NeverReconnect,
        Self::LoseAnswers,
        Self::RememberNobody,
        Self::OverwriteDamaged,
        Self::DiskErrorEndsMemory,
    ];

    /// Whether this is the planted bug. Never true without the feature.
    pub(crate) fn is(self, planted: Option<Self>) -> bool {
        cfg!(feature = "planted") && planted == Some(self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
