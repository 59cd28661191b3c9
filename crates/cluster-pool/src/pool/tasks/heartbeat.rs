//! Detects dead data links. While a link is in use, each side sends a ping by datagram once a second, and the other
//! answers at once.
//!
//! QUIC's idle timeout detects a path on which nothing arrives. It does not detect a path that is dead in one direction
//! only: the peer retransmits what it believes lost, and those packets arrive. Here an answer must arrive within seven
//! seconds, which tolerates a pause of five, or at least enough bytes to show that the peer is busy and not gone.
//!
//! A path may also carry short packets and lose long ones, such as after a change of route. So while most packets are
//! lost, the pings are long too. The link then ends, and the next dial finds another way or names the cause.
//!
//! A datagram has its kind, the ping's number, and between members a stamp, from which [`Link::clock`] estimates
//! delays. Reports of a drain arrive here too.
//!
//! The link's task makes one [`Heartbeat`], passes it each datagram, and runs [`Heartbeat::watch`] and
//! [`Heartbeat::check_clock`] beside each other. The kind takes one byte, and the number and the stamp eight each,
//! little-endian. Only links between members have long pings.
//!
//! A receiver ignores unknown kinds and any bytes after the stamp. No timeout here depends on the link's clock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{CloseCode, ConnectionError, PathStats};
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use crate::link::Link;
use crate::link::drain::StreamCounts;
use crate::link::lifeline::LifelineState;

/// How often a ping is sent.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A link is closed if a ping has had no answer for this long. With up to a second before the first ping and one until
/// the check, a dead path is found within 9 s.
const TIMEOUT: Duration = Duration::from_secs(7);
/// If this side's own timer was late by this much, the time before does not count against the peer.
const OWN_GAP: Duration = Duration::from_secs(2);
/// Received within the timeout, this many bytes prove that the peer is alive: retransmissions of lost packets amount to
/// less.
const BUSY_BYTES: u64 = 64 * 1024;

/// A reported crash is confirmed when nothing arrives while this many pings in a row are sent.
const CONFIRMING_PINGS: u32 = 5;
/// The least time between them: twice as long as QUIC may delay an acknowledgement.
const CONFIRMING_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The length of a long ping. It fits the shortest packets that QUIC allows a path.
const PADDED_LEN: usize = 1_100;

const PING: u8 = 1;
const PONG: u8 = 2;
/// A message about the end of the link.
pub(crate) const DRAIN: u8 = 3;

/// The answers received on one link.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    /// The highest number answered.
    answered: AtomicU64,
    /// The number and time of the last ping.
    last_ping: Mutex<Option<(u64, Instant)>>,
    /// Whether pings are padded to [`PADDED_LEN`].
    is_padding: AtomicBool,
}

/// The packets of a link at the last check.
#[derive(Debug, Default)]
struct Losses {
    sent: u64,
    lost: u64,
}

impl Losses {
    /// Whether over half of those since the last check were lost.
    fn are_heavy(&mut self, link: &Link) -> bool {
        let Some(PathStats { sent, lost, .. }) = link.path() else { return false };
        let before = std::mem::replace(self, Self { sent, lost });
        2 * lost.saturating_sub(before.lost) > sent.saturating_sub(before.sent)
    }
}

/// A ping or an answer, with a stamp between members.
fn datagram(link: &Link, kind: u8, number: u64) -> Bytes {
    let mut bytes = [kind; 17];
    bytes[1..9].copy_from_slice(&number.to_le_bytes());
    bytes[9..].copy_from_slice(&link.clock().stamp(Instant::now()).to_le_bytes());
    Bytes::copy_from_slice(if link.is_between_members() { &bytes } else { &bytes[..9] })
}

/// Confirms a kernel's report that the peer's process has ended. A firewall can forge that, so the link is closed only if
/// the peer is silent too. Its last packets may still be on their way, so the silence need not begin at once.
pub(crate) async fn close_if_silent(link: &Link) {
    let mut unanswered = 0;
    for _ in 0..4 * CONFIRMING_PINGS {
        let received = link.bytes().1;
        // The heartbeat counts from 1, and so ignores the answer.
        if link.send_datagram(datagram(link, PING, 0)).is_err() {
            return;
        }
        tokio::time::sleep(CONFIRMING_INTERVAL_MIN.max(link.rtt())).await;
        unanswered = if link.bytes().1 == received { unanswered + 1 } else { 0 };
        if unanswered == CONFIRMING_PINGS {
            link.note_lifeline(LifelineState::EndConfirmed);
            return link.close(CloseCode::SILENT);
        }
    }
}

impl Heartbeat {
    /// Sends a ping, and returns its number.
    fn ping(&self, link: &Link) -> Result<u64, ConnectionError> {
        let number = self.last_ping.lock().map_or(1, |(last, _)| last + 1);
        *self.last_ping.lock() = Some((number, Instant::now()));
        let mut ping = datagram(link, PING, number);
        if self.is_padding.load(Ordering::Relaxed) && link.is_between_members() {
            ping = ping.into_iter().chain(std::iter::repeat(0)).take(PADDED_LEN).collect();
        }
        link.send_datagram(ping).map(|()| number)
    }

    /// Sends an extra ping when a request has seemed late, which the router signals with `doubted`. The peer's clock
    /// may only have stood still, and the answer corrects the estimate. Returns if a ping finds that the link has
    /// ended.
    pub(crate) async fn check_clock(&self, link: &Link) -> ConnectionError {
        loop {
            link.clock().doubted.notified().await;
            if let Err(error) = self.ping(link) {
                return error;
            }
            // At most one such ping in four round trips or 100 ms, whichever is longer.
            tokio::time::sleep(link.stall_timeout()).await;
        }
    }

    /// Handles a datagram from the peer: answers a ping, and notes an answer or the report of a drain.
    pub(crate) fn handle(&self, link: &Link, bytes: &[u8]) {
        if let Some((&DRAIN, report)) = bytes.split_first() {
            return StreamCounts::decode(report).into_iter().for_each(|report| link.note_drain(report));
        }
        let Some((kind, Some(number))) = bytes.split_first().map(|(kind, rest)| (*kind, rest.first_chunk())) else {
            return;
        };
        let number = u64::from_le_bytes(*number);
        if let (PING | PONG, Some(stamp)) = (kind, bytes[9..].first_chunk()) {
            let stamp = u64::from_le_bytes(*stamp);
            // The result is not needed. The call records the stamp, as a sample of a trip that no stream has delayed.
            link.clock().due(stamp, Instant::now());
            if let Some((_, sent_at)) = self.last_ping.lock().filter(|(last, _)| kind == PONG && *last == number) {
                // An answer cannot be older than its ping, which corrects a clock estimate that is out of date.
                link.clock().note_answer(stamp, sent_at);
            }
        }
        match kind {
            // A link that has ended needs no answer.
            PING => drop(link.send_datagram(datagram(link, PONG, number))),
            PONG => drop(self.answered.fetch_max(number, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Sends pings while the link is in use. If no answer comes, closes the link and returns.
    pub(crate) async fn watch(&self, link: &Link) -> ConnectionError {
        // The first unanswered ping: its number, when it was sent, and the bytes received by then.
        let mut unanswered: Option<(u64, Instant, u64)> = None;
        let mut checked_at = Instant::now();
        let mut losses = Losses::default();
        loop {
            // More often while an answer is missing: pings and answers can be lost.
            let pause = if unanswered.is_some() { PING_INTERVAL / 2 } else { PING_INTERVAL };
            tokio::time::sleep(pause).await;
            let late = checked_at.elapsed() >= pause + OWN_GAP;
            checked_at = Instant::now();
            let answered = self.answered.load(Ordering::Acquire);
            if late || unanswered.is_some_and(|(first, ..)| answered >= first) {
                unanswered = None;
            }
            // An open ping is followed up even if the link is idle at this moment.
            if link.is_idle() && unanswered.is_none() {
                continue;
            }
            if let Some((_, sent_at, received)) = &mut unanswered
                && sent_at.elapsed() >= TIMEOUT
            {
                let now = link.bytes().1;
                if now.saturating_sub(*received) < BUSY_BYTES {
                    cluster_sites::reachable!(crate::sites::SILENT_LINK);
                    link.close(CloseCode::SILENT);
                    return ConnectionError::TimedOut;
                }
                (*sent_at, *received) = (Instant::now(), now);
            }
            // Until a long ping is answered, a short one would prove nothing.
            let awaits_long = unanswered.is_some() && self.is_padding.load(Ordering::Relaxed);
            self.is_padding.store(losses.are_heavy(link) || awaits_long, Ordering::Relaxed);
            let number = match self.ping(link) {
                Ok(number) => number,
                Err(error) => return error,
            };
            unanswered.get_or_insert((number, checked_at, link.bytes().1));
        }
    }
}
