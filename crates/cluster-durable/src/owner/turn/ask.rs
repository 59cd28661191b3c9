//! Applies a request exactly once, by deduplicating on its id.
//!
//! The reply is stored under the id as a *receipt*, in the same commit as the state, and a *repeat*, a later attempt
//! with that id, is answered from that. The id's lock keeps two attempts from both finding no receipt. It is always
//! taken before the key's lock.
//!
//! An id is either the user's own, or *automatic*: the caller has made it, and sends an `Ask::attempt` with its expiry.
//! Expiries are on the shard's clock, which counts the milliseconds in which the shard was served. To *stage* is to add
//! effects to the shard's next commit, and the *journal* holds them until then. To *admit* a request gives it the
//! highest rank in queues, and its later deadline.

use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cluster_sites::planted;
use tokio::sync::SemaphorePermit;

use super::key_access::KeyAccess;
use super::request::{Request, StagedAnswer};
use super::{handler, receipt};
use crate::encoding::format::millis;
use crate::encoding::record::StoredState;
use crate::entity::erased::{Cause, Input};
use crate::owner::admission::byte_budget::{Permit, SMALL};
use crate::owner::shard::effects::Effects;
use crate::owner::shard::loaded::LoadedShard;
use crate::store::Receipt;
use crate::wire::{Ask, Refusal};

/// What the search for a receipt has found.
enum IdStatus<'a> {
    Applied {
        receipt: Bytes,
    },
    New,
    /// The id is new, and the search has also locked the key and read its state.
    NewAndLocked(SemaphorePermit<'a>, StoredState),
}

pub(super) async fn run(mut request: Request<'_>, ask: &Ask) -> Result<StagedAnswer, Refusal> {
    let KeyAccess { group, shard, lock, .. } = request.access;
    let own = group.address.entity.version;
    // A newer caller's request runs only if this program loses nothing in decoding it.
    if ask.version > own && !group.entity.reads_all_of(&ask.request) {
        let reason = format!("the request needs version {}, and the key's owner has {own}", ask.version);
        return Err(Refusal::Again(reason));
    }
    let id_lock = shard.ids.get(&ask.id, 0)?;
    let _id_guard = request.acquire(&id_lock).await?;
    let status = match status_in_memory(shard, ask)? {
        Some(status) => status,
        None => Box::pin(status_in_store(&mut request, ask)).await?,
    };
    let (_key_guard, state) = match status {
        IdStatus::Applied { receipt } => {
            tracing::debug!(
                group = &*group.address.name,
                shard = shard.index(),
                token = shard.token(),
                id = hex::encode(&ask.id),
                "a request is answered from its receipt"
            );
            let outcome = receipt::outcome_in(&receipt, &ask.request);
            return Ok(StagedAnswer { staged: request.confirm().await?, outcome, _memory: None });
        }
        IdStatus::NewAndLocked(guard, state) => (guard, state),
        IdStatus::New => {
            let guard = request.acquire(lock).await?;
            request.reserve_commit().await?;
            (guard, request.access.state().await?)
        }
    };
    request.admit();
    apply(&mut request.access, ask, state).await
}

/// Runs the handler, and stages its effects with the receipt. The key must be locked.
async fn apply(access: &mut KeyAccess<'_>, ask: &Ask, state: StoredState) -> Result<StagedAnswer, Refusal> {
    let KeyAccess { group, key, .. } = *access;
    let address = &group.address;
    let (state, mut memory) = access.with_memory(state).await?;
    let input = Input {
        group: &address.name,
        key,
        id: &ask.id,
        state,
        request: &ask.request,
        // An unknown field for which this is true refuses the request. `unread` lists those that the caller never
        // reads.
        may_be_newer: &|field| ask.version >= address.entity.version && !ask.unread.contains(&field.number),
        now: UNIX_EPOCH + Duration::from_millis(address.host.wall_clock_ms()),
        cause: Cause::Request,
    };
    let (mut effects, outcome) = match release_if_slow(&mut access.reservation, handler::run(group, input)).await {
        Ok((effects, reply)) => (effects, Ok(reply)),
        Err(error) => (Effects::default(), Err(error.into())),
    };
    add_receipt(access, ask, &outcome, &mut effects);
    let weight = effects.weight() + outcome.as_ref().map_or(0, Bytes::len);
    // A long answer keeps its share of the memory budget until the commit.
    let is_long = weight > SMALL;
    if is_long {
        memory.resize(weight);
    }
    Ok(StagedAnswer { staged: access.stage(effects).await?, outcome, _memory: is_long.then_some(memory) })
}

/// An automatic id, which has an `attempt`, is kept until its caller's deadline. A user's own id is kept for the set time.
fn add_receipt(access: &KeyAccess<'_>, ask: &Ask, outcome: &Result<Bytes, Refusal>, effects: &mut Effects) {
    let is_remembered = match ask.attempt {
        // A first attempt that changes nothing either gives the only answer, or is as if it had never run.
        Some(attempt) => attempt.is_repeat || !effects.changes_nothing(),
        None => outcome.is_ok(),
    };
    if is_remembered && let Some(body) = receipt::body(&ask.request, outcome) {
        let expires = match ask.attempt {
            _ if planted!(ForgetsIdsEarly) => 0,
            // `millis` caps the caller's number at what a store can hold.
            Some(attempt) => millis(Duration::from_millis(attempt.expires)),
            None => access.shard.clock() + millis(access.group.settings.id_retention),
        };
        effects.receipt = Some((ask.id.clone(), Receipt { expires, body }));
        effects.is_receipt_erasable = ask.attempt.is_none();
    }
}

/// Returns `None` if only the store can tell.
fn status_in_memory(shard: &LoadedShard, ask: &Ask) -> Result<Option<IdStatus<'static>>, Refusal> {
    check_expiry(shard, ask)?;
    shard.journal(|journal| match ask.attempt {
        Some(attempt) if journal.is_first(attempt) => Some(IdStatus::New),
        _ => journal.receipt(&ask.id).map(|receipt| IdStatus::Applied { receipt }),
    })
}

/// If the key is free and its state is not in memory, this locks it and reads the state in the same call. Otherwise it
/// leaves the key to others, so that the look-ups of a busy key overlap.
async fn status_in_store<'a>(request: &mut Request<'a>, ask: &Ask) -> Result<IdStatus<'a>, Refusal> {
    let mut key_guard = request.access.lock.try_acquire();
    if planted!(AdmitsTwice) || request.access.state_in_memory()?.is_some() {
        key_guard = None;
    }
    request.reserve_commit().await?;
    let (receipt, state) = request.access.look_up(Some(&ask.id), key_guard.is_some()).await?;
    if !planted!(AdmitsTwice) {
        request.admit();
    }
    // The receipt may have expired and been deleted while the look-up waited.
    check_expiry(request.access.shard, ask)?;
    Ok(match (receipt, key_guard) {
        (Some(receipt), _) => IdStatus::Applied { receipt },
        (None, Some(guard)) => IdStatus::NewAndLocked(guard, state),
        (None, None) => IdStatus::New,
    })
}

fn check_expiry(shard: &LoadedShard, ask: &Ask) -> Result<(), Refusal> {
    if ask.attempt.is_some_and(|attempt| attempt.expires <= shard.clock()) { Err(Refusal::Expired) } else { Ok(()) }
}

/// Gives up the room in a commit as soon as the handler has to wait, so that slow handlers keep no other request out.
async fn release_if_slow<T>(reservation: &mut Option<Permit>, handler: impl Future<Output = T>) -> T {
    let mut handler = pin!(handler);
    poll_fn(|context| {
        let polled = handler.as_mut().poll(context);
        reservation.take_if(|_| polled.is_pending());
        polled
    })
    .await
}
