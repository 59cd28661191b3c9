//! Runs a handler, and turns what it has left into the effects of a commit.

use std::any::TypeId;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use futures_util::future::Either;
use tokio::time::Instant;

use crate::encoding::format::millis;
use crate::encoding::message_id;
use crate::encoding::trace::Trace;
use crate::entity::Entity;
use crate::entity::runner::{Cause, Changes, Input, Runner};
use crate::entity::turn::{Mode, Outgoing, Removal, TurnActions};
use crate::owner::database::Database;
use crate::owner::database::routes::Routes;
use crate::owner::shard::journal::{Effects, Forward, MessageKind, NewMessage, Withdrawal};
use crate::wire::Refusal;

pub(crate) struct Handler<E> {
    pub(crate) entity: E,
    pub(crate) routes: Arc<Routes>,
    pub(crate) database: Arc<Database>,
}

impl<E: Entity> Handler<E> {
    pub(crate) fn shard_of(&self, key: &str) -> u32 {
        self.routes.own.owners.shard_of(key)
    }

    /// Returns the reply. After an error there are no effects.
    pub(crate) fn run<'a>(&'a self, input: Input<'a>) -> impl Future<Output = (Effects, Result<Bytes, Refusal>)> + 'a {
        match (input.cause, message_id::trace_in(input.id)) {
            (Cause::Message { attempt }, Some(trace)) => {
                Either::Left(Box::pin(trace.resume(&self.routes.own.name, attempt, self.run_in(input, Trace::current))))
            }
            // The span of the node is no trace of anything.
            (Cause::Message { .. }, None) => Either::Right(self.run_in(input, || None)),
            (Cause::Request, _) => Either::Right(self.run_in(input, Trace::current)),
        }
    }

    async fn run_in(&self, input: Input<'_>, trace: fn() -> Option<Trace>) -> (Effects, Result<Bytes, Refusal>) {
        let key = input.key;
        let runner = Runner { entity: &self.entity, group: &self.routes.own.name, mode: Mode::Serve };
        let began = Instant::now();
        let (Changes { state, actions }, outcome) = runner.run(input, |_, _| Ok(())).await;
        self.database.monitor.activity().totals.runs.add(began.elapsed());
        let state = state.map(|state| (key.to_owned(), state));
        let mut effects = Effects { version: E::VERSION, state, ..Effects::default() };
        let has_orders =
            !actions.outbox.is_empty() || !actions.cancelled.is_empty() || actions.removal == Some(Removal::All);
        if has_orders {
            effects.trace = trace();
            if let Err(refusal) = Box::pin(self.add_orders(&mut effects, key, actions)).await {
                return (Effects::default(), Err(refusal));
            }
        }
        (effects, outcome)
    }

    async fn add_orders(&self, effects: &mut Effects, key: &str, actions: TurnActions) -> Result<(), Refusal> {
        let withdrawals = match actions.removal {
            Some(Removal::All) => vec![Withdrawal::All],
            _ => actions.cancelled.iter().map(|name| Withdrawal::Timer(message_id::timer_name(key, name))).collect(),
        };
        if !withdrawals.is_empty() {
            self.database.require_services("named timers and erasures")?;
            effects.withdrawn = Some((key.to_owned(), withdrawals));
        }
        let mut receivers = Vec::new();
        for Outgoing { to, key, .. } in &actions.outbox {
            receivers.push(if to.id == TypeId::of::<E>() {
                (self.shard_of(key), None)
            } else {
                self.database.require_services("messages for other groups")?;
                let route = self.routes.to(*to).await?;
                let forward = Forward { from: self.database.group().id, to: route.group, version: to.version };
                (route.address.owners.shard_of(key), Some(forward))
            });
        }
        // After the last wait, so that no message is dated long before its commit.
        let now = self.database.now();
        for (Outgoing { key, value, at, name, .. }, (shard, forward)) in actions.outbox.into_iter().zip(receivers) {
            // None is due before now, or it would count as late from the start.
            let due = at.map(|at| millis(at.duration_since(UNIX_EPOCH).unwrap_or_default()).max(now.earliest()));
            let kind = match name {
                Some(name) => MessageKind::NamedTimer(message_id::timer_name(&key, &name)),
                None if due.is_some() => MessageKind::Timer,
                None => MessageKind::Plain,
            };
            effects.sent.push(NewMessage { kind, forward, shard, key, due: due.unwrap_or(now.plain), value });
        }
        Ok(())
    }
}
