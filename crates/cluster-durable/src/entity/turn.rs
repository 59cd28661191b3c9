//! What a handler can do beside changing its state: the user's side of a transactional outbox.
//!
//! A *turn* is one run of a handler. Its methods only record `TurnActions`, which the owner commits together with the
//! state. They must have no other effect, because a run may be discarded or repeated. They return no errors either: a
//! message that cannot be encoded fails the run after the handler has returned.
//!
//! A new action needs a field in `TurnActions`, any limit in `runner::check_actions`, its effect in
//! `owner/turn/handler.rs`, and a field in `testing::Handled`.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;

use super::{Entity, EntityType};
use crate::encoding::format;
use crate::encoding::{ambiguous_options, unknown_fields};

/// One run of a handler. What it is told to do is committed together with the state.
///
/// ```
/// use cluster_durable::{Channel, Entity, HandlerError, Turn, testing};
/// use std::time::{Duration, UNIX_EPOCH};
///
/// /// Each visit renews a session, which is erased after an idle hour.
/// struct Sessions;
///
/// impl Entity for Sessions {
///     const CHANNEL: Channel = Channel(10);
///     type State = Vec<String>;
///     /// A page, or the end.
///     type Request = Option<String>;
///     type Reply = ();
///
///     async fn handle(&self, turn: &mut Turn<Self>, pages: &mut Vec<String>, page: Option<String>) -> Result<(), HandlerError> {
///         match page {
///             Some(page) => {
///                 pages.push(page);
///                 turn.set_timer("idle", None, turn.now() + Duration::from_secs(3600));
///             }
///             None => turn.erase(),
///         }
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), cluster_durable::DurableError> {
/// let visited = testing::ask(&Sessions, "ann", UNIX_EPOCH, vec![], Some("home".into())).await?;
/// assert_eq!(visited.messages::<Sessions>()[0].at, Some(UNIX_EPOCH + Duration::from_secs(3600)));
/// # Ok(())
/// # }
/// ```
///
/// # Tracing
///
/// With the feature `opentelemetry`, and a subscriber that has the layer of `tracing-opentelemetry` 0.34, a trace
/// follows a request into its messages and timers. Each run of a message is a span `message` at the level `info`, with
/// the fields `group` and `attempt`. It is a child of the run that has sent the message, so a timer that repeats makes
/// one long trace. A retry in another trace is still the same request. `tracestate` and baggage are not kept.
pub struct Turn<E: Entity> {
    pub(crate) key: String,
    pub(crate) group: Arc<str>,
    pub(crate) id: Bytes,
    pub(crate) now: SystemTime,
    pub(crate) attempt: u32,
    pub(crate) actions: TurnActions,
    pub(crate) requests: PhantomData<E::Request>,
}

/// What a handler has told its turn to do.
#[derive(Debug, Default)]
pub(crate) struct TurnActions {
    pub(crate) outbox: Vec<Outgoing>,
    /// The names of the timers that were cancelled or set anew.
    pub(crate) cancelled: BTreeSet<String>,
    pub(crate) removal: Option<Removal>,
    /// Why the first message that is missing from the outbox cannot be sent.
    pub(crate) failure: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The handler has called `Turn::delete`.
    State,
    /// The handler has called `Turn::erase`.
    All,
}

#[derive(Debug, Clone)]
pub(crate) struct Outgoing {
    pub(crate) to: EntityType,
    pub(crate) key: String,
    pub(crate) value: Bytes,
    /// When a timer is due. A plain message has no time.
    pub(crate) at: Option<SystemTime>,
    pub(crate) name: Option<String>,
}

impl<E: Entity> Turn<E> {
    /// The key whose state is handled.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Identifies the request or message, and is the same in every run for it. It can be the idempotency key of a call to
    /// another system. It recurs if a caller uses its own id again after that has expired. After a restore from a backup, a
    /// message that is left again has a new one, so for money use a key of your own, such as the order's.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&blake3::hash(&[self.group.as_bytes(), b"\0", &self.id].concat()).as_bytes()[..16])
    }

    /// The node's wall clock at the start of the run. In a simulated world it is the simulated one.
    #[must_use]
    pub const fn now(&self) -> SystemTime {
        self.now
    }

    /// Counts the runs for a message from 1, so that its handler can give up. A run that a crash or a move has cut short may
    /// go uncounted, and the tries of a node that cannot read the message do not count. For a request it is always 1.
    ///
    /// An outage of the store uses no attempts. The messages that had run without being committed can then run again, so
    /// attempt 1 need not be the first run. If the store does not return a key's state, that key's messages wait in order.
    ///
    /// A message that ends its process, as by a stack overflow, backs off:
    ///
    /// | Crashes in a row | The message |
    /// |---|---|
    /// | one | is usually not suspected yet, and runs again |
    /// | two | waits for 10 to 15 s, and so do its key's later messages |
    /// | three | counts as failed, and waits for 30 to 45 s |
    /// | each further one | waits three times as long, up to 15 minutes |
    ///
    /// A node that loses a shard without crashing tells the others, so its running messages are not suspected. Neither
    /// are those that an orderly shutdown cuts short. After a kill or in a partition, the next owner counts a crash
    /// against each message that was running.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Leaves a message for any key of the group. It is applied once, and its reply is dropped. The messages from one key to
    /// another keep their order. While one of them fails, the later ones wait, so **a handler must not fail until a later
    /// message of the same sender has arrived**.
    ///
    /// Messages of different senders have no order, and neither have timers.
    ///
    /// A message may take 64 KiB unless its receiver [allows more](Entity::MESSAGE_LEN_MAX), and those of one run 4
    /// MiB, each counted as its size plus 1 KiB. Past that, the run fails.
    pub fn send(&mut self, key: impl Into<String>, request: E::Request) {
        self.send_to::<E>(key, request);
    }

    /// Like [`send`](Self::send), but not before this time on the receiver's wall clock. Only a
    /// [timer with a name](Self::set_timer) can be taken back.
    pub fn send_at(&mut self, key: impl Into<String>, request: E::Request, at: SystemTime) {
        self.send_to_at::<E>(key, request, at);
    }

    /// Like [`send`](Self::send), for a key of the group of `F`. This node must have a [`Durable<F>`](crate::Durable), though it need
    /// not serve that group, and both groups must be in the same store. Otherwise the run fails.
    ///
    /// The run also fails if this node has two groups of `F`. If no node has ever served the group, the run is retried
    /// until one does, or until the caller's time is up. None of these mistakes loses a message.
    pub fn send_to<F: Entity>(&mut self, key: impl Into<String>, request: F::Request) {
        self.leave::<F>(key.into(), &request, None, None);
    }

    /// Like [`send_at`](Self::send_at), for a key of [another group](Self::send_to).
    pub fn send_to_at<F: Entity>(&mut self, key: impl Into<String>, request: F::Request, at: SystemTime) {
        self.leave::<F>(key.into(), &request, Some(at), None);
    }

    /// Leaves a timer for this key, which replaces the key's earlier one of this name. A name has 1 to 1,024 bytes.
    pub fn set_timer(&mut self, name: impl Into<String>, request: E::Request, at: SystemTime) {
        let name = name.into();
        self.cancel_timer(name.clone());
        self.leave::<E>(self.key.clone(), &request, Some(at), Some(name));
    }

    /// Takes back this key's timer of this name, if it has one. Once this run is committed, that timer never runs, even if it
    /// is due already, or has failed before.
    pub fn cancel_timer(&mut self, name: impl Into<String>) {
        // `set_timer` cancels first, so the outbox can have this timer only if its name was in the set already.
        if let Some(name) = self.actions.cancelled.replace(name.into()) {
            self.actions.outbox.retain(|message| message.name.as_ref() != Some(&name));
        }
    }

    /// Removes the state from the store, so that the next request finds the default. The key's ids and the messages for
    /// it remain, unless you [erase](Self::erase) it. A state that merely returns to its default keeps its row.
    pub const fn delete(&mut self) {
        if self.actions.removal.is_none() {
            self.actions.removal = Some(Removal::State);
        }
    }

    /// Removes the state, all messages and timers that wait for this key at the commit, and the replies that are kept under callers' own ids.
    /// A repeat of such a request is not applied, and gets [`IdReused`](crate::DurableError::IdReused).
    ///
    /// This run's own reply and messages remain, and so do the messages that the key has sent to others. Replies under automatic
    /// ids, and those that 0.5.0 has stored, expire as usual. A later request or message brings the key back.
    ///
    /// If a message does the erasing, the messages behind it are removed too. So erase a key only when nothing of value
    /// is on its way to it. This data also remains:
    ///
    /// - What other keys know of this one. Send them messages in the same run.
    /// - Hashes of the key and of its ids, until those ids expire.
    /// - What the database keeps by itself: dead rows until its vacuum, its log, and backups.
    /// - The old rows that `cluster-durable move` has left, until you prune them.
    ///
    /// On PostgreSQL, the commit deletes at most 2,000 kept replies, and the rest follow within seconds. Until then, a
    /// retried request may still get its old reply. All waiting messages must be deleted within one call to the store.
    ///
    /// Do not reuse an erased key that another system knows as an idempotency key. Put a random part into such keys, or
    /// mark the state as closed instead of erasing it.
    pub const fn erase(&mut self) {
        self.actions.removal = Some(Removal::All);
    }

    fn leave<F: Entity>(&mut self, key: String, request: &F::Request, at: Option<SystemTime>, name: Option<String>) {
        let to = EntityType::of::<F>();
        let to_bytes = |request: &F::Request| {
            let value = format::encode("a message", request, usize::MAX)?;
            to.check_message_len("a message", &value).map(|()| value)
        };
        let encode = || {
            format::check_len("a message's key", &key)?;
            let value = to_bytes(request)?;
            let decoded = format::decode("a message", &value)?;
            ambiguous_options::check("a message", request, &value)?;
            // A field that this program writes but never reads would look like one of a later release, and hold the
            // message back. `used_fields` finds such fields, and the decoded copy is then sent, which lacks their
            // values.
            let is_all_read = unknown_fields::used_fields(&value, &decoded, &|_| true).is_empty();
            if is_all_read { Ok(value) } else { to_bytes(&decoded) }
        };
        match encode() {
            Ok(value) => self.actions.outbox.push(Outgoing { to, key, value, at, name }),
            Err(reason) => drop(self.actions.failure.get_or_insert(reason)),
        }
    }
}

impl<E: Entity> fmt::Debug for Turn<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("key", &self.key).field("id", &self.id()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager::{Channel, HandlerError, TypedRequest as _};

    use super::*;

    impl Entity for () {
        const CHANNEL: Channel = Channel(10);
        type State = ();
        type Request = ();
        type Reply = ();

        async fn handle(&self, _: &mut Turn<Self>, (): &mut (), (): ()) -> Result<(), HandlerError> {
            Ok(())
        }
    }

    /// Other systems remember the id, and other versions compare the name.
    #[test]
    fn the_id_of_a_turn_and_the_name_of_the_request_type_never_change() {
        let turn = Turn::<()> {
            key: "k".into(),
            group: "g".into(),
            id: "i".into(),
            now: SystemTime::UNIX_EPOCH,
            attempt: 1,
            actions: TurnActions::default(),
            requests: PhantomData,
        };
        assert_eq!(turn.id(), blake3::hash(b"g\0i").to_hex()[..32]);
        assert_eq!(crate::wire::Call::name(), "cluster-durable");
    }
}
