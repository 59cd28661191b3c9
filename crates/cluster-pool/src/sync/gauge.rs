//! A gauge: an atomic count of what is in use, such as bytes or running handlers. A guard subtracts its part when it is
//! dropped, so a cancelled future cannot leave the count too high.
//!
//! A gauge enforces no limit and wakes nobody. Code that compares it with a limit and then raises it may overshoot,
//! because another thread can do the same in between.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How much of something is in use.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicUsize);

impl Gauge {
    pub(crate) const fn new() -> Self {
        Self(AtomicUsize::new(0))
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Acquire)
    }

    /// Adds `by` until the result is dropped.
    pub(crate) fn raise(&self, by: usize) -> GaugeGuard<'_> {
        self.0.fetch_add(by, Ordering::AcqRel);
        GaugeGuard { gauge: self, by }
    }

    /// The same, for work that may move to another task.
    pub(crate) fn raise_owned(self: &Arc<Self>, by: usize) -> OwnedGaugeGuard {
        self.0.fetch_add(by, Ordering::AcqRel);
        OwnedGaugeGuard { gauge: Arc::clone(self), by }
    }
}

/// Lowers its gauge again when it is dropped.
#[derive(Debug)]
pub(crate) struct GaugeGuard<'a> {
    gauge: &'a Gauge,
    by: usize,
}

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.gauge.0.fetch_sub(self.by, Ordering::AcqRel);
    }
}

/// A [`GaugeGuard`] that borrows nothing.
#[derive(Debug)]
pub(crate) struct OwnedGaugeGuard {
    gauge: Arc<Gauge>,
    by: usize,
}

impl Drop for OwnedGaugeGuard {
    fn drop(&mut self) {
        self.gauge.0.fetch_sub(self.by, Ordering::AcqRel);
    }
}
