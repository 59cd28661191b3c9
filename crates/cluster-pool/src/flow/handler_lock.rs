//! The handlers of a node's messages to itself take turns, unless the messages have keys.
//!
//! The first message of each priority waits for the turn, so no priority waits for another's backlog. A handler may
//! await the ticket of a message that it has sent with another priority. It then lends its turn to that message and
//! those before it, one at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::message::LANES;

#[derive(Debug)]
pub(crate) struct HandlerLock {
    free: Arc<Semaphore>,
    /// By lane: the lender, and the number of the last message that may borrow from it. Locked for one look or change.
    loans: Mutex<[(Weak<HandlerGuard>, u64); LANES]>,
    lent: Notify,
}

/// It ends when its handler and those that have borrowed it have ended.
#[derive(Debug)]
pub(crate) struct HandlerGuard {
    _permit: OwnedSemaphorePermit,
    _lender: Option<Arc<Self>>,
    /// What its borrowers wait for.
    free: Arc<Semaphore>,
}

impl HandlerGuard {
    async fn after(free: &Arc<Semaphore>, lender: Option<Arc<Self>>) -> Arc<Self> {
        let permit = Arc::clone(free).acquire_owned().await.expect("nobody closes it");
        Arc::new(Self { _permit: permit, _lender: lender, free: Arc::new(Semaphore::new(1)) })
    }
}

impl HandlerLock {
    pub(crate) fn new() -> Self {
        Self { free: Arc::new(Semaphore::new(1)), loans: Mutex::default(), lent: Notify::new() }
    }

    fn loans(&self) -> MutexGuard<'_, [(Weak<HandlerGuard>, u64); LANES]> {
        self.loans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For the first message of a lane.
    pub(crate) async fn take(&self, lane: usize, number: u64) -> Arc<HandlerGuard> {
        tokio::select! {
            biased;
            guard = HandlerGuard::after(&self.free, None) => guard,
            guard = self.borrow(lane, number) => guard,
        }
    }

    async fn borrow(&self, lane: usize, number: u64) -> Arc<HandlerGuard> {
        loop {
            let lent = self.lent.notified();
            let (lender, last) = self.loans()[lane].clone();
            let Some(lender) = lender.upgrade().filter(|_| number <= last) else {
                lent.await;
                continue;
            };
            let free = Arc::clone(&lender.free);
            tokio::select! {
                biased;
                () = lent => {}
                guard = HandlerGuard::after(&free, Some(lender)) => return guard,
            }
        }
    }
}

/// A handler's means to let one message run. Dropping it ends the loan for those that have not begun.
pub(crate) struct Loan {
    pub(crate) handler_lock: Arc<HandlerLock>,
    pub(crate) lane: usize,
    pub(crate) number: u64,
}

impl Loan {
    pub(crate) fn grant(&self, guard: Weak<HandlerGuard>) {
        let loan = &mut self.handler_lock.loans()[self.lane];
        if loan.1 < self.number || loan.0.strong_count() == 0 {
            *loan = (guard, self.number);
            self.handler_lock.lent.notify_waiters();
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let loan = &mut self.handler_lock.loans()[self.lane];
        if loan.1 == self.number {
            *loan = Default::default();
            self.handler_lock.lent.notify_waiters();
        }
    }
}
