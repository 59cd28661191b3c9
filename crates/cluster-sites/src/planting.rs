//! Plants a bug on a thread, so that a test can show that its checks find it.
//!
//! A simulated world runs on one thread, so the bug holds for all its nodes and clients, and no setting has to carry it.
//! Tests on other threads do not see it. Neither does a node with its own I/O thread, so plant bugs in simulated worlds.

use std::cell::Cell;
use std::marker::PhantomData;

use crate::bug::Bug;

/// Whether planted bugs take effect in this build.
pub const PLANTING: bool = cfg!(feature = "planted");

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Gives the thread its former bug back when it is dropped.
#[derive(Debug)]
#[must_use = "the bug is gone when this is dropped"]
pub struct Planted {
    former: Option<Bug>,
    /// On another thread, it would end the wrong bug.
    not_send: PhantomData<*const ()>,
}

impl Bug {
    /// Makes this the thread's only bug until the guard is dropped.
    pub fn plant(self) -> Planted {
        Planted { former: PLANTED.replace(Some(self)), not_send: PhantomData }
    }
}

impl Drop for Planted {
    fn drop(&mut self) {
        PLANTED.set(self.former);
    }
}

/// Wraps work for another thread, so that it runs with the bug of this one.
pub fn inheriting_bug<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let bug = PLANTED.get();
    move || {
        let _planted = bug.map(Bug::plant);
        work()
    }
}

/// The value of a [`planted!`](crate::planted) in builds in which bugs take effect.
#[inline]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug) && take_effect()
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::planted;

    #[test]
    fn a_bug_lasts_as_long_as_its_guard_and_hides_the_former_one() {
        let both = || [planted!(KeepLoser), planted!(SkipLeave)];
        let outer = Bug::KeepLoser.plant();
        assert_eq!(both(), [true, false]);
        let inner = Bug::SkipLeave.plant();
        assert_eq!(both(), [false, true]);
        drop(inner);
        assert_eq!(both(), [true, false]);
        drop(outer);
        assert_eq!(both(), [false, false]);
    }

    #[test]
    fn another_thread_has_the_bug_only_if_it_inherits_it() {
        let _planted = Bug::KeepLoser.plant();
        let ask = || planted!(KeepLoser);
        assert!(!thread::spawn(ask).join().unwrap());
        assert!(thread::spawn(inheriting_bug(ask)).join().unwrap());
    }
}
