//! Runs the user's handler, and translates what it has asked for into the effects of a commit.
//!
//! This is the sending half of a transactional outbox: each message gets its receiver's group and shard, and the time at
//! which it is due. Nothing is staged here, so an error has nothing to undo.
//!
//! A *timer* is a message for a set time, by the receiver's wall clock. Any other message is *plain*: it is due at
//! once, and dated by the store's clock. `RunError::NotYet` puts a message off without using up an attempt.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use tokio::time::Instant;

use crate::encoding::format::millis;
use crate::encoding::message_id::{self, OF_0_5_0, Sender};
use crate::encoding::record::{Record, StoredState};
use crate::encoding::trace::Trace;
use crate::entity::erased::{Cause, Input, Output, RunError};
use crate::entity::turn::{Outgoing, Removal};
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::HELD_END;
use crate::owner::scheduler::retries;
use crate::owner::shard::effects::{Effects, Forward, MessageKind, NewMessage, Withdrawal};
use crate::store::Message;

/// What a stored message does if it has a field that this program would lose in decoding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnUnknownField {
    /// The message is put off, since a later release may read the field.
    Wait,
    /// The message runs without the field.
    Ignore,
}

/// Returns the effects and the reply.
pub(super) async fn run(group: &GroupContext, input: Input<'_>) -> Result<(Effects, Bytes), RunError> {
    let Input { key, cause, .. } = input;
    let began = Instant::now();
    let output = group.entity.run(input).await;
    group.monitor.activity().totals.runs.add(began.elapsed());
    let Output { reply, state, actions } = output?;
    // Erasing the key cancels all its pending messages. Otherwise only the named timers that the handler has cancelled
    // go.
    let withdrawn = match actions.removal {
        Some(Removal::All) => vec![Withdrawal::All],
        _ if actions.cancelled.is_empty() => Vec::new(),
        _ => vec![Withdrawal::Timers(actions.cancelled.iter().map(|name| message_id::timer_name(key, name)).collect())],
    };
    let mut effects = Effects { version: group.address.entity.version, state, withdrawn, ..Effects::default() };
    if !actions.outbox.is_empty() {
        effects.trace = Trace::current();
        effects.sent = Box::pin(address_messages(group, key, actions.outbox, cause)).await?;
    }
    Ok((effects, reply))
}

/// Runs the handler for a stored message, within the trace of its sender.
pub(crate) async fn run_message(
    group: &GroupContext,
    message: &Message,
    state: StoredState,
    on_unknown_field: OnUnknownField,
) -> Result<Effects, RunError> {
    let Message { position, key, body, .. } = message;
    let address = &group.address;
    let body = Record::read(body).map_err(RunError::NotYet)?;
    body.check_version(address.entity.version).map_err(RunError::NotYet)?;
    // A timer's handler must see its time as reached, even if the clock has just been set back.
    let earliest = if position.is_plain() { 0 } else { position.due };
    let attempt = retries::attempt(message);
    // An unknown field may be from a later release only if the versions are equal. That does not hold for a message
    // that release 0.5.0 has written, under which a field could be removed without a new version.
    let may_be_newer = body.version == address.entity.version && position.id.first() != Some(&OF_0_5_0);
    let input = Input {
        group: &address.name,
        key,
        id: &position.id,
        state,
        request: body.value,
        may_be_newer: &|field| {
            may_be_newer
                && on_unknown_field == OnUnknownField::Wait
                && (!field.is_hidden || message_id::is_after_0_6_0(&position.id))
        },
        now: UNIX_EPOCH + Duration::from_millis(address.host.wall_clock_ms().max(earliest)),
        cause: Cause::Message { attempt },
    };
    Ok(match message_id::trace_in(&position.id) {
        Some(trace) => Box::pin(trace.resume(&address.name, attempt, run(group, input))).await?.0,
        // The current span is only that of the node, which the new messages must not take for their trace.
        None => Effects { trace: None, ..run(group, input).await?.0 },
    })
}

async fn address_messages(
    group: &GroupContext,
    from: &str,
    outbox: Vec<Outgoing>,
    cause: Cause,
) -> Result<Vec<NewMessage>, RunError> {
    let mut receivers = Vec::new();
    for Outgoing { to, key, .. } in &outbox {
        receivers.push(if to.id == group.address.entity.id {
            (group.address.shards.shard_of(key), None)
        } else {
            let route = group.routes.to(*to, cause).await?;
            let forward = Forward { from: group.database.group().id, to: route.group, version: to.version };
            (route.address.shards.shard_of(key), Some(forward))
        });
    }
    // The clock is read after the last wait, so that no message is dated long before its commit.
    let now = group.database.now();
    let sender = (now.plain >= HELD_END).then(|| Sender::new(&group.address.name, from));
    let dated = outbox.into_iter().zip(receivers).map(|(Outgoing { key, value, at, name, .. }, (shard, forward))| {
        // A timer for the past is due now, or it would count as late from the start.
        let due = at.map(|at| millis(at.duration_since(UNIX_EPOCH).unwrap_or_default()).max(now.earliest()));
        let kind = match name {
            Some(name) => MessageKind::NamedTimer(message_id::timer_name(&key, &name)),
            None if due.is_some() => MessageKind::Timer,
            None => MessageKind::Plain(sender),
        };
        NewMessage { kind, forward, shard, key, due: due.unwrap_or(now.plain), value }
    });
    Ok(dated.collect())
}
