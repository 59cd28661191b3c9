//! The receiving end of the keyed lane, which carries all of a sender's messages and requests that have an order key.
//! `dispatch` calls [`serve`] for each such stream. These *items* are handled one at a time for each key, and
//! concurrently across keys.
//!
//! An item takes these steps:
//!
//! 1. [`Lane::accept`] checks its length, charges its memory, drops it if it is a duplicate, and gives it a position in
//!    the queue of its key. This never waits, so the positions are in the order of arrival.
//! 2. Its future waits until that position is the first. The queues belong to the router and not to the lane, so the
//!    order also holds across a reconnect.
//! 3. [`Receiver::handle`] passes it to its handler or the inbox, and settles it in the `DeliveryLog`.
//! 4. `reporter` writes the outcome back on the same stream, with the reply or the reason for a refusal.
//!
//! A change must keep three rules. Every item uses up one number, also if it is refused, because the sender counts them
//! too and the frames carry none. Every new item is settled exactly once. And an accepted item is handled even if the
//! lane ends, because the log will call its repetition a duplicate. Only its sender can withdraw it, which drops its
//! future and so settles it as failed.

mod reporter;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use cluster_sites::planted;
use cluster_transport::{CloseCode, RecvHalf};
use cluster_types::{EnvelopeError, NodeId};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use super::memory::NO_MEMORY;
use super::requests::{Answer, Intake};
use super::{Router, add, after_ms, decompression, refusal};
use crate::flow::key_order::Position;
use crate::flow::read_budget::{Reservation, Share};
use crate::handler::delivery_log::{DeliveryLog, Handling};
use crate::handler::inbox::InboxEntry;
use crate::link::{Link, LinkStream};
use crate::message::{Detail, KEYED_LANE, OrderKey, Received};
use crate::sync::gauge::OwnedGaugeGuard;
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};
use crate::wire::keyed::{Item, read_item};
use reporter::Reporter;

/// With this many unreported outcomes, nothing more is read. That bounds the log if a sender does not read its reports.
/// One that does read them has at most half as many items in flight, by `PeerConfig::window`.
const UNREPORTED_MAX: usize = 1 << 16;

/// Serves the lane until it has ended and all its items are handled. `reader` has read the stream's first frame, which
/// named the `series`.
pub(super) async fn serve(router: &Router, link: &Link, mut stream: LinkStream, reader: FrameBuffer, series: u64) {
    let guard = tokio::select! {
        biased;
        _over = link.closed() => return,
        guard = router.0.lane_order.take(link, KEYED_LANE, series) => guard,
    };
    let deliveries = Arc::clone(&guard.deliveries);
    let reporter = Reporter::begin(&deliveries);
    let receiver = Receiver { router, link, deliveries: &deliveries, reporter: &reporter };
    let mut lane = Lane { receiver, reader, last_number: 0, running: FuturesUnordered::new() };
    match lane.run(&mut stream).await {
        Ok(()) => stream.send.finish(),
        Err(FrameError::Io(_)) => {}
        Err(error) => {
            router.note_violation(link, &error);
            stream.send.reset(CloseCode::PROTOCOL);
        }
    }
    // The next lane may begin at once: its items queue behind these, and it reports their outcomes. Nothing more is
    // reported on this stream, even if the sender has finished it in good order.
    drop((guard, lane.reader));
    while lane.running.next().await.is_some() {}
}

/// The reading side of the lane.
struct Lane<'a> {
    receiver: Receiver<'a>,
    reader: FrameBuffer,
    /// The number of the last item that was read. The next one has this plus one.
    last_number: u64,
    /// The items that are being handled, or wait for their key.
    running: FuturesUnordered<BoxFuture<'a, ()>>,
}

impl Lane<'_> {
    /// Reads and reports side by side. Returns `Ok` when the sender has finished the stream, or a later lane has taken
    /// over the reports.
    async fn run(&mut self, LinkStream { send, recv }: &mut LinkStream) -> Result<(), FrameError> {
        let Receiver { link, reporter, .. } = self.receiver;
        let mut reading = pin!(self.read_and_handle(&mut **recv));
        let reading = std::future::poll_fn(|cx| {
            if planted!(WritesStopHandlers) && reporter.is_writing() {
                Poll::Pending
            } else {
                reading.as_mut().poll(cx)
            }
        });
        tokio::select! {
            biased;
            _over = link.closed() => Err(io::Error::from(io::ErrorKind::NotConnected).into()),
            written = reporter.run(link, &mut **send) => Ok(written?),
            read = reading => read,
        }
    }

    /// Reads frames, and polls the futures of the accepted items, until the stream ends.
    async fn read_and_handle(&mut self, recv: &mut dyn RecvHalf) -> Result<(), FrameError> {
        let Receiver { router, link, deliveries, .. } = self.receiver;
        let room = Some(router.0.read_budget.of(link, Share::Keyed));
        loop {
            let frame = async {
                deliveries.unreported_below(UNREPORTED_MAX).await;
                self.reader.next(recv, router.frame_len_max(), room).await
            };
            tokio::select! {
                biased;
                // Yields now and then, so that items which are ready at once do not keep the thread.
                Some(()) = self.running.next() => tokio::task::coop::consume_budget().await,
                frame = frame => match frame {
                    Ok(Some((kind, body))) => self.handle_frame(kind, body)?,
                    Ok(None) => return Ok(()),
                    Err(FrameError::Envelope(EnvelopeError::TooLong { .. })) => {
                        self.reader.skip();
                        self.refuse(CloseCode::TOO_LARGE, TOO_LONG);
                    }
                    Err(error) => return Err(error),
                },
            }
        }
    }

    fn handle_frame(&mut self, kind: u16, body: Bytes) -> Result<(), FrameError> {
        let reservation = self.reader.take_reservation();
        match kind {
            // The sender announces the next number after a gap. The cap keeps the count from overflowing.
            wire::KIND_NUMBER => self.last_number = wire::read_number(body)?.saturating_sub(1).min(u64::MAX / 2),
            wire::KIND_KEYED => self.accept(read_item(body)?, reservation)?,
            wire::KIND_WITHDRAWAL => self.receiver.deliveries.withdraw(wire::read_number(body)?),
            found if wire::is_known(found) => {
                return Err(FrameError::Unexpected { found, wanted: "an item with a key" });
            }
            // A frame of a later version, which has no number.
            _ => add(&self.receiver.router.0.counters.unknown),
        }
        Ok(())
    }

    /// Counts the item that has arrived, and returns its number. For a duplicate, it returns `None`, and the log sees
    /// to it that the outcome is reported again.
    fn next_number(&mut self) -> Option<u64> {
        self.last_number += 1;
        self.receiver.deliveries.is_new(self.last_number).then_some(self.last_number)
    }

    /// Counts the item that has arrived, and settles it as refused, unless it is a duplicate. A refused item does not
    /// wait for its key, and later items of that key are still handled.
    fn refuse(&mut self, code: CloseCode, reason: &str) {
        if let Some(number) = self.next_number() {
            add(&self.receiver.router.0.counters.refused);
            self.receiver.deliveries.handle(number).ended(refusal(code, reason));
        }
    }

    /// Queues an item behind the others of its key, unless it is refused or a duplicate.
    ///
    /// `reservation` is the memory that the reader has reserved for a long body.
    fn accept(&mut self, item: Item, reservation: Option<Reservation>) -> Result<(), FrameError> {
        let receiver @ Receiver { router, link, deliveries, .. } = self.receiver;
        let len = if item.is_packed { decompression::len_of(&item.body)? } else { item.body.len() };
        if len > router.0.read_budget.limits.message_len_max {
            self.refuse(CloseCode::TOO_LARGE, TOO_LONG);
            return Ok(());
        }
        let Some(memory) = router.0.memory.hold_item(link, item.body.len() + item.headers.size()) else {
            self.refuse(CloseCode::OVERLOADED, NO_MEMORY);
            return Ok(());
        };
        let Some(number) = self.next_number() else { return Ok(()) };
        // The log must know the number now, because the item may be repeated on another link while it waits for its
        // key. Nothing can take the item back from here on, so the entry is confirmed at once.
        deliveries.enter(number).arrived();
        // If the item's future is dropped, this guard settles it as failed, so its sender always gets an outcome.
        let handling = deliveries.handle(number);
        let position = router.activity().keys.enter((link.node().clone(), item.key));
        let due = link.clock().due(item.stamp, Instant::now());
        let withdrawn = item.is_withdrawable.then(|| deliveries.withdrawal(number));
        self.running.push(Box::pin(async move {
            let handled = async {
                position.first().await;
                // Boxed, so that the items which wait stay small.
                Box::pin(receiver.handle(item, handling, position, due, (memory, reservation))).await;
            };
            let Some(withdrawn) = withdrawn else { return handled.await };
            tokio::select! {
                biased;
                _dropped = withdrawn => add(&router.0.counters.cancelled),
                () = handled => {}
            }
        }));
        Ok(())
    }
}

const TOO_LONG: &str = "it is longer than the receiver's `message_len_max`";

/// What the future of each item needs.
#[derive(Clone, Copy)]
struct Receiver<'a> {
    router: &'a Router,
    link: &'a Link,
    deliveries: &'a Arc<DeliveryLog>,
    reporter: &'a Reporter<'a>,
}

impl Receiver<'_> {
    /// Handles an item that is the first of its key. Dropping `position` lets the next one begin.
    ///
    /// Each way out consumes `handling`, which settles the item. Only the inbox settles it later, when the application
    /// takes it. A request's timeout counts from `due`.
    async fn handle(
        self,
        item: Item,
        handling: Handling<'_>,
        position: Position<(NodeId, OrderKey)>,
        due: Instant,
        (memory, mut reservation): ([OwnedGaugeGuard; 2], Option<Reservation>),
    ) {
        let Self { router, link, deliveries, reporter } = self;
        let Item { channel, priority, deadline_ms, headers, checksum, mut body, .. } = item;
        if item.is_packed {
            (body, reservation) =
                match decompression::unpack(router.0.unpacked_budget.of(link, Share::Keyed), body, reservation).await {
                    Ok(unpacked) => unpacked,
                    // Only this item is refused, with a code that says that repeating it does not help.
                    Err(error) => return handling.ended(refusal(CloseCode::MISMATCH, &error.to_string())),
                };
        }
        // Only a request has a deadline.
        if deadline_ms > 0 {
            let request = wire::RequestFrame { channel, deadline_ms, headers, checksum, body };
            let intake = Intake { cancel_on_drop: item.is_withdrawable, has_key: true, ..Intake::on(link, due) };
            // Whichever ends later, the handler or this future, lets go of them.
            let (turn, memory) = (Arc::new((position, reservation)), Arc::new(memory));
            let held = (Arc::clone(&turn), Arc::clone(&memory));
            let mut answer = router.answer_on(link, request, due, intake, held).await;
            // Charges a long reply until the reporter has put it into the log.
            let _unsent = router.hold_reply(link, channel, &mut answer);
            // The key's next item need not wait until the reply is written.
            drop(turn);
            let detail = detail_of(answer, item.reply_len_max as usize);
            return reporter.reply(handling, channel, after_ms(due, deadline_ms), detail).await;
        }
        let context = router.context(link, channel, headers.clone(), None);
        let received = Received { channel, headers, body, priority, life: link.life(), checksum };
        // Without an inbox, `handle_message` also refuses a message that has no handler.
        let Some(inbox) = router.inbox(link).filter(|_| !router.0.messages.takes(channel, &received.headers)) else {
            return handling.ended(router.handle_message(&context, received, Some(&link.credit().start_limit)).await);
        };
        // The key's next item begins once this one is in the inbox, not once it is taken.
        match inbox
            .put(InboxEntry {
                received,
                number: handling.number(),
                deliveries: Arc::clone(deliveries),
                _held: reservation,
            })
            .await
        {
            Ok(()) => {
                add(&router.0.counters.messages);
                handling.pass_on();
            }
            Err(_back) => handling.ended(router.unserved(link.node(), channel)),
        }
    }
}

/// The answer to a request, as the detail of its outcome. A reply above the sender's `reply_len_max` is replaced by an
/// error here, because the sender would end the whole lane on reading it.
fn detail_of(answer: Answer, reply_len_max: usize) -> Detail {
    match answer {
        Answer::Reply(reply, _) if reply.len() > reply_len_max => {
            let reason = format!("{} bytes, but at most {reply_len_max} are accepted here", reply.len());
            refusal(CloseCode::REPLY_TOO_LARGE, &reason)
        }
        Answer::Reply(reply, checksum) => Some(Box::new((CloseCode::DONE, reply, checksum))),
        Answer::Refusal(code, reason) => refusal(code, &reason),
        Answer::NoHandler => refusal(CloseCode::UNSUPPORTED, ""),
        Answer::Late => refusal(CloseCode::DEADLINE, ""),
    }
}
