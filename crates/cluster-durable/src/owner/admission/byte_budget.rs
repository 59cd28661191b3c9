//! A weighted semaphore over bytes, which requests and messages share.
//!
//! There are four *classes*: small and large requests, and small and large messages. Each class has its own queue, and
//! can always take an eighth of the capacity. Beyond that, messages are admitted only while half of the capacity is
//! free. So neither a backlog nor large states keep a small request waiting.
//!
//! Every change that frees bytes must go through `ByteBudget::update`, because nothing else wakes the waiters.
//!
//! A *request* has a caller that waits for the answer. A *message* was left in the store by a handler, and has no
//! caller. A *backlog* is many messages that are overdue. A waiter's `Priority` gives its kind, rank and deadline. Each
//! queue serves its oldest waiter and that of the highest rank alternately.

use std::sync::Arc;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::oneshot;

use super::deadlines::{Kind, Priority};
use super::fair_queue::{Arrival, FairQueue};

/// The largest weight in the small classes.
pub(crate) const SMALL: usize = 16 * 1024;

/// An index that stands for small requests, large requests, small messages or large messages, in this order.
#[derive(Clone, Copy)]
struct Class(usize);

impl Class {
    const ALL: [Self; 4] = [Self(0), Self(1), Self(2), Self(3)];

    fn of(kind: Kind, weight: usize) -> Self {
        Self(2 * kind as usize + usize::from(weight > SMALL))
    }

    const fn is_of_requests(self) -> bool {
        self.0 < 2
    }
}

pub(crate) struct ByteBudget(Mutex<State>);

struct State {
    capacity: usize,
    /// The bytes that the permits of each class hold.
    used: [usize; 4],
    /// The waiters of each class, with the weights that they ask for.
    waiting: [FairQueue<(usize, oneshot::Sender<Permit>)>; 4],
    has_been_full: bool,
}

/// A share of the budget, which is given back when the permit is dropped.
pub(crate) struct Permit {
    budget: Arc<ByteBudget>,
    class: Class,
    weight: usize,
}

/// A guard that takes a waiter out of its queue if the wait times out or is cancelled.
struct Queued<'a>(&'a ByteBudget, Class, Arrival);

impl State {
    /// The waiter's own weight does not count, so a heavy waiter cannot starve. Its permit may exceed the capacity.
    fn admits(&self, class: Class) -> bool {
        let ceiling = if class.is_of_requests() { self.capacity } else { self.capacity / 2 };
        self.used[class.0] <= self.capacity / 8 || self.used.iter().sum::<usize>() < ceiling
    }
}

impl ByteBudget {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { capacity, used: [0; 4], waiting: Default::default(), has_been_full: false })))
    }

    pub(crate) fn try_acquire(self: &Arc<Self>, kind: Kind, weight: usize) -> Option<Permit> {
        let class = Class::of(kind, weight);
        let mut state = self.0.lock();
        (state.waiting[class.0].is_empty() && state.admits(class)).then(|| self.permit(&mut state, class, weight))
    }

    /// Grants a permit even if the budget is full, for the little work that must not wait.
    pub(crate) fn force(self: &Arc<Self>, weight: usize) -> Permit {
        self.permit(&mut self.0.lock(), Class::of(Kind::Request, weight), weight)
    }

    /// Returns `None` if the priority's deadline comes first. The call is cancel safe.
    pub(crate) async fn acquire(self: &Arc<Self>, priority: Priority, weight: usize) -> Option<Permit> {
        match self.try_acquire(priority.kind(), weight) {
            Some(permit) => Some(permit),
            // The wait is boxed, so that the future of the usual request carries no timer.
            None => Box::pin(self.wait(priority, weight)).await,
        }
    }

    async fn wait(self: &Arc<Self>, priority: Priority, weight: usize) -> Option<Permit> {
        let class = Class::of(priority.kind(), weight);
        let (sender, granted) = oneshot::channel();
        let _queued = self.update(|state| {
            state.has_been_full = true;
            Queued(self, class, state.waiting[class.0].push(priority.rank(), (weight, sender)))
        });
        priority.wait(granted).await?.ok()
    }

    pub(crate) fn resize(self: &Arc<Self>, capacity: usize) {
        self.update(|state| state.capacity = capacity);
    }

    /// Whether anything has waited since the last call.
    pub(crate) fn take_has_been_full(&self) -> bool {
        let state = &mut *self.0.lock();
        std::mem::replace(&mut state.has_been_full, state.waiting.iter().any(|queue| !queue.is_empty()))
    }

    fn permit(self: &Arc<Self>, state: &mut State, class: Class, weight: usize) -> Permit {
        state.used[class.0] += weight;
        Permit { budget: Arc::clone(self), class, weight }
    }

    /// Applies a change, and then admits the waiters that fit, beginning with the class that holds least.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let result = change(&mut state);
        let mut granted = Vec::new();
        while let Some(class) = Class::ALL
            .into_iter()
            .filter(|class| !state.waiting[class.0].is_empty() && state.admits(*class))
            .min_by_key(|class| state.used[class.0])
        {
            let (weight, sender) = state.waiting[class.0].pop().expect("it is not empty");
            granted.push((sender, self.permit(&mut state, class, weight)));
        }
        // The lock must be free here: a permit whose waiter has gone is dropped, which locks the budget again.
        drop(state);
        granted.into_iter().for_each(|(sender, permit)| drop(sender.send(permit)));
        result
    }
}

impl Permit {
    pub(crate) const fn weight(&self) -> usize {
        self.weight
    }

    /// Changes the weight without waiting, so use this only for bytes that are in memory already.
    pub(crate) fn resize(&mut self, weight: usize) {
        let former = std::mem::replace(&mut self.weight, weight);
        if former != weight {
            self.budget.update(|state| state.used[self.class.0] = state.used[self.class.0] - former + weight);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let Self(budget, class, arrival) = *self;
        budget.0.lock().waiting[class.0].remove(arrival);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn fill(budget: &Arc<ByteBudget>, kind: Kind, weight: usize) -> Vec<Permit> {
        std::iter::from_fn(|| budget.try_acquire(kind, weight)).collect()
    }

    #[test]
    fn messages_take_half_and_each_class_has_an_eighth_whatever_the_others_hold() {
        let budget = ByteBudget::new(80 * SMALL);
        let held =
            [(Kind::Message, 2 * SMALL), (Kind::Request, 2 * SMALL), (Kind::Request, SMALL), (Kind::Message, SMALL)]
                .map(|(kind, weight)| fill(&budget, kind, weight));
        assert_eq!(held.each_ref().map(Vec::len), [20, 20, 11, 11]);
    }

    #[test]
    fn a_waiter_that_gives_up_takes_nothing_with_it() {
        let budget = ByteBudget::new(0);
        let held = fill(&budget, Kind::Message, 1);
        let mut waiters = [1, 2].map(|due| Box::pin(budget.acquire(Priority::Message { due }, 1)));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        drop(held);
        let [granted, next] = waiters;
        drop(granted);
        assert!(next.now_or_never().is_some_and(|permit| permit.is_some()));
        assert_eq!(budget.0.lock().used, [0; 4]);
    }
}
