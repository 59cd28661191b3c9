//! Decides when a node knows its cluster, or knows that it is the first.

use std::sync::Arc;

use cluster_pool::internal::ClientHold;

use crate::engine::Engine;
use crate::joining::first_join::FirstJoin;
use crate::services::keys::Keys;

pub(crate) struct JoinProgress {
    first_join: Arc<FirstJoin>,
    clients: Arc<ClientHold>,
    expect: Option<usize>,
    /// Whether the state file names members that had not left.
    remembers_members: bool,
    /// The number of discoveries that have not ended a query, and of those that have not had an answer.
    untried: usize,
    unanswered: usize,
    is_done: bool,
}

impl JoinProgress {
    pub(crate) fn new(
        (first_join, clients): (Arc<FirstJoin>, Arc<ClientHold>),
        expect: Option<usize>,
        discoveries: usize,
        remembers_members: bool,
    ) -> Self {
        let (untried, unanswered) = (discoveries, discoveries);
        Self { first_join, clients, expect, remembers_members, untried, unanswered, is_done: false }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.first_join.is_pending()
    }

    /// A discovery that had no answer before has ended a query.
    pub(super) fn note_query(&mut self, is_first: bool, is_answered: bool) {
        self.untried -= usize::from(is_first);
        self.unanswered -= usize::from(is_answered);
    }

    /// Call it before the engine's members are published: whoever sees a lone verdict must also see the isolation.
    pub(super) fn note_isolation(&self, engine: &Engine) {
        if engine.is_out_of_touch() {
            self.first_join.set_out_of_touch(true);
        }
    }

    /// Call it when the engine's members are published.
    pub(super) fn follow(&mut self, engine: &Engine, keys: [&Keys; 2]) {
        if self.first_join.set_out_of_touch(engine.is_out_of_touch()) {
            keys.into_iter().for_each(Keys::wake);
        }
        if self.is_done {
            return;
        }
        self.is_done = engine.swim().has_whole_view();
        let is_pending = !self.is_done && self.expects_others(engine);
        if self.first_join.set_pending(is_pending) {
            keys.into_iter().for_each(Keys::wake);
        }
        // With `expect` alone, nobody has told the node where its cluster is, and a client's call may be about to.
        let is_looking = is_pending && (self.unanswered > 0 || engine.awaits_seeds());
        let is_about_to_look = !self.is_done && self.remembers_members && !engine.has_tried_to_join();
        self.clients.set(is_looking || is_about_to_look);
        if self.is_done || !is_pending && engine.swim().has_admitted() {
            self.first_join.release_calls();
        }
    }

    fn expects_others(&self, engine: &Engine) -> bool {
        match self.expect {
            None => self.unanswered > 0 || engine.awaits_seeds(),
            // It may start a cluster, but looks for one first.
            Some(0 | 1) => self.untried > 0 || engine.awaits_seeds() && !engine.has_failed_round(),
            Some(_) => true,
        }
    }
}

impl Drop for JoinProgress {
    fn drop(&mut self) {
        self.first_join.note_loop_ended();
    }
}
