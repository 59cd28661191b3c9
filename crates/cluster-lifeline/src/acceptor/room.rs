//! The limits on lifelines, and which one gives way to a new one.
//!
//! A lifeline is *stale* once its keys have been dismissed. Stale ones give way first, and then those of clients. Each
//! ends with a reset: its holder may be alive, and an orderly end would say that this process is not.

use std::sync::atomic::Ordering;
use std::time::Duration;

use socket2::SockRef;

use super::{Admitted, Holder, Known, Line, Worker};

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The most connections, including those whose peers have not identified themselves.
    pub(super) total: usize,
    /// The most lifelines of clients among them.
    pub(super) clients: usize,
}

impl Limits {
    /// There is room for some hundred members. Clients get only a quarter, because the thread may have to share the
    /// application's file descriptors, of which there are often just 1,024.
    pub(super) const DEFAULT: Self = Self { total: 1_024, clients: 256 };
}

impl Worker {
    /// Ends a lifeline for a new connection, which may be a member's. Returns whether one could give way.
    pub(super) fn make_room(&mut self, known: &Known) -> bool {
        known.refused.fetch_add(1, Ordering::Relaxed);
        let keys = known.keys();
        let stale = self.lines.iter().find(|(_, line)| line.is_stale(&keys));
        let token = stale.or_else(|| self.kept_for(Holder::Client).next()).map(|(token, _)| *token);
        token.is_some_and(|token| self.reset(token))
    }

    /// Returns whether a client that has asked this question may have a lifeline. That replaces an earlier one with the
    /// same keys, so that one link cannot use up the quota.
    pub(super) fn make_room_for_client(&mut self, known: &Known, question: [u8; 32]) -> bool {
        let keys = known.keys();
        let is_full = self.kept_for(Holder::Client).count() >= self.limits.clients;
        let earlier = self.kept_for(Holder::Client).find(|(_, line)| line.asked() == Some(question));
        let stale = || self.kept_for(Holder::Client).find(|(_, line)| is_full && line.is_stale(&keys));
        let token = earlier.or_else(stale).map(|(token, _)| *token);
        let has_room = token.map_or(!is_full, |token| self.reset(token));
        known.clients_refused.fetch_add(u64::from(!has_room), Ordering::Relaxed);
        has_room
    }

    pub(super) fn reset_clients(&mut self) {
        for token in Vec::from_iter(self.kept_for(Holder::Client).map(|(token, _)| *token)) {
            self.reset(token);
        }
    }

    /// Ends a lifeline with a reset. Returns `false`, and keeps it, if the system does not allow that.
    fn reset(&mut self, token: usize) -> bool {
        let will_reset = |line: &Line| SockRef::from(&line.stream).set_linger(Some(Duration::ZERO)).is_ok();
        self.lines.get(&token).is_some_and(will_reset) && self.lines.remove(&token).is_some()
    }
}

impl Line {
    fn is_stale(&self, keys: &Admitted) -> bool {
        self.asked().is_some_and(|question| !keys.contains_key(&question))
    }
}
