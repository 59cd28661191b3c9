//! An async lock that its holder can lend. It makes the handlers of a node's messages to itself run one at a time,
//! unless the messages have keys.
//!
//! Only the first message of each priority waits for the lock, so no priority waits for another's backlog.
//!
//! A handler may send its own node a message with another priority, and await the outcome. With a plain lock, that
//! would deadlock. So while it awaits the ticket, it *lends* the lock to that message and to those before it in their
//! lane, one at a time. Messages are numbered in the order of sending, so a loan is a lane and a last number.
//!
//! `peer/to_self.rs` is the only user, and follows these steps:
//!
//! 1. The first message of a lane calls [`HandlerLock::take`], and keeps the guard until its handler has returned.
//! 2. If that handler sends a message to its own node, a [`Loan`] is stored in the message's ticket. Nothing is lent
//!    yet, because the handler may never await the ticket.
//! 3. Each poll of the ticket by a handler that has a guard calls [`Loan::grant`]. Dropping the ticket ends the loan.
//!
//! A borrower gets a guard of its own, and may lend that in turn. A loan does not change the order within a lane, so it
//! cannot help a message in the lender's own lane.

use std::sync::{Arc, Weak};

use cluster_types::internal::sync::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::message::LANES;

/// The lock of one node.
#[derive(Debug)]
pub(crate) struct HandlerLock {
    /// Has one permit, which is the lock itself.
    free: Arc<Semaphore>,
    /// By lane: the lender, and the number of the last message that may borrow from it. Numbers begin at 1, so the
    /// default lends nothing. Items with keys take no lock, so nobody borrows from the entry of their lane.
    loans: Mutex<[(Weak<HandlerGuard>, u64); LANES]>,
    /// Notified when a loan begins or ends.
    lent: Notify,
}

/// The right to run. It is released when its handler and all that have borrowed it have ended.
#[derive(Debug)]
pub(crate) struct HandlerGuard {
    _permit: OwnedSemaphorePermit,
    /// Keeps the lender's guard alive, in case its handler returns first.
    _lender: Option<Arc<Self>>,
    /// What its borrowers wait for.
    free: Arc<Semaphore>,
}

impl HandlerGuard {
    /// Takes the only permit of `free`: that of the lock, or of a lender.
    async fn after(free: &Arc<Semaphore>, lender: Option<Arc<Self>>) -> Arc<Self> {
        let permit = Arc::clone(free).acquire_owned().await.expect("nobody closes it");
        Arc::new(Self { _permit: permit, _lender: lender, free: Arc::new(Semaphore::new(1)) })
    }
}

impl HandlerLock {
    pub(crate) fn new() -> Self {
        Self { free: Arc::new(Semaphore::new(1)), loans: Mutex::default(), lent: Notify::new() }
    }

    /// Waits for the lock, or for a loan that covers this message, which is the first of its lane.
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
            let (lender, last) = self.loans.lock()[lane].clone();
            let Some(lender) = lender.upgrade().filter(|_| number <= last) else {
                lent.await;
                continue;
            };
            let free = Arc::clone(&lender.free);
            tokio::select! {
                biased;
                // The loan has changed, and must be checked again.
                () = lent => {}
                guard = HandlerGuard::after(&free, Some(lender)) => return guard,
            }
        }
    }
}

/// The offer of a handler to let one message run while it waits for that message. Dropping it ends the loan for the
/// messages that have not begun.
pub(crate) struct Loan {
    pub(crate) handler_lock: Arc<HandlerLock>,
    /// The index of the awaited message's lane.
    pub(crate) lane: usize,
    /// The number of the awaited message. It and the earlier ones of its lane may borrow.
    pub(crate) number: u64,
}

impl Loan {
    /// Lends the guard, unless a live loan already covers this message. A lane has one loan, so this replaces one for
    /// an earlier message. That one is not restored when this one ends, but is granted again at the next poll of its
    /// ticket.
    pub(crate) fn grant(&self, guard: Weak<HandlerGuard>) {
        let loan = &mut self.handler_lock.loans.lock()[self.lane];
        if loan.1 < self.number || loan.0.strong_count() == 0 {
            *loan = (guard, self.number);
            self.handler_lock.lent.notify_waiters();
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let loan = &mut self.handler_lock.loans.lock()[self.lane];
        // Otherwise this loan was never granted, or one for a later message has replaced it.
        if loan.1 == self.number {
            *loan = Default::default();
            self.handler_lock.lent.notify_waiters();
        }
    }
}
