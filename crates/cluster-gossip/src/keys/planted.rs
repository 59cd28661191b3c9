//! Bugs that can be planted in the core of member keys, to check that its tests find them. Builds without the feature
//! `planted` contain none of them.

/// A bug in the core of member keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// Keys are accepted whatever their signature says.
    BelievesForwarders,
    /// An earlier version replaces a later one.
    AcceptsOlder,
    /// The version that was shown is forgotten while its member counts as failed.
    ForgetsFloor,
    /// The keys of a member stay when its life ends.
    KeepsTheDead,
    /// A lost message does not restart the conversation.
    IgnoresLoss,
    /// A subscription never moves, whatever other neighbours offer.
    NeverSwitches,
}

impl Bug {
    /// All bugs.
    pub const ALL: &[Self] = &[
        Self::BelievesForwarders,
        Self::AcceptsOlder,
        Self::ForgetsFloor,
        Self::KeepsTheDead,
        Self::IgnoresLoss,
        Self::NeverSwitches,
    ];

    /// Whether this is the planted bug.
    #[cfg(feature = "planted")]
    pub(super) fn is(self, planted: Option<Self>) -> bool {
        planted == Some(self) && crate::planted::take_effect()
    }

    #[cfg(not(feature = "planted"))]
    pub(super) const fn is(self, _planted: Option<Self>) -> bool {
        false
    }
}
