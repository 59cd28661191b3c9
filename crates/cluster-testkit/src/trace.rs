//! The events of a world in order: a rolling hash over all of them, regular checkpoints of the hash and, if requested,
//! the events themselves as lines of text.
//!
//! Two runs of a seed are equal if their hashes are equal. If not, the checkpoints narrow the first difference down to
//! a thousand events, and the lines of these events show it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::EventKind;
use cluster_types::sync::Mutex;

/// The number of events between two checkpoints.
pub const CHECKPOINT_EVERY: u64 = 1_000;

/// 128-bit FNV-1a over 64-bit words instead of bytes. It must distinguish traces, but need not resist attacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rolling(u128);

impl Rolling {
    const BASIS: Self = Self(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d);
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

    const fn add(&mut self, word: u64) {
        self.0 = (self.0 ^ word as u128).wrapping_mul(Self::PRIME);
        // Multiplication only carries towards higher bits. This mixes the high bits back into the low ones.
        self.0 ^= self.0 >> 71;
    }

    fn add_text(&mut self, text: &str) {
        self.add(text.len() as u64);
        for chunk in text.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add(u64::from_le_bytes(word));
        }
    }
}

#[derive(Debug)]
struct Inner {
    hash: Rolling,
    events: u64,
    checkpoints: Vec<u128>,
    window: Range<u64>,
    lines: Vec<String>,
    last_at: Duration,
    /// Packets grouped by pair, time and fate. Recorded only if a picture is wanted.
    flows: Option<BTreeMap<FlowKey, Flow>>,
}

/// The sender, the receiver, the tenth of a second, and whether the packets were lost.
type FlowKey = (usize, usize, u64, bool);

/// The packets from one node to another within a tenth of a second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Flow {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// When the first packet was sent.
    pub(crate) sent: Duration,
    /// When the first packet arrives; `None` if the packets were lost.
    pub(crate) arrived: Option<Duration>,
    pub(crate) packets: u64,
    pub(crate) bytes: u64,
}

const FLOW_MS: u128 = 100;

/// The trace of one world. Cheap to clone; all clones are the same trace.
///
/// ```
/// use cluster_testkit::{StackConfig, StackWorld, Trace};
/// use std::time::Duration;
///
/// fn run(seed: u64) -> (u128, Vec<String>) {
///     let trace = Trace::with_lines(0..10);
///     let mut world = StackWorld::with_trace(StackConfig::default(), seed, trace.clone());
///     world.start_cluster(2);
///     world.run_for(Duration::from_secs(1));
///     (trace.hash(), trace.lines())
/// }
///
/// let (hash, first_events) = run(1);
/// assert_eq!(first_events.len(), 10);
/// assert_eq!(hash, run(1).0, "the same seed gives the same trace");
/// assert_ne!(hash, run(2).0);
/// ```
#[derive(Debug, Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

impl Default for Trace {
    fn default() -> Self {
        Self::with_lines(0..0)
    }
}

impl Trace {
    /// Creates a trace that keeps the lines of these events, counted from 0. `0..u64::MAX` keeps all lines, at about a
    /// hundred bytes per event.
    #[must_use]
    pub fn with_lines(window: Range<u64>) -> Self {
        Self::new(window, None)
    }

    /// Creates a trace that keeps all lines, and the data for a picture of the packets.
    #[must_use]
    pub fn with_everything() -> Self {
        Self::new(0..u64::MAX, Some(BTreeMap::new()))
    }

    fn new(window: Range<u64>, flows: Option<BTreeMap<FlowKey, Flow>>) -> Self {
        let inner = Inner {
            hash: Rolling::BASIS,
            events: 0,
            checkpoints: Vec::new(),
            window,
            lines: Vec::new(),
            last_at: Duration::ZERO,
            flows,
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Records a packet that was sent. It arrives at `arrival`, or is lost.
    pub(crate) fn note_packet(&self, at: Duration, from: usize, to: usize, len: usize, arrival: Option<Duration>) {
        let mut inner = self.0.lock();
        inner.last_at = at;
        inner.hash.add(nanos(at));
        inner.hash.add(((from as u64) << 32) ^ to as u64);
        inner.hash.add(len as u64);
        inner.hash.add(arrival.map_or(u64::MAX, nanos));
        if let Some(flows) = &mut inner.flows {
            let tenth = u64::try_from(at.as_millis() / FLOW_MS).unwrap_or(u64::MAX);
            let fresh = Flow { from, to, sent: at, arrived: arrival, packets: 0, bytes: 0 };
            let flow = flows.entry((from, to, tenth, arrival.is_none())).or_insert(fresh);
            flow.packets += 1;
            flow.bytes += len as u64;
        }
        inner.end_event(|| match arrival {
            Some(arrival) => format!("{at:?} packet {from} -> {to}, {len} B, there at {arrival:?}"),
            None => format!("{at:?} packet {from} -> {to}, {len} B, lost"),
        });
    }

    /// Records an event reported by a node.
    pub(crate) fn note_report(&self, at: Duration, by: usize, kind: &EventKind) {
        self.note_text(at, &format!("node {by} reports {kind:?}"));
    }

    /// Records an act or a note.
    pub(crate) fn note_text(&self, at: Duration, text: &str) {
        let mut inner = self.0.lock();
        inner.last_at = at;
        inner.hash.add(nanos(at));
        inner.hash.add_text(text);
        inner.end_event(|| format!("{at:?} {text}"));
    }

    /// The hash of everything so far.
    #[must_use]
    pub fn hash(&self) -> u128 {
        self.0.lock().hash.0
    }

    /// The number of events.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.0.lock().events
    }

    /// The time of the last event, since the world's origin.
    #[must_use]
    pub fn last_at(&self) -> Duration {
        self.0.lock().last_at
    }

    /// The hashes after each thousand events.
    #[must_use]
    pub fn checkpoints(&self) -> Vec<u128> {
        self.0.lock().checkpoints.clone()
    }

    /// The packets between nodes, grouped and in order of time.
    pub(crate) fn flows(&self) -> Vec<Flow> {
        let mut flows: Vec<Flow> = self.0.lock().flows.iter().flatten().map(|(_, flow)| *flow).collect();
        flows.sort_by_key(|flow| (flow.sent, flow.from, flow.to));
        flows
    }

    /// The lines that this trace was asked to keep.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().lines.clone()
    }
}

impl Inner {
    fn end_event(&mut self, line: impl FnOnce() -> String) {
        if self.window.contains(&self.events) {
            let mut text = format!("{} ", self.events);
            // Writing to a String does not fail.
            let _ = text.write_str(&line());
            self.lines.push(text);
        }
        self.events += 1;
        if self.events.is_multiple_of(CHECKPOINT_EVERY) {
            self.checkpoints.push(self.hash.0);
        }
    }
}

fn nanos(at: Duration) -> u64 {
    u64::try_from(at.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_hash_tells_every_part_of_an_event_apart() {
        let one = |at, from, to, len, arrival| {
            let trace = Trace::default();
            trace.note_packet(ms(at), from, to, len, arrival);
            trace.hash()
        };
        let base = one(1, 0, 1, 100, Some(ms(2)));
        assert_eq!(base, one(1, 0, 1, 100, Some(ms(2))));
        let others = [
            one(2, 0, 1, 100, Some(ms(2))),
            one(1, 1, 0, 100, Some(ms(2))),
            one(1, 0, 1, 101, Some(ms(2))),
            one(1, 0, 1, 100, None),
        ];
        assert!(others.iter().all(|other| *other != base));
    }

    #[test]
    fn order_counts_and_checkpoints_are_of_the_way() {
        let run = |swapped: bool| {
            let trace = Trace::default();
            for i in 0..2_500u64 {
                let i = if swapped && (1_500..1_502).contains(&i) { 3_001 - i } else { i };
                trace.note_text(ms(0), &format!("event {i}"));
            }
            trace
        };
        let (a, b) = (run(false), run(true));
        assert_ne!(a.hash(), b.hash());
        assert_eq!((a.events(), a.checkpoints().len()), (2_500, 2));
        assert_eq!(a.checkpoints()[0], b.checkpoints()[0]);
        assert_ne!(a.checkpoints()[1], b.checkpoints()[1]);
    }

    #[test]
    fn only_the_lines_asked_for_are_kept() {
        let trace = Trace::with_lines(1..3);
        (0..5).for_each(|i| trace.note_text(ms(i), "x"));
        assert_eq!(trace.lines(), ["1 1ms x", "2 2ms x"]);
    }
}
