//! The operator's routes for messages: a listing with keyset pagination, and the retry or drop of one message.
//!
//! The messages come from the store. Their last errors are only in their owners' memory, and are added if those answer.
//! A change is optimistic: it names the position at which the message was seen, and starts over if that has moved. An
//! error may say that nothing has changed only if that is certain.
//!
//! A change goes to the key's owner as a `Mend`, and `retry_or_drop` makes it there. A *position* is a message's shard,
//! due time and id. Timers and other messages are due by different clocks: `Now::of` picks a message's own, and
//! `Now::latest` the later one.
//!
//! Without a key, a listing scans the group's messages to count them or to find those that fail, and gives up after five
//! seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Fate;
use cluster_manager::internal::layers::LayerError;
use cluster_manager::pool::identity::internal::display_chain;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::parameters::{self, Parameters};
use super::{change_timeout, from_store, show_record};
use crate::encoding::format;
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::Lane;
use crate::owner::scheduler::retries;
use crate::store::{Message, Selected, Selection};
use crate::wire::Refusal;
use crate::wire::extension::{Extension, Mend, Mended, Remedy};

const LIMIT_BY_DEFAULT: u32 = 20;

/// The limits of a page. The bytes suffice for a full page of messages that keep to the default 64 KiB.
const LIMIT_MAX: u32 = 100;
const BYTES_MAX: usize = 7 * 1024 * 1024;

/// A listing does not wait for a shard that has no owner.
const ERRORS_TIMEOUT: Duration = Duration::from_millis(400);

/// A message moves whenever it fails, which may happen between its listing and its owner's turn.
const ATTEMPTS_MAX: usize = 4;

async fn select(group: &GroupContext, selection: &Selection) -> Result<Selected, LayerError> {
    from_store(group.database.store().messages(group.database.group(), selection)).await
}

pub(super) async fn list(group: &GroupContext, mut parameters: Parameters) -> Result<Value, LayerError> {
    let key = parameters.optional_key()?;
    let id = parameters.optional_id()?;
    let only = parameters.choice("only", &["failing", "due"])?;
    let after = parameters.cursor()?;
    let limit = parameters.limit(LIMIT_BY_DEFAULT, LIMIT_MAX)?;
    parameters.finish()?;
    let selection = Selection {
        shards: Vec::from_iter(key.iter().map(|key| group.address.shards.shard_of(key))),
        due_by: (only == Some("due")).then(|| group.database.now().latest()),
        only_failing: only == Some("failing"),
        wants_count: after.is_none(),
        // One message beyond the limit shows whether there is another page.
        limit: limit + 1,
        bytes_max: Some(BYTES_MAX),
        key,
        id,
        after,
        wants_heads: false,
    };
    let Selected { mut messages, count, .. } = select(group, &selection).await?;
    // The message that fills the selection only shows that there is a next page.
    let has_more = selection.is_full(&messages);
    if has_more && messages.len() > 1 {
        messages.pop();
    }
    let last = messages.last().filter(|_| has_more);
    let next = last.map(|last| parameters::cursor(last.position.due, &last.position.id));
    Ok(json!({ "count": count, "messages": show(group, &messages).await, "next": next }))
}

async fn show(group: &GroupContext, messages: &[Message]) -> Vec<Value> {
    let errors = last_errors(group, messages).await;
    let now = group.database.now();
    let show = |message: &Message| {
        let Message { position, key, failures, body } = message;
        let mut shown = json!({
            "id": hex::encode(&position.id),
            "key": key,
            "age_ms": now.of(position).saturating_sub(retries::first_due(message)),
            "due_in_ms": position.due.saturating_sub(now.of(position)),
            "failures": failures,
            "last_error": errors.get(&position.id),
            "request": null,
        });
        if Lane::holding(key, position).is_some() {
            shown["is_held"] = true.into();
        }
        show_record(&mut shown, "request", body);
        shown
    };
    messages.iter().map(show).collect()
}

/// The last errors by message id, as far as the owners know them and answer in time.
async fn last_errors(group: &GroupContext, messages: &[Message]) -> BTreeMap<Bytes, String> {
    let mut by_shard = BTreeMap::<u32, Vec<(String, Bytes)>>::new();
    for Message { position, key, .. } in messages.iter().filter(|message| message.failures > 0) {
        by_shard.entry(position.shard).or_default().push((key.clone(), position.id.clone()));
    }
    let ask = |(shard, names): (u32, Vec<(String, Bytes)>)| async move {
        let answer = group.address.ask(shard, Extension::Errors(names.clone()), ERRORS_TIMEOUT).await.ok()?;
        let errors: Vec<Option<String>> = format::decode("the errors", &answer.ok()?).ok()?;
        Some(Vec::from_iter(names.into_iter().zip(errors).filter_map(|((_, id), error)| Some((id, error?)))))
    };
    join_all(Vec::from_iter(by_shard.into_iter().map(ask))).await.into_iter().flatten().flatten().collect()
}

/// Has the key's owner retry or drop a message, and returns the message as it was before.
pub(super) async fn change(
    group: &GroupContext,
    mut parameters: Parameters,
    mut remedy: Remedy,
) -> Result<Value, LayerError> {
    let key = parameters.key()?;
    let id = parameters.id()?;
    let operator = parameters.operator();
    if remedy == Remedy::Retry && parameters.choice("unknown_fields", &["ignore"])?.is_some() {
        remedy = Remedy::RetryIgnoringUnknownFields;
    }
    parameters.finish()?;
    let shards = vec![group.address.shards.shard_of(&key)];
    let selection = Selection { key: Some(key), id: Some(id), shards, limit: 1, ..Selection::default() };
    for _ in 0..ATTEMPTS_MAX {
        let found = select(group, &selection).await?.messages;
        let gone = || LayerError::NotFound("the key has no such message: it may have been applied or dropped".into());
        let message = found.first().ok_or_else(gone)?;
        if remedy != Remedy::Drop && message.failures == 0 {
            return Err(LayerError::Conflict(
                "the message has not failed, and runs by itself when its turn comes".into(),
            ));
        }
        let shown = show(group, &found).await.pop();
        match ask_owner(group, message, remedy, operator.clone()).await? {
            Mended::Done => return Ok(json!({ "message": shown })),
            Mended::Failed(reason) => {
                return Err(LayerError::Conflict(format!("the message stays, because {reason}")));
            }
            Mended::NotThere => {}
        }
    }
    Err(LayerError::Unavailable("the message keeps moving: try again".into()))
}

async fn ask_owner(
    group: &GroupContext,
    message: &Message,
    remedy: Remedy,
    operator: Option<String>,
) -> Result<Mended, LayerError> {
    let Message { position, key, .. } = message;
    let timeout = change_timeout(group.address.entity.message_timeout);
    let mend = Mend { key: key.clone(), due: position.due, id: position.id.clone(), remedy, operator };
    let unchanged = |reason| LayerError::Unavailable(format!("nothing has changed, so try again: {reason}"));
    let unknown =
        |reason| LayerError::Unavailable(format!("it may have been done, so list the key's messages: {reason}"));
    match group.address.ask(position.shard, Extension::Mend(mend), timeout).await {
        Ok(Ok(outcome)) => format::decode("the outcome", &outcome).map_err(unknown),
        Ok(Err(Refusal::Unknown(reason))) => Err(unknown(reason)),
        Ok(Err(refusal)) => Err(unchanged(refusal.into_reason())),
        Err(error) if error.fate() == Fate::NotSent => Err(unchanged(display_chain(&error))),
        Err(error) => Err(unknown(display_chain(&error))),
    }
}
