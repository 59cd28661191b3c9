//! The two handles that each side of a call has. They encode and decode the items, and leave all else to their [`Side`].

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use cluster_types::internal::envelope::{self, HEADER_LEN};
use futures_util::stream::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::CallError;
use super::frames::{Item, Outgoing, SHARED_LEN_MIN};
use super::{ITEM_LEN_MAX, StreamingCall};
use crate::message::Checksum;
use crate::message::encoding::Encoding;
use crate::typed::{TypedError, decode_marked, encode_into, mark_in};
use crate::wire;
use crate::wire::frame::first_frame;

/// What the two halves of a caller or of a handler share.
pub(super) trait Side: Send + Sync {
    fn poll_send(&self, cx: &Context<'_>, frame: &mut Outgoing<'_>) -> Poll<Result<(), CallError>>;

    /// Repeats the end, once it has returned one.
    fn poll_item(&self, cx: &Context<'_>) -> Poll<Result<Option<Item>, CallError>>;

    /// A `send` has failed before its item had a frame.
    fn note_unsendable(&self);

    /// The last item cannot be decoded, which ends the items with this error.
    fn note_unreadable(&self, error: &TypedError);

    fn drop_sender(&self, is_finished: bool);

    fn drop_receiver(&self);
}

/// The halves of a side that sends `S` and receives `R`.
pub(super) fn halves<C: StreamingCall, S, R: Serialize + DeserializeOwned>(
    side: Arc<dyn Side>,
) -> (ItemSender<S>, ItemReceiver<R>) {
    let name = C::name();
    let mark = mark_in(name, C::ENCODING);
    let sender = ItemSender {
        side: Arc::clone(&side),
        mark,
        buffer: Vec::new(),
        encoding: C::ENCODING,
        checksum: Some(None),
        is_finished: false,
        of: PhantomData,
    };
    let decode: Decode<R> = |mark, name, body, checksum| decode_marked(mark, name, C::ENCODING, body, checksum);
    let receiver =
        ItemReceiver { side, decode, mark, name, frames: Bytes::new(), checksum: None, has_yielded_error: false };
    (sender, receiver)
}

/// Makes an item of a call's mark and name, a body and its checksum.
type Decode<T> = fn([u8; 2], &'static str, &[u8], Option<Checksum>) -> Result<T, TypedError>;

/// Sends this side's items.
///
/// If the caller drops it without calling [`finish`](Self::finish), the call is cancelled. A handler's items end when it
/// returns. If it has moved the sender into a task, the call succeeds only if that task calls `finish`, before or after
/// the handler returns. The call also fails if the handler's last `send` has failed.
pub struct ItemSender<T> {
    side: Arc<dyn Side>,
    /// What each encoded item begins with.
    mark: [u8; 2],
    /// Where items are encoded. A long one takes it along.
    buffer: Vec<u8>,
    encoding: Encoding,
    /// That of the last item that was sent, or `None` if that is in doubt.
    checksum: Option<Option<Checksum>>,
    is_finished: bool,
    of: PhantomData<fn(T)>,
}

impl<T> fmt::Debug for ItemSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ItemSender")
    }
}

impl<T: Serialize> ItemSender<T> {
    /// Sends one item. Waits while the other side's receive window is full.
    ///
    /// # Errors
    /// The item cannot be encoded or is [too long](ITEM_LEN_MAX), or the call has ended. A caller then gets the same
    /// error as from its receiver, such as the handler's rejection. The replies before it can still be read.
    ///
    /// # Cancel safety
    /// Not cancel safe: the item may have been sent, or a part of it, and then every later `send` fails.
    pub async fn send(&mut self, item: &T) -> Result<(), CallError> {
        let (start, checksum) = self.encode(item).inspect_err(|_| self.side.note_unsendable())?;
        let long =
            (self.buffer.len() >= SHARED_LEN_MIN).then(|| Bytes::from(std::mem::take(&mut self.buffer)).slice(start..));
        let mut frame = long.as_ref().map_or_else(|| Outgoing::copied(&self.buffer[start..]), Outgoing::shared);
        poll_fn(|cx| self.side.poll_send(cx, &mut frame)).await?;
        self.checksum = Some(checksum);
        Ok(())
    }

    /// Leaves the item's frame in the buffer, behind that of its checksum if that is new. Returns where they begin, and
    /// the checksum.
    fn encode(&mut self, item: &T) -> Result<(usize, Option<Checksum>), CallError> {
        const BODY_START: usize = wire::CHECKSUM_FRAME_LEN + HEADER_LEN;
        let mut bytes = std::mem::take(&mut self.buffer);
        bytes.resize(BODY_START, 0);
        bytes.extend_from_slice(&self.mark);
        let (mut bytes, checksum) = encode_into(bytes, self.encoding, item)?;
        let len = bytes.len() - BODY_START;
        if len > ITEM_LEN_MAX {
            return Err(CallError::TooLong { len });
        }
        let mut start = wire::CHECKSUM_FRAME_LEN;
        bytes[start..BODY_START].copy_from_slice(&envelope::header(wire::KIND_ITEM, len));
        // It is taken, because nobody knows whether the frame of a cancelled `send` goes out.
        if Some(checksum) != self.checksum.take() {
            let mut frame = BytesMut::new();
            wire::item_checksum(&mut frame, checksum);
            bytes[..start].copy_from_slice(&frame);
            start = 0;
        }
        self.buffer = bytes;
        Ok((start, checksum))
    }

    /// Says that all items have been sent. A handler needs this only in another task.
    pub fn finish(mut self) {
        self.is_finished = true;
    }
}

impl<T> Drop for ItemSender<T> {
    fn drop(&mut self) {
        self.side.drop_sender(self.is_finished);
    }
}

/// Receives the other side's items. If the caller drops it before the end, the call is cancelled. If a handler drops it,
/// further items are discarded.
///
/// It is also a [`Stream`] of results. That ends after its first error, so that `collect` returns.
pub struct ItemReceiver<T> {
    side: Arc<dyn Side>,
    decode: Decode<T>,
    mark: [u8; 2],
    name: &'static str,
    /// Those of the next items, and their checksum.
    frames: Bytes,
    checksum: Option<Checksum>,
    /// Whether it has done so as a `Stream`.
    has_yielded_error: bool,
}

impl<T> fmt::Debug for ItemReceiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ItemReceiver")
    }
}

impl<T> ItemReceiver<T> {
    /// The next item, or `None` when the other side has sent all of them and has succeeded.
    ///
    /// # Errors
    /// The call ended in any other way. Later calls return the same error.
    ///
    /// # Cancel safety
    /// Safe: no item is lost.
    pub async fn next(&mut self) -> Result<Option<T>, CallError> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    fn poll_item(&mut self, cx: &Context<'_>) -> Poll<Result<Option<T>, CallError>> {
        let decoded = if let Some((_, body)) = first_frame(&self.frames) {
            let decoded = (self.decode)(self.mark, self.name, body, self.checksum);
            self.frames.advance(HEADER_LEN + body.len());
            decoded
        } else {
            // So that the reader can use its buffer again.
            self.frames = Bytes::new();
            let Some(item) = ready!(self.side.poll_item(cx))? else { return Poll::Ready(Ok(None)) };
            self.frames = item.following;
            self.checksum = item.checksum;
            (self.decode)(self.mark, self.name, &item.body, self.checksum)
        };
        if let Err(error) = &decoded {
            self.frames = Bytes::new();
            self.side.note_unreadable(error);
        }
        Poll::Ready(Ok(Some(decoded?)))
    }
}

impl<T> Stream for ItemReceiver<T> {
    type Item = Result<T, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_yielded_error {
            return Poll::Ready(None);
        }
        let next = ready!(self.poll_item(cx));
        self.has_yielded_error = next.is_err();
        Poll::Ready(next.transpose())
    }
}

impl<T> Drop for ItemReceiver<T> {
    fn drop(&mut self) {
        self.side.drop_receiver();
    }
}
