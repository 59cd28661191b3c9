//! Recovery on paths that drop batches of packets (GSO) without an error, as a few network cards and tunnels do.
//!
//! quinn does not recover there, because its retransmissions and its loss probes are batches too. So each connection
//! follows one batch at a time, the *sample*. While the sample's acknowledgement is overdue, batches are split into
//! single packets. Once those are acknowledged, a new sample is tried, after a pause that grows with each failure.
//!
//! Splitting changes only the number of system calls. The packets are the same, so the peer plays no part, and if the
//! sample was lost for another reason, that costs only CPU time until the next one.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::packet_len::ETHERNET;

/// How long a peer may delay an acknowledgement (RFC 9000, 18.2).
const ACK_DELAY: Duration = Duration::from_millis(25);

/// The first pause is short, because most samples are lost by chance. It grows fast, because on a faulty path each
/// sample costs a retransmission.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_GROWTH: u32 = 4;

thread_local! {
    /// Whether the batch that quinn built last on this thread is to be split. quinn does not tell the socket which
    /// connection sends, but calls that connection's controller just before. A batch that had to wait for room in the
    /// shared socket may get another connection's value, and is at worst lost and retransmitted.
    static SPLITS: Cell<bool> = const { Cell::new(false) };
}

/// Whether the batch of `len` bytes that quinn is sending must go as single packets.
pub(super) fn must_split(len: usize) -> bool {
    is_short(len as u64) || SPLITS.get()
}

/// Exchanges this thread's decision, so that a connection can keep its own for a batch that waits.
pub(super) fn replace_decision(splits: bool) -> bool {
    SPLITS.replace(splits)
}

/// A short batch, such as two loss probes, is always split. It would be a poor sample, because it passes a path that
/// drops batches for their length.
fn is_short(bytes: u64) -> bool {
    bytes <= u64::from(ETHERNET)
}

/// Decides which batches of one connection are split.
#[derive(Clone)]
pub(super) struct Offload {
    pub(super) rtt: Duration,
    sample: Option<Sample>,
    /// The pause after the last sample, if that was lost.
    pause: Option<Duration>,
    /// The time of the last send, and the bytes that left as single packets at that time.
    singles: (Instant, u64),
}

/// quinn names an acknowledged packet only by the time at which it was sent. So a batch has arrived if more bytes of
/// its time are acknowledged than left as single packets. quinn does not report sending a probe for the MTU, which can
/// therefore pass for the sample. The next sample corrects that.
#[derive(Clone, Copy)]
struct Sample {
    sent: Instant,
    single_bytes: u64,
    acked_bytes: u64,
    /// When to try the next sample, once this one counts as lost.
    retry_at: Option<Instant>,
}

impl Sample {
    fn is_overdue(&self, at: Instant, rtt: Duration) -> bool {
        at.saturating_duration_since(self.sent).saturating_sub(ACK_DELAY) / 2 > rtt
    }
}

impl Offload {
    pub(super) const fn new(now: Instant, rtt: Duration) -> Self {
        Self { rtt, sample: None, pause: None, singles: (now, 0) }
    }

    /// Decides for the packets that quinn is about to send, and tells the socket.
    pub(super) fn prepare_send(&mut self, now: Instant, bytes: u64, has_several: bool) {
        SPLITS.set(self.handle_send(now, bytes, has_several && !is_short(bytes)));
    }

    /// Returns whether the send is a batch that must be split.
    fn handle_send(&mut self, now: Instant, bytes: u64, is_batch: bool) -> bool {
        let splits = is_batch && self.handle_batch(now);
        if self.singles.0 != now {
            self.singles = (now, 0);
        }
        if splits || !is_batch {
            self.singles.1 += bytes;
        }
        if let Some(sample) = self.sample.as_mut().filter(|sample| sample.sent == now) {
            sample.single_bytes = self.singles.1;
        }
        splits
    }

    fn handle_batch(&mut self, now: Instant) -> bool {
        if let Some(sample) = self.sample.filter(|sample| sample.retry_at.is_none_or(|at| now < at)) {
            return self.pause.is_some() || sample.is_overdue(now, self.rtt);
        }
        self.sample = Some(Sample { sent: now, single_bytes: 0, acked_bytes: 0, retry_at: None });
        false
    }

    pub(super) fn handle_ack(&mut self, now: Instant, sent: Instant, bytes: u64) {
        let Some(sample) = &mut self.sample else { return };
        if sent == sample.sent {
            sample.acked_bytes += bytes;
            if sample.acked_bytes > sample.single_bytes {
                (self.sample, self.pause) = (None, None);
            }
        } else if sample.retry_at.is_none() && sample.is_overdue(sent, self.rtt) {
            let pause = self.pause.map_or(PAUSE_MIN, |pause| (pause * PAUSE_GROWTH).min(PAUSE_MAX));
            (sample.retry_at, self.pause) = (Some(now + pause), Some(pause));
            tracing::debug!(?pause, "a batch was lost: `segmentation_offload` pauses on its connection");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a batch between two single packets every 10 ms for 200 s, and returns the milliseconds at which it was
    /// split. `arrives` gets the millisecond, and whether the send is a whole batch.
    fn split_at(arrives: impl Fn(u64, bool) -> bool) -> Vec<u64> {
        let (start, rtt) = (tokio::time::Instant::now().into_std(), Duration::from_millis(1));
        let mut offload = Offload::new(start, rtt);
        let is_split = |&ms: &u64| {
            let now = start + Duration::from_millis(ms);
            let sends = [(1_200, false), (2_400, true), (1_200, false)]
                .map(|(bytes, is_batch)| (bytes, !offload.handle_send(now, bytes, is_batch) && is_batch));
            for (bytes, _) in sends.into_iter().filter(|&(_, is_whole)| arrives(ms, is_whole)) {
                offload.handle_ack(now + rtt, now, bytes);
            }
            !sends[1].1
        };
        (0..200_000).step_by(10).filter(is_split).collect()
    }

    #[test]
    fn a_sound_path_keeps_its_batches_and_an_outage_costs_only_the_shortest_pause() {
        assert_eq!(split_at(|_, _| true), [0_u64; 0]);
        // The sample is overdue after 27 ms, and the pause begins with the next acknowledgement.
        assert_eq!(split_at(|ms, _| ms != 0), [30, 40, 50, 60, 70, 80]);
        assert_eq!(split_at(|ms, _| ms >= 20_000), Vec::from_iter((30..=20_050).step_by(10)));
    }

    #[test]
    fn a_faulty_path_gets_few_batches_until_it_is_mended() {
        // Three before the first is overdue, and one after pauses of 0.05, 0.2, 0.8, 3.2, 12.8, 51.2, 60 and 60 s.
        assert_eq!(split_at(|_, is_whole| !is_whole).len(), 20_000 - 3 - 8);
        let last = split_at(|ms, is_whole| !is_whole || ms >= 100_000).pop().unwrap();
        assert!((100_000..160_000).contains(&last), "{last}");
    }
}
