//! The outcome of a message, and the ticket through which its sender awaits it.
//!
//! Each message gets exactly one of three outcomes, which never claims more than is known. A ticket is the receiving
//! end of a oneshot channel. The other end, [`OutcomeSender`], travels with the message through the sender's queue.
//!
//! Applications decide by the outcome whether they may send again. So `NotSent` is only for a message that certainly
//! was not handled, and every doubt is `MaybeDelivered`: an unknown code, or an `OutcomeSender` that is dropped.
//!
//! Programs match [`Outcome`] exhaustively, so a new case becomes a variant of [`NotSent`] or [`Unknown`].

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cluster_transport::CloseCode;
use cluster_types::Life;
use tokio::sync::oneshot;

use super::Checksum;

/// Why a message was certainly not handled by the receiver. It is safe to send it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotSent {
    /// Its time to live ended before it could be sent.
    Expired,
    /// It was dropped to make room for a newer one.
    Dropped,
    /// The peer was closed by its owner.
    Closed,
    /// The receiver refused it: nothing serves the channel there, or the receiver is about to shut down.
    Refused(CloseCode),
}

impl fmt::Display for NotSent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired => f.write_str("its time to live expired"),
            Self::Dropped => f.write_str("it was dropped to make room for a newer one"),
            Self::Closed => f.write_str("the peer was closed"),
            Self::Refused(CloseCode::REFUSED) => f.write_str("the receiver refused it"),
            Self::Refused(code) => write!(f, "the receiver refused it: {code}"),
        }
    }
}

/// Why it is unknown whether the receiver handled a message. If it is sent again, it may be handled twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unknown {
    /// The link ended before the receiver reported the outcome, and there was no other link in time.
    LinkLost,
    /// The receiver's process ended before it reported the outcome.
    Restarted,
    /// The receiver's handler failed, perhaps half way.
    HandlerFailed,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LinkLost => "the link ended before the receiver acknowledged it",
            Self::Restarted => "the receiver restarted before acknowledging it",
            Self::HandlerFailed => "the receiver's handler failed",
        })
    }
}

/// The outcome of a message.
///
/// When a member is declared failed, even by mistake, the messages that are queued for it end as `NotSent`. Those that
/// were already in flight end as `MaybeDelivered`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "delivery status")]
pub enum Outcome {
    /// The receiver certainly did not handle it.
    NotSent(NotSent),
    /// It was sent, but its outcome is unknown.
    MaybeDelivered(Unknown),
    /// The receiving application has taken it.
    Delivered {
        /// The life of the peer that took it.
        life: Life,
    },
}

impl Outcome {
    /// The outcome for a code that a receiver of that life reported.
    pub(crate) const fn of(code: CloseCode, life: Life) -> Self {
        match code {
            CloseCode::DONE => Self::Delivered { life },
            _ if means_unhandled(code) => Self::NotSent(NotSent::Refused(code)),
            _ => Self::MaybeDelivered(Unknown::HandlerFailed),
        }
    }
}

/// Whether a receiver promises by this code that it has done nothing with a message, request or call. Any other code,
/// also one that a later version adds, may follow a handler's work. `docs/dev/wire.md` fixes the list.
pub(crate) const fn means_unhandled(code: CloseCode) -> bool {
    matches!(
        code,
        CloseCode::REFUSED
            | CloseCode::UNSUPPORTED
            | CloseCode::OVERLOADED
            | CloseCode::DRAINING
            | CloseCode::TOO_LARGE
            | CloseCode::MISMATCH
    )
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why @ NotSent::Refused(_)) => write!(f, "not handled: {why}"),
            Self::NotSent(why) => write!(f, "not sent: {why}"),
            Self::MaybeDelivered(why) => write!(f, "maybe delivered: {why}"),
            Self::Delivered { .. } => f.write_str("delivered"),
        }
    }
}

/// The outcome of a message, with the receiver's reason if it was not delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The outcome.
    pub outcome: Outcome,
    /// What the handler said, up to 1 KiB. It is missing if the link broke.
    pub reason: Option<String>,
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.outcome, &self.reason) {
            (outcome, None) => write!(f, "{outcome}"),
            (Outcome::NotSent(NotSent::Refused(_)), Some(reason)) => {
                write!(f, "not handled: the receiver refused it: {reason}")
            }
            (outcome, Some(reason)) => write!(f, "{outcome}: {reason}"),
        }
    }
}

/// The receiver's code, with its reason, or with its reply and the checksum of that. Boxed, because most messages have none.
pub(crate) type Detail = Option<Box<(CloseCode, Bytes, Option<Checksum>)>>;

/// Resolves to the outcome of one message. Dropping it does not affect the message.
///
/// Two nodes that each wait for their ticket before they take the other's message wait forever.
#[derive(Debug)]
#[must_use = "await it to learn how the message ended, or drop it on purpose"]
#[doc(alias = "delivery future")]
pub struct Ticket(Unresolved);

/// The inside of a ticket.
struct Unresolved {
    outcome: oneshot::Receiver<(Outcome, Detail)>,
    /// Called in each poll. A node handles its messages to itself one at a time, so a handler that awaits the ticket of
    /// such a message would wait for itself. The queue uses this hook to let that message run meanwhile.
    on_wait: Option<Box<dyn Fn() + Send + Sync>>,
}

impl Unresolved {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(Outcome, Detail)> {
        self.on_wait.iter().for_each(|on_wait| on_wait());
        Pin::new(&mut self.outcome).poll(cx).map(|resolved| resolved.unwrap_or((UNREPORTED, None)))
    }
}

impl fmt::Debug for Unresolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outcome.fmt(f)
    }
}

/// The outcome of a message that was dropped without one.
const UNREPORTED: Outcome = Outcome::MaybeDelivered(Unknown::LinkLost);

impl Ticket {
    pub(crate) fn new() -> (OutcomeSender, Self) {
        let (ticket, outcome) = oneshot::channel();
        (OutcomeSender { ticket, detail: None }, Self(Unresolved { outcome, on_wait: None }))
    }

    /// A ticket that has its outcome already, for a mock to return.
    pub fn ready(outcome: Outcome) -> Self {
        let (sender, ticket) = Self::new();
        sender.resolve(outcome);
        ticket
    }

    /// A ticket for a mock to return, and the function with which the test resolves it later. If that function is
    /// dropped, the outcome is that of a lost link.
    pub fn pending() -> (Self, impl FnOnce(Receipt) + Send + 'static) {
        let (mut sender, ticket) = Self::new();
        let resolve = move |receipt: Receipt| {
            // Only a request with an order key reads the code, and such a ticket belongs to none.
            sender.detail = receipt.reason.map(|reason| Box::new((CloseCode::FAILED, Bytes::from(reason), None)));
            sender.resolve(receipt.outcome);
        };
        (ticket, resolve)
    }

    /// Calls `on_wait` in each poll of the ticket.
    pub(crate) fn on_wait(&mut self, on_wait: impl Fn() + Send + Sync + 'static) {
        self.0.on_wait = Some(Box::new(on_wait));
    }

    /// Waits for the outcome, together with the reason for which a handler rejected the message or failed.
    ///
    /// # Cancel safety
    /// Safe: the message is not affected.
    pub async fn receipt(self) -> Receipt {
        let (outcome, detail) = self.detailed().await;
        Receipt { outcome, reason: detail.map(|detail| String::from_utf8_lossy(&detail.1).into_owned()) }
    }

    /// Waits for the outcome and its detail. A request with an order key gets its reply like this.
    pub(crate) async fn detailed(mut self) -> (Outcome, Detail) {
        std::future::poll_fn(|cx| self.0.poll(cx)).await
    }
}

impl Future for Ticket {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        self.0.poll(cx).map(|(outcome, _)| outcome)
    }
}

/// The other end of a [`Ticket`].
#[derive(Debug)]
pub(crate) struct OutcomeSender {
    ticket: oneshot::Sender<(Outcome, Detail)>,
    /// Set before `resolve` if the receiver has sent a detail, which arrives ahead of the outcome.
    pub(crate) detail: Detail,
}

impl OutcomeSender {
    pub(crate) fn resolve(self, outcome: Outcome) {
        // The ticket may have been dropped.
        let _ = self.ticket.send((outcome, self.detail));
    }
}
