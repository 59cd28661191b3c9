//! Locks that ignore poisoning, for the crates of this workspace.
//!
//! A handler's panic is contained, and its node goes on. With the locks of `std`, a panic under a lock would make every
//! later user of that lock panic too. These wrap them, and return their guards, so clippy still finds a guard that is
//! held across an await.

use std::fmt;
use std::sync::{MutexGuard, PoisonError, RwLockReadGuard, RwLockWriteGuard};

/// A [`std::sync::Mutex`] that stays usable after a panic.
#[derive(Default)]
pub struct Mutex<T: ?Sized>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }

    /// The value.
    pub fn into_inner(self) -> T {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Blocks until this thread has the lock.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the lock unless it is held. This is for optional work, so it also declines after a panic under the lock.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().ok()
    }

    /// The value, without locking.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A [`std::sync::RwLock`] that stays usable after a panic.
#[derive(Default)]
pub struct RwLock<T>(std::sync::RwLock<T>);

impl<T> RwLock<T> {
    /// An unlocked lock.
    pub const fn new(value: T) -> Self {
        Self(std::sync::RwLock::new(value))
    }

    /// Blocks until this thread may read.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks until this thread may write.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: fmt::Debug> fmt::Debug for RwLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn a_panic_under_a_lock_leaves_it_usable_with_what_was_written() {
        let (mut mutex, rw_lock) = (Mutex::new(0), RwLock::new(0));
        let panicked = catch_unwind(|| {
            let mut guards = (mutex.lock(), rw_lock.write());
            (*guards.0, *guards.1) = (1, 2);
            panic!("under both locks");
        });
        assert!(panicked.is_err() && mutex.0.is_poisoned() && rw_lock.0.is_poisoned());

        assert!(mutex.try_lock().is_none());
        *mutex.lock() += 10;
        *mutex.get_mut() += 100;
        assert_eq!(mutex.into_inner(), 111);
        *rw_lock.write() += 10;
        assert_eq!(*rw_lock.read(), 12);
    }
}
