//! The trait that the user implements: a virtual actor, with a state for each key and a handler for it.
//!
//! `turn` collects a handler's side effects. The serving side is compiled once for all entities, so it must not name
//! the user's types: it sees only `EntityType` and the interface in `erased`, which `runner` implements.

pub(crate) mod erased;
pub(crate) mod runner;
pub(crate) mod turn;

use std::any::TypeId;
use std::time::Duration;

use cluster_manager::{Channel, HandlerError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::format::{DEFAULT_MESSAGE_LEN_MAX, VALUE_LEN_MAX, check_size};
pub use turn::Turn;

/// One kind of state by key, and its rules. All three types are written as MessagePack, with the names of their fields
/// and variants, and may take up to 1 MiB. A value is refused if it has a `Some` that would come back as `None`, as
/// `Some(None)`, `Some(())` and `Some(serde_json::Value::Null)` do. Use an enum for those.
///
/// ```
/// use cluster_durable::{Channel, Entity, HandlerError, Turn, testing};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
/// struct Seat {
///     buyer: Option<String>,
///     /// A later release has added it, and has left `VERSION` alone.
///     #[serde(default)]
///     requests: u32,
/// }
///
/// struct Seats;
///
/// impl Entity for Seats {
///     const CHANNEL: Channel = Channel(10);
///     type State = Seat;
///     /// Who wants it.
///     type Request = String;
///     /// Who has it.
///     type Reply = String;
///
///     async fn handle(&self, _: &mut Turn<Self>, seat: &mut Seat, name: String) -> Result<String, HandlerError> {
///         seat.requests += 1;
///         Ok(seat.buyer.get_or_insert(name).clone())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), cluster_durable::DurableError> {
/// let now = std::time::UNIX_EPOCH;
/// let sold = testing::ask(&Seats, "A7", now, Seat::default(), "ann".into()).await?;
/// assert_eq!(testing::ask(&Seats, "A7", now, sold.state, "bob".into()).await?.reply, "ann");
/// # Ok(())
/// # }
/// ```
pub trait Entity: Send + Sync + Sized + 'static {
    /// The group takes this channel, for requests and streams.
    const CHANNEL: Channel;

    /// **Leave it alone when you add a field or a variant.** Give a new field `#[serde(default)]`, and omit that
    /// default with `skip_serializing_if`. Release a field or a variant before the release that first uses it, unless the
    /// field's struct has [`UnknownFields`](crate::UnknownFields).
    ///
    /// To rename a field or a variant, keep its stored name with `#[serde(rename)]`. With `#[serde(alias)]`, the older
    /// release cannot read the new name, and a state that has both names cannot be decoded.
    ///
    /// Raise it only to shut older programs out, as when you remove a field or change its meaning. Their handlers
    /// never get what a higher version has stored. Once it has stored anything, they report that after a start, and stay
    /// unready if they [wait for their store](crate::Settings::waits_for_store).
    ///
    /// An older program that does not wait for its store only warns, until it is restarted. It becomes ready, and serves
    /// the keys that it can read. Older nodes that are running already go on.
    const VERSION: u32 = 1;

    /// How long a handler may take. An owner that has not answered four seconds after that is asked again.
    const TIMEOUT: Duration = Duration::from_secs(5);

    /// How long the handler of a message may take, for one that calls another system. The time for which it has waited does not
    /// count. Requests for its key wait meanwhile, so give slow calls keys of their own.
    const MESSAGE_TIMEOUT: Duration = Self::TIMEOUT;

    /// How many bytes a message or a timer for this group may take: 64 KiB by default, and at most 1 MiB, like a request.
    /// A higher value does not compile. A run that leaves a longer message fails, in whichever group it is.
    /// The sending program checks against the value that it was compiled with, also in unit tests with `testing`.
    const MESSAGE_LEN_MAX: usize = DEFAULT_MESSAGE_LEN_MAX;

    /// The state of one key. A key that has never been changed has the default, and nothing is stored for it. So the default
    /// must never change: all those keys would change with it.
    type State: Default + Serialize + DeserializeOwned + Send;

    /// What callers ask, and what handlers leave as messages; usually an enum.
    type Request: Serialize + DeserializeOwned + Send;

    /// The answer to a request. Put refusals that belong to your rules in here, so that a repeat gets the same one.
    type Reply: Serialize + DeserializeOwned + Send;

    /// Handles a request or a message. Each key handles one at a time, and different keys run concurrently.
    ///
    /// It may run more than once for a request, and may be dropped at any `await`. Only one run is committed, with the
    /// state, the reply and the messages that it leaves. So change other keys with [`Turn::send`].
    ///
    /// A message's handler may also read other keys, and ask them where a repeat does no harm, as in reporting its
    /// progress. Such a request stays applied if this run is discarded. A handler must not ask its own key, or a key
    /// whose handler asks back, because that request would wait for this run.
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

    /// Whether an operator may send this request with `cluster durable ask`. By default, none is allowed. Allow those
    /// that repair a key, such as one that settles a payment in doubt. They pass none of the checks in your own routes.
    ///
    /// The operator writes the request as `serde_json` would, with up to 64 KiB and 256 fields. The node's log records
    /// which operator has sent it.
    fn operator_may_ask(_request: &Self::Request) -> bool {
        false
    }
}

/// The constants of an entity type, for code that is not generic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntityType {
    pub(crate) id: TypeId,
    pub(crate) name: &'static str,
    pub(crate) channel: Channel,
    pub(crate) version: u32,
    pub(crate) timeout: Duration,
    pub(crate) message_timeout: Duration,
    pub(crate) message_len_max: usize,
}

impl EntityType {
    pub(crate) fn of<E: Entity>() -> Self {
        const { assert!(E::MESSAGE_LEN_MAX <= VALUE_LEN_MAX, "`Entity::MESSAGE_LEN_MAX` may be at most 1 MiB") };
        Self {
            id: TypeId::of::<E>(),
            name: std::any::type_name::<E>(),
            channel: E::CHANNEL,
            version: E::VERSION,
            timeout: E::TIMEOUT,
            message_timeout: E::MESSAGE_TIMEOUT,
            message_len_max: E::MESSAGE_LEN_MAX,
        }
    }

    /// Fails if a message is too long for this receiver, and names the setting.
    pub(crate) fn check_message_len(&self, what: &str, message: &[u8]) -> Result<(), String> {
        check_size(what, message, self.message_len_max).map_err(|excess| {
            format!("{excess} by `Entity::MESSAGE_LEN_MAX` of {}, which can be up to 1 MiB", self.name)
        })
    }
}
