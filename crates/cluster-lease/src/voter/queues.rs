//! Who waits for which name. A free name is reserved for its first waiter, who is told so. Waiters bring their own
//! tickets, so all voters put them in the same order. None of this bears on safety.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, NodeId};

use super::{NAMES_PER_SESSION_MAX, Process};
use crate::agenda::Agenda;
use crate::message::Name;
use crate::page::{PAGES_APART, Page};

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Queues {
    /// How long a name stays reserved, and the time between two notices of it.
    patience: Duration,
    by_name: BTreeMap<Name, BTreeSet<(u64, Process)>>,
    waiters: BTreeMap<Process, Waiter>,
    reserved: Agenda<Name>,
    /// When each waiter's next page of notices is due.
    pages: Agenda<Process>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Waiter {
    tickets: BTreeMap<Name, u64>,
    /// Repeated until the waiter mentions the name, even after it has lost its turn.
    notices: Agenda<Name>,
    page_at: Instant,
}

impl Queues {
    pub(super) fn new(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    pub(super) fn next_deadline(&self) -> Instant {
        self.reserved.next_deadline().min(self.pages.next_deadline())
    }

    pub(super) fn first(&self, name: &Name) -> Option<&Process> {
        self.by_name.get(name)?.first().map(|(_, process)| process)
    }

    /// A process has mentioned a name. With the ticket 0 it does not wait for it.
    pub(super) fn set_ticket(&mut self, process: &Process, name: &Name, ticket: u64) {
        self.leave(process, name);
        let waiter = self.waiters.entry(process.clone()).or_default();
        waiter.notices.remove(name);
        if ticket != 0 && waiter.tickets.len().max(waiter.notices.len()) < NAMES_PER_SESSION_MAX {
            waiter.tickets.insert(name.clone(), ticket);
            self.by_name.entry(name.clone()).or_default().insert((ticket, process.clone()));
        }
    }

    fn leave(&mut self, process: &Process, name: &Name) {
        let ticket = self.waiters.get_mut(process).and_then(|waiter| waiter.tickets.remove(name));
        let Some((ticket, queue)) = ticket.zip(self.by_name.get_mut(name)) else { return };
        queue.remove(&(ticket, process.clone()));
        if queue.is_empty() {
            self.by_name.remove(name);
        }
    }

    /// Takes a process out of all queues, and returns their names. If it still runs, the notices bring it back.
    pub(super) fn skip(&mut self, now: Instant, process: &Process) -> Vec<Name> {
        let names = Vec::from_iter(self.waiters.get(process).iter().flat_map(|waiter| waiter.tickets.keys()).cloned());
        for name in &names {
            self.leave(process, name);
            self.notify(now + self.patience, process, name);
        }
        names
    }

    pub(super) fn remove(&mut self, now: Instant, process: &Process) -> Vec<Name> {
        let names = self.skip(now, process);
        self.waiters.remove(process);
        self.pages.remove(process);
        names
    }

    /// A name's grant or queue may have changed.
    pub(super) fn update(&mut self, now: Instant, name: &Name, is_free: bool) {
        let Some(first) = self.first(name).filter(|_| is_free).cloned() else { return self.reserved.remove(name) };
        let is_told = self.waiters.get(&first).is_some_and(|waiter| waiter.notices.get(name).is_some());
        if !is_told || self.reserved.get(name).is_none() {
            self.notify(now, &first, name);
            self.reserved.set(name, now + self.patience, ());
        }
    }

    fn notify(&mut self, at: Instant, process: &Process, name: &Name) {
        if let Some(waiter) = self.waiters.get_mut(process) {
            waiter.notices.set(name, at, ());
            self.pages.set(process, waiter.notices.next_deadline().max(waiter.page_at), ());
        }
    }

    /// A waiter that lets its turn pass loses it.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(name) = self.reserved.pop(now) {
            if let Some(first) = self.first(&name).cloned() {
                self.leave(&first, &name);
                self.update(now, &name, true);
            }
        }
    }

    pub(super) fn poll_notices(&mut self, now: Instant) -> Option<(NodeId, Vec<Name>)> {
        loop {
            let process = self.pages.pop(now)?;
            let Some(waiter) = self.waiters.get_mut(&process) else { continue };
            let mut page = Page::default();
            let due = std::iter::from_fn(|| waiter.notices.pop_if(now, |name| page.takes(name.len())));
            let names = Vec::from_iter(due.map(|(name, ())| name));
            names.iter().for_each(|name| waiter.notices.set(name, now + self.patience, ()));
            if page.is_full() {
                waiter.page_at = now + PAGES_APART;
            }
            self.pages.set(&process, waiter.notices.next_deadline().max(waiter.page_at), ());
            if !names.is_empty() {
                return Some((process.0, names));
            }
        }
    }
}
