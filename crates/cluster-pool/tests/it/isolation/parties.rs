//! The kinds of slow calls, and of the calls beside them.

use std::time::Duration;

use cluster_pool::peer::{OrderKey, Priority};
use cluster_pool::{Message, Outcome, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::world::{ALL_SLOW, Caller, DOWNLOAD, LONG, MIB, MS, QUICK, SLOW, TRICKLE};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Party {
    UnreadUploads,
    /// Their handlers read a byte now and then.
    TrickledUploads,
    UnreadDownloads,
    IdleStreams,
    AbandonedUploads,
    /// Requests of this length whose handlers wait.
    Requests(usize),
    /// The same of 2 MiB, on this many channels in turn.
    RequestsOnChannels(usize),
    /// Requests of 1 MiB whose futures are not polled any more, as in `buffered`.
    UnpolledRequests,
    /// The same with long replies.
    UnreadReplies,
    AbandonedRequests,
    Messages,
    /// Each with its own key.
    KeyedMessages,
    /// Requests of 33 MiB, each with its own key.
    LongKeyedRequests,
}

impl Party {
    pub(super) const fn needs_a_member(self) -> bool {
        matches!(self, Self::Messages | Self::KeyedMessages | Self::LongKeyedRequests)
    }

    /// Makes one call, which must succeed after the release unless it is abandoned.
    pub(super) async fn call(self, caller: Caller, number: usize, released: CancellationToken) {
        let give_up = 3 * MS * (1 + number as u32 % 20);
        match (self, &caller) {
            (Self::UnreadUploads, _) => caller.upload(SLOW, 3 * MIB / 2).await,
            (Self::TrickledUploads, _) => caller.upload(TRICKLE, 3 * MIB / 2).await,
            (Self::IdleStreams, _) => caller.upload(SLOW, 0).await,
            (Self::UnreadDownloads, _) => {
                let mut stream = caller.open(DOWNLOAD).await;
                released.cancelled().await;
                stream.read_exact(&mut vec![0; 3 * MIB / 2]).await.unwrap();
            }
            (Self::AbandonedUploads, _) => {
                timeout(10 * give_up, caller.upload(SLOW, 2 * MIB)).await.map(drop).unwrap_or(())
            }
            (Self::Requests(len), _) => assert_eq!(caller.request(SLOW, len, LONG).await.unwrap(), 0),
            (Self::RequestsOnChannels(channels), _) => {
                // With its overhead, each counts as exactly 2 MiB on both sides.
                assert_eq!(caller.request(ALL_SLOW[number % channels], 2 * MIB - 1_024, LONG).await.unwrap(), 0);
            }
            (Self::UnpolledRequests | Self::UnreadReplies, _) => {
                let (channel, len) = if self == Self::UnpolledRequests { (SLOW, MIB) } else { (DOWNLOAD, 10) };
                let mut request = Box::pin(caller.request(channel, len, LONG));
                assert!(timeout(give_up / 3, &mut request).await.is_err(), "it takes longer");
                released.cancelled().await;
                request.await.unwrap();
            }
            (Self::AbandonedRequests, _) => {
                assert!(timeout(give_up, caller.request(SLOW, 2 * MIB, LONG)).await.is_err());
            }
            (Self::LongKeyedRequests, _) => {
                let request = Request::new(SLOW, vec![7; 33 * MIB], LONG).with_order_key(OrderKey::of(number as u64));
                assert_eq!(caller.call(request).await.unwrap(), 0);
            }
            (Self::Messages | Self::KeyedMessages, Caller::Member(peer)) => {
                let mut message = Message::new(SLOW, vec![7; 60_000]);
                if self == Self::KeyedMessages {
                    message = message.with_order_key(OrderKey::of(number as u64));
                }
                assert!(matches!(peer.send(message).await.unwrap().await, Outcome::Delivered { .. }));
            }
            (Self::Messages | Self::KeyedMessages, Caller::Client(_)) => unreachable!("a client sends no messages"),
        }
    }
}

/// A call on another channel than the slow party's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bystander {
    ShortRequest,
    MediumRequest,
    LongRequest,
    Stream,
    Message,
    UrgentMessage,
    KeyedRequest,
}

impl Bystander {
    pub(super) fn all_of(caller: &Caller) -> &'static [Self] {
        use Bystander::{KeyedRequest, LongRequest, MediumRequest, Message, ShortRequest, Stream, UrgentMessage};
        match caller {
            Caller::Member(_) => {
                &[ShortRequest, MediumRequest, LongRequest, Stream, Message, UrgentMessage, KeyedRequest]
            }
            Caller::Client(_) => &[ShortRequest, MediumRequest, LongRequest, Stream],
        }
    }

    /// Alone, a short call takes one or two round trips of at most 4 ms, and a long one about twenty.
    const fn time_allowed(self) -> Duration {
        Duration::from_millis(if matches!(self, Self::LongRequest | Self::Stream) { 1_000 } else { 50 })
    }

    /// Whether it ends in the time that it is allowed. It must not fail.
    pub(super) async fn passes(self, caller: &Caller) -> bool {
        let has_passed = timeout(self.time_allowed(), self.call(caller)).await.is_ok();
        // The server hears of one that was given up before the next begins.
        sleep(10 * MS).await;
        has_passed
    }

    async fn call(self, caller: &Caller) {
        let echo = async |len| assert_eq!(caller.request(QUICK, len, LONG).await.unwrap(), len);
        match (self, caller) {
            (Self::ShortRequest, _) => echo(4).await,
            (Self::MediumRequest, _) => echo(8 << 10).await,
            (Self::LongRequest, _) => echo(2 * MIB).await,
            (Self::Stream, _) => {
                let (mut recv, mut send) = caller.open(QUICK).await.into_split();
                let (sent, mut echoed) = (vec![7; 3 * MIB / 2], vec![0; 3 * MIB / 2]);
                tokio::try_join!(send.write_all(&sent), recv.read_exact(&mut echoed)).unwrap();
            }
            (Self::Message | Self::UrgentMessage, Caller::Member(peer)) => {
                let priority = if self == Self::Message { Priority::Normal } else { Priority::High };
                let ticket = peer.send(Message::new(QUICK, "hello").with_priority(priority)).await.unwrap();
                assert!(matches!(ticket.await, Outcome::Delivered { .. }));
            }
            _ => drop(
                caller.call(Request::new(QUICK, "hello", LONG).with_order_key(OrderKey::of("idle"))).await.unwrap(),
            ),
        }
    }
}
