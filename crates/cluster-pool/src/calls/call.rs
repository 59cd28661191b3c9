//! The trait that gives a streaming call its channel and the types of its items.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::message::Channel;
use crate::message::encoding::Encoding;
use crate::typed::bare_name_of;

/// A call in which both sides send items of these types, none or many.
pub trait StreamingCall: Send + 'static {
    /// The call's channel. No other call may use it.
    const CHANNEL: Channel;
    /// How the items of both sides are encoded. With [`Encoding::MessagePack`], their types can gain and lose fields.
    const ENCODING: Encoding = Encoding::Postcard;
    /// An item that the caller sends.
    type Request: Serialize + DeserializeOwned + Send + 'static;
    /// An item that the handler sends.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The name that both sides use for the call; see [`TypedMessage::name`](crate::TypedMessage::name). Each item is
    /// prefixed with two bytes derived from it.
    #[must_use]
    fn name() -> &'static str {
        bare_name_of::<Self>()
    }
}
