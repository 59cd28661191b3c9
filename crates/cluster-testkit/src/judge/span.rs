//! Spans of the time of a run.

/// A span of time in milliseconds. The end is not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// The end of a span that lasts.
pub(super) const NEVER: u64 = u64::MAX;

impl Span {
    pub(super) const fn contains(&self, at: u64) -> bool {
        self.from <= at && at < self.to
    }

    /// Its length, counted up to `at` at most.
    pub(super) const fn length_until(&self, at: u64) -> u64 {
        let to = if self.to < at { self.to } else { at };
        to.saturating_sub(self.from)
    }

    pub(super) const fn overlaps(&self, from: u64, to: u64) -> bool {
        self.from < to && from < self.to
    }
}
