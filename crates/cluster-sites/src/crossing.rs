//! Points between two steps where another thread may run. A test that schedules threads itself (with shuttle, for
//! example) uses them to switch to another thread. No lock is held there.

use std::cell::Cell;

thread_local! {
    static COMES_BETWEEN: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// Ends the scheduling at crossings when it is dropped.
#[derive(Debug)]
#[must_use = "nobody comes between any more when this is dropped"]
pub struct Crossings(());

/// Calls `come_between` at each crossing of this thread until the guard is dropped. A second call replaces the first.
pub fn at_crossings(come_between: fn()) -> Crossings {
    COMES_BETWEEN.set(Some(come_between));
    Crossings(())
}

impl Drop for Crossings {
    fn drop(&mut self) {
        COMES_BETWEEN.set(None);
    }
}

/// The effect of a `crossing!` in builds that record sites.
pub fn cross() {
    // A thread can pass a crossing while it exits, when its thread-local values are already gone.
    if let Ok(Some(come_between)) = COMES_BETWEEN.try_with(Cell::get) {
        come_between();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static CAME: Cell<u32> = const { Cell::new(0) };
    }

    #[test]
    fn a_crossing_hook_runs_only_while_installed_and_only_on_its_own_thread() {
        cross();
        let crossings = at_crossings(|| CAME.set(CAME.get() + 1));
        cross();
        cross();
        std::thread::spawn(cross).join().unwrap();
        drop(crossings);
        cross();
        assert_eq!(CAME.get(), 2);
    }
}
