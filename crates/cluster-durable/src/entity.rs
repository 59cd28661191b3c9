//! What the user writes: a state, and a handler for it.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cluster_manager::{Channel, HandlerError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// One kind of state by key, and its rules. All three types are written as MessagePack, with the names of their fields
/// and variants, and may take up to 1 MiB. `Some(())` and `Some(None)` come back as `None`, so use an enum for those.
pub trait Entity: Send + Sync + Sized + 'static {
    /// The group takes this channel, for requests and streams.
    const CHANNEL: Channel;

    /// The version of [`State`](Self::State) and of the requests that are left as messages. Raise it when you add a
    /// field. A handler never gets what a higher version has stored, since it would drop the unknown fields.
    const VERSION: u32 = 1;

    /// How long a handler may take. An owner that has not answered four seconds after that is asked again.
    const TIMEOUT: Duration = Duration::from_secs(5);

    /// How long the handler of a message may take, for one that calls another system. The time for which it has waited does not
    /// count. Requests for its key wait meanwhile, so give slow calls keys of their own.
    const MESSAGE_TIMEOUT: Duration = Self::TIMEOUT;

    /// The state of one key. A key that has never been changed has the default.
    type State: Default + Serialize + DeserializeOwned + Send;

    /// What callers ask, and what handlers leave as messages; usually an enum.
    type Request: Serialize + DeserializeOwned + Send;

    /// The answer to a request. Put refusals that belong to your rules in here, so that a repeat gets the same one.
    type Reply: Serialize + DeserializeOwned + Send;

    /// Handles a request or a message. Each key handles one at a time, and different keys run concurrently.
    ///
    /// It may run more than once for a request, and may be dropped at any `await`. Only one run is committed, with the
    /// state, the reply and the messages that it leaves. Do not ask other keys from here: use [`Turn::send`].
    ///
    /// # Errors
    /// After any error or a panic, all its changes are discarded. A caller gets the error, and a message is tried again
    /// later. Health shows it, unless a caller's request was [rejected](HandlerError::rejected).
    fn handle(
        &self,
        turn: &mut Turn<Self>,
        state: &mut Self::State,
        request: Self::Request,
    ) -> impl Future<Output = Result<Self::Reply, HandlerError>> + Send;
}

/// One run of a handler. What it is told to do is committed together with the state.
pub struct Turn<E: Entity> {
    pub(crate) key: String,
    pub(crate) group: Arc<str>,
    pub(crate) id: Bytes,
    pub(crate) now: SystemTime,
    pub(crate) attempt: u32,
    pub(crate) outbox: Vec<Outgoing<E::Request>>,
    pub(crate) is_deleted: bool,
}

pub(crate) struct Outgoing<R> {
    pub(crate) key: String,
    pub(crate) request: R,
    /// Set for a timer.
    pub(crate) at: Option<SystemTime>,
}

impl<E: Entity> Turn<E> {
    /// The key whose state is handled.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Identifies the request or message, and is the same in every run for it. Pass it as the
    /// idempotency key when you call another system. It recurs if a caller uses its own id again after that has expired.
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
    /// go uncounted. For a request it is always 1.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Leaves a message for any key of the group. It is applied once, and its reply is dropped. The messages from one key to
    /// another keep their order, except that later ones pass one that has failed.
    ///
    /// A message may take 64 KiB, and those of one run 4 MiB, each counted as its size plus 1 KiB. Past that, the run fails.
    pub fn send(&mut self, key: impl Into<String>, request: E::Request) {
        self.outbox.push(Outgoing { key: key.into(), request, at: None });
    }

    /// Like [`send`](Self::send), but not before this time on the receiver's wall clock. It cannot be taken back, so
    /// let its handler check in the state whether it still matters.
    pub fn send_at(&mut self, key: impl Into<String>, request: E::Request, at: SystemTime) {
        self.outbox.push(Outgoing { key: key.into(), request, at: Some(at) });
    }

    /// Removes the state from the store, so that the next request finds the default. The key's ids and the messages for
    /// it remain.
    pub const fn delete(&mut self) {
        self.is_deleted = true;
    }
}

impl<E: Entity> fmt::Debug for Turn<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("key", &self.key).field("id", &self.id()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager::TypedRequest as _;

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

    /// Other systems and other versions remember these.
    #[test]
    fn the_id_of_a_turn_and_the_name_of_the_request_type_never_change() {
        let turn = Turn::<()> {
            key: "k".into(),
            group: "g".into(),
            id: "i".into(),
            now: SystemTime::UNIX_EPOCH,
            attempt: 1,
            outbox: Vec::new(),
            is_deleted: false,
        };
        assert_eq!(turn.id(), blake3::hash(b"g\0i").to_hex()[..32]);
        assert_eq!(crate::wire::Call::<()>::name(), "cluster-durable");
    }
}
