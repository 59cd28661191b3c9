//! Streaming calls: each side sends any number of typed items, for a subscription, an upload or a conversation.
//!
//! Each call has a stream of its own, so a slow reader delays only its own call. The handler reports
//! the outcome after its last item.
//!
//! The server registers a handler with [`RouterBuilder::on_call`](crate::router::RouterBuilder::on_call). The caller
//! uses `open_call` of a [peer](crate::Peer::open_call), a [client](crate::ConnectionManager::open_call) or
//! [the node itself](crate::Own::open_call), or [`begin`] on a stream that is open already.

// caller:  stream (channel, headers, deadline) | item | item | ... | end of the stream
// handler:                                       item | item | ... | outcome: code, words
//
// The outcome travels in the frame of a refusal, with the code `DONE` for success. An item whose checksum is not that
// of the one before follows a frame with the new one. These frames are part of the wire format.
//
// `frames` reads and writes them. Both sides use the two types of `halves`, which encode and decode items, and share
// the state of their side: that of `caller` or of `serve`. `open` begins a call, and `attempts` repeats a client's.

mod attempts;
pub(crate) mod call;
mod caller;
pub(crate) mod error;
mod frames;
pub(crate) mod halves;
mod open;
pub(crate) mod serve;
mod unary;
mod wakers;

pub(crate) use call::StreamingCall;
pub use caller::UntypedCall;
pub(crate) use error::CallError;
pub(crate) use halves::{ItemReceiver, ItemSender};
pub use open::begin;
pub use serve::CallFn;

/// The longest item, in bytes (4 MiB). This counts the encoded value and two bytes more, so a batch of 4 MiB of data is
/// too long. Send anything longer as several items.
// The receiver applies its own value, so raising it would make the previous release cut such calls short.
pub const ITEM_LEN_MAX: usize = 4 * 1024 * 1024;

/// How many bytes of a call's items a client keeps, so that it can [retry](crate::ConnectionManager::open_call) the
/// call (256 KiB). Each item counts a few bytes more than its encoded value.
pub const RETRY_BUFFER_LEN: usize = 256 * 1024;

/// The caller's two halves of a call.
pub type CallHalves<C> = (ItemSender<<C as StreamingCall>::Request>, ItemReceiver<<C as StreamingCall>::Reply>);
