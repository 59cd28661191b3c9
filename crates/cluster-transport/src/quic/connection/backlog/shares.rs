//! Shares a bounded credit among the application's streams from one member, so that their writers wait instead of
//! filling memory.
//!
//! Such a stream may send [`START_LEN`] bytes. To send more, its writer announces one of two [`Claim`]s. A few streams
//! at a time get a *head start*, which is a whole window, so that a link with few streams never waits for credit. The
//! others are *paced*: their credit grows as they are read, and takes from what is free.
//!
//! Credit cannot be withdrawn. So a stream takes only a small part of what is free, and a window shrinks by not being
//! renewed in full.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster_types::internal::sync::Mutex;

use crate::quic::connection::credit::{Claim, Credit, START_LEN};

/// The credit is counted in windows, and as in windows of this length if those are smaller.
const WINDOW_COUNTED_MIN: u64 = 1 << 20;

/// The windows for head starts, and for the growth of paced streams.
const HEAD_START_WINDOWS: u64 = 64;
const GROWTH_WINDOWS: u64 = 128;

/// Returned head starts are reported this many at a time.
const HEAD_STARTS_PER_REPORT: u64 = 8;

/// A paced stream's window grows by so many bytes for each that is read.
const GROWTH_PER_BYTE: u64 = 4;

/// It takes at most one part in so many of what is free.
const PARTS_OF_FREE: u64 = 64;

/// Its credit is renewed when this part of it has been read.
const RENEWALS_PER_WINDOW: u64 = 4;

/// Further claims for streams that are not accepted yet are ignored. No peer may open that many.
const EARLY_CLAIMS_MAX: usize = 1 << 20;

/// `R` is the reader of a stream.
#[derive(Debug)]
pub(super) struct Shares<R> {
    window: u64,
    /// Locked for one change. No other lock is taken meanwhile.
    state: Mutex<State<R>>,
}

#[derive(Debug)]
struct State<R> {
    /// By stream id.
    readers: BTreeMap<u64, Weak<R>>,
    /// Those that have overtaken their streams.
    early_claims: BTreeMap<u64, Claim>,
    /// The ids of the two-way stream and of the one-way stream that are accepted next.
    next_accepted: [u64; 2],
    /// How many head starts the peer may have taken since the connection began.
    head_starts: u64,
    /// The bytes by which paced streams may still grow.
    free: u64,
}

/// What one stream has claimed.
#[derive(Debug)]
pub(super) enum Share {
    HeadStart,
    Paced(Pace),
}

#[derive(Debug)]
pub(super) struct Pace {
    /// The length that the stream may reach.
    limit: u64,
    /// What it has taken from the free bytes.
    growth: u64,
    /// The length read at which its credit is renewed.
    renew_at: u64,
}

impl From<Claim> for Share {
    fn from(claim: Claim) -> Self {
        match claim {
            Claim::HeadStart => Self::HeadStart,
            Claim::Paced => {
                Self::Paced(Pace { limit: START_LEN, growth: 0, renew_at: START_LEN / RENEWALS_PER_WINDOW })
            }
        }
    }
}

/// The lowest two bits of a stream's id say who has opened it, and whether it is two-way.
const KINDS_OF_STREAMS: u64 = 4;

impl<R> Shares<R> {
    pub(super) fn new(window: u64, has_dialled: bool) -> Self {
        // A transport may have been made with unchecked settings.
        let window = window.max(START_LEN);
        let counted = window.max(WINDOW_COUNTED_MIN);
        let state = State {
            readers: BTreeMap::new(),
            early_claims: BTreeMap::new(),
            next_accepted: [0, 2].map(|kind| kind + u64::from(has_dialled)),
            head_starts: HEAD_START_WINDOWS * counted / window,
            free: GROWTH_WINDOWS * counted,
        };
        Self { window, state: Mutex::new(state) }
    }

    pub(super) fn head_starts(&self) -> u64 {
        self.state.lock().head_starts
    }

    /// Enters a new stream, and returns its claim if that has come already.
    pub(super) fn enter(&self, stream: u64, reader: Weak<R>) -> Option<Claim> {
        let mut state = self.state.lock();
        state.readers.insert(stream, reader);
        if state.is_yet_to_be_accepted(stream) {
            state.next_accepted[direction_of(stream)] = stream + KINDS_OF_STREAMS;
        }
        state.early_claims.remove(&stream)
    }

    /// Returns the reader that must handle the claim, unless the stream is yet to come, or is over.
    pub(super) fn route_claim(&self, credit: &Credit, stream: u64, claim: Claim) -> Option<Arc<R>> {
        let mut state = self.state.lock();
        if state.is_yet_to_be_accepted(stream) {
            if state.early_claims.len() < EARLY_CLAIMS_MAX {
                state.early_claims.insert(stream, claim);
            }
            return None;
        }
        let reader = state.readers.get(&stream).and_then(Weak::upgrade);
        drop(state);
        if reader.is_none() {
            self.leave(credit, stream, Some(claim.into()));
        }
        reader
    }

    /// Returns the stream's new limit, if it has one now that `read` bytes have been read.
    pub(super) fn renew(&self, pace: &mut Pace, read: u64) -> Option<u64> {
        if read < pace.renew_at {
            return None;
        }
        let mut state = self.state.lock();
        let free = state.free + pace.growth;
        let growth = read.saturating_mul(GROWTH_PER_BYTE).min(self.window - START_LEN).min(free / PARTS_OF_FREE);
        let before = pace.limit;
        pace.limit = before.max(read + START_LEN + growth);
        pace.growth = pace.limit - read - START_LEN;
        pace.renew_at = read + (pace.limit - read) / RENEWALS_PER_WINDOW;
        state.free = free - pace.growth;
        (pace.limit > before).then_some(pace.limit)
    }

    /// Removes a stream of which nothing more will be read, and frees its share.
    pub(super) fn leave(&self, credit: &Credit, stream: u64, share: Option<Share>) {
        let mut state = self.state.lock();
        state.readers.remove(&stream);
        match share {
            Some(Share::Paced(pace)) => state.free += pace.growth,
            Some(Share::HeadStart) => {
                state.head_starts += 1;
                let head_starts = state.head_starts;
                drop(state);
                if head_starts.is_multiple_of(HEAD_STARTS_PER_REPORT) {
                    credit.report_head_starts(head_starts);
                }
            }
            None => {}
        }
    }
}

impl<R> State<R> {
    const fn is_yet_to_be_accepted(&self, stream: u64) -> bool {
        let next = self.next_accepted[direction_of(stream)];
        stream >= next && (stream - next).is_multiple_of(KINDS_OF_STREAMS)
    }
}

/// 0 for a two-way stream, and 1 for a one-way stream.
const fn direction_of(stream: u64) -> usize {
    (stream & 2 != 0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Reads all that a new paced stream may send, so many times, and returns its window after each.
    fn windows(shares: &Shares<()>, round_trips: usize) -> Vec<u64> {
        let Share::Paced(mut pace) = Claim::Paced.into() else { unreachable!() };
        let window = |_| {
            let read = pace.limit;
            shares.renew(&mut pace, read).unwrap() - read
        };
        (0..round_trips).map(window).collect()
    }

    #[test]
    fn a_paced_stream_has_its_whole_window_after_three_round_trips() {
        // 32 KiB, and four times the 32 and then 192 KiB that have been read.
        assert_eq!(windows(&Shares::new(MIB, true), 4), [160 << 10, 800 << 10, MIB, MIB]);
    }

    #[test]
    fn however_many_streams_have_grown_they_stay_within_the_bound_and_each_can_go_on() {
        let shares = Shares::new(MIB, true);
        let windows = Vec::from_iter((0..10_000).map(|_| windows(&shares, 4)[3]));
        assert!(windows.iter().all(|window| *window >= 32 << 10));
        assert!(windows.iter().sum::<u64>() <= 128 * MIB + 10_000 * (32 << 10));
    }
}
