//! The events of a world in order: a rolling hash over all of them, regular checkpoints of the hash and, if requested,
//! the events themselves as lines of text.
//!
//! Two runs of a seed are equal if their hashes are equal. If not, the checkpoints narrow the first difference down to
//! a thousand events, and the lines of these events show it.

mod remarks;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::EventKind;
use cluster_types::internal::sync::Mutex;

use remarks::Remarks;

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
    lines: Vec<Line>,
    /// Recorded only if everything is wanted.
    remarks: Option<Remarks>,
    last_at: Duration,
    /// Packets grouped by pair, time and fate. Recorded only if a picture is wanted.
    flows: Option<BTreeMap<FlowKey, Flow>>,
}

#[derive(Debug)]
struct Line {
    kind: Kind,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Packet,
    Text,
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
/// use cluster_testkit::play::Trace;
/// use cluster_testkit::{StackConfig, StackWorld};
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

    /// Creates a trace that keeps all lines, the log lines and errors of a simulation's programs, and the data for a
    /// picture of the packets.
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
            remarks: flows.is_some().then(Remarks::default),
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
        inner.end_event(Kind::Packet, || match arrival {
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
        inner.end_event(Kind::Text, || format!("{at:?} {text}"));
    }

    /// Whether log lines and errors are kept.
    pub(crate) fn keeps_remarks(&self) -> bool {
        self.0.lock().remarks.is_some()
    }

    /// Keeps a log line for the reader. It is no event, and does not change the hash.
    pub(crate) fn note_log(&self, at: Duration, text: &str) {
        let Inner { remarks, events, .. } = &mut *self.0.lock();
        if let Some(remarks) = remarks {
            remarks.add_log(*events, &format!("{at:?} {text}"));
        }
    }

    /// Like [`note_log`](Self::note_log), for an error that fails the run.
    pub(crate) fn note_error(&self, at: Duration, text: &str) {
        let Inner { remarks, events, .. } = &mut *self.0.lock();
        if let Some(remarks) = remarks {
            remarks.add_error(*events, &format!("{at:?} {text}"));
        }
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

    /// The lines that this trace was asked to keep. Each begins with the number of its event, or with `-` if it is a
    /// log line or an error.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().lines_where(|_| true)
    }

    /// The [lines](Self::lines) that are not about a packet.
    #[must_use]
    pub fn lines_without_packets(&self) -> Vec<String> {
        self.0.lock().lines_where(|kind| kind != Kind::Packet)
    }
}

impl Inner {
    fn lines_where(&self, is_wanted: impl Fn(Kind) -> bool) -> Vec<String> {
        let remarks = self.remarks.iter().flat_map(Remarks::all).map(|(events, text)| (events, format!("- {text}")));
        let events = self.lines.iter().zip(self.window.clone()).filter(|(line, _)| is_wanted(line.kind));
        let mut all = Vec::from_iter(remarks.chain(events.map(|(line, number)| (number, line.text.clone()))));
        // The sort is stable, so a remark stays before the event that followed it.
        all.sort_by_key(|(events_before, _)| *events_before);
        all.into_iter().map(|(_, text)| text).collect()
    }

    fn end_event(&mut self, kind: Kind, line: impl FnOnce() -> String) {
        if self.window.contains(&self.events) {
            let mut text = format!("{} ", self.events);
            // Writing to a String does not fail.
            let _ = text.write_str(&line());
            self.lines.push(Line { kind, text });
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
    fn log_lines_and_errors_stand_between_the_events_and_leave_the_hash_alone() {
        let (plain, remarked) = (Trace::default(), Trace::with_everything());
        plain.note_text(ms(1), "a");
        plain.note_text(ms(3), "b");
        remarked.note_text(ms(1), "a");
        remarked.note_log(ms(2), "log");
        remarked.note_text(ms(3), "b");
        remarked.note_error(ms(3), "error");
        assert_eq!(remarked.lines(), ["0 1ms a", "- 2ms log", "1 3ms b", "- 3ms error"]);
        assert_eq!((remarked.hash(), remarked.events()), (plain.hash(), plain.events()));
    }

    #[test]
    fn only_the_lines_asked_for_are_kept() {
        let trace = Trace::with_lines(1..3);
        (0..5).for_each(|i| trace.note_text(ms(i), "x"));
        assert_eq!(trace.lines(), ["1 1ms x", "2 2ms x"]);
    }
}
