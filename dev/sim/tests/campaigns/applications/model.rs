//! An application as data. Every node begins the operations of a few flows on a timer. A flow is a chain of hops, and
//! the handler of each hop sends the next.
//!
//! Each seed has few flows, so that one of them can be heavy enough to jam while the seed stays cheap. No application
//! deadlocks by its own fault: handlers await no tickets, and no two hops share a key.

use std::ops::Range;
use std::time::Duration;

use cluster_manager::Channel;
use cluster_testkit::Act;
use cluster_types::{Rng, Seed};

use super::faults;
use crate::drawing::{pick, up_to};

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// By then all nodes know each other.
pub(super) const LOAD_START: Duration = Duration::from_secs(2);

/// Messages and requests a second in the whole cluster. The cost of a seed follows from it.
const ITEMS_PER_SECOND: u32 = 120;

const DEPTH_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Application {
    pub(super) seed: Seed,
    pub(super) nodes: usize,
    pub(super) flows: Vec<Flow>,
    pub(super) hang: Option<Hang>,
    pub(super) crowd: Option<Crowd>,
    /// In order of time. The last is a heal, after all bursts and the hang.
    pub(super) faults: Vec<(Duration, Act)>,
}

#[derive(Debug)]
pub(super) struct Flow {
    pub(super) hops: Vec<Hop>,
    pub(super) ending: Ending,
    /// Between two operations of one node.
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    /// When every node begins so many operations at once.
    pub(super) burst: Option<(Duration, u32)>,
    pub(super) len_max: usize,
}

/// What the last hop of a flow meets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Prompt,
    LongPoll,
    Unserved,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Hop {
    pub(super) kind: Kind,
    pub(super) target: Target,
    pub(super) is_keyed: bool,
    /// Whether it is sent from a spawned task, which lacks the handler's context.
    pub(super) is_spawned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Request,
    Message,
    /// Drawn for each operation.
    Either,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Next,
    Caller,
    Own,
    Others,
}

/// The handlers of one flow do not return on one node for a while.
#[derive(Debug)]
pub(super) struct Hang {
    pub(super) flow: usize,
    pub(super) node: usize,
    pub(super) during: Range<Duration>,
}

impl Hang {
    /// When health must show it: after 10 s, a request's timeout, a watchdog's period and the gaps in the load.
    pub(super) fn reported_by(&self) -> Duration {
        self.during.start + 13 * SECOND
    }
}

/// Heavy flows to one node, to which the first node also sends a light one.
#[derive(Debug, Clone)]
pub(super) struct Crowd {
    pub(super) target: usize,
    /// With their senders.
    pub(super) heavy: Vec<(usize, Heavy)>,
    pub(super) light_len: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Heavy {
    /// Small messages that keep their queue full.
    Backlog { is_urgent: bool },
    /// A burst over so many keys.
    Keys { count: u32 },
    /// Long requests that wait for their handlers.
    Uploads { len: usize },
    /// 5 MB in all.
    KeyedReplies { len: u32 },
}

pub(super) const SMALL_LEN: usize = 1_000;
pub(super) const KEYED_BURST: usize = 300;
pub(super) const UPLOADS: usize = 8;

impl Crowd {
    fn draw(draws: &mut Rng) -> Self {
        let mut kinds = vec![
            Heavy::Backlog { is_urgent: draws.below(2) == 0 },
            Heavy::Keys { count: pick(draws, &[1, 10, 300]) },
            Heavy::Uploads { len: pick(draws, &[5_000, 300_000]) },
            Heavy::KeyedReplies { len: pick(draws, &[100_000, 5_000_000, 5_000_000]) },
        ];
        draws.shuffle(&mut kinds);
        kinds.truncate(pick(draws, &[1, 2, 3]));
        let heavy = kinds.into_iter().map(|kind| (pick(draws, &[0, 0, 0, 2]), kind)).collect();
        Self { target: usize::from(draws.below(8) > 0), heavy, light_len: pick(draws, &[100, 2_000, 16_000]) }
    }

    /// If a burst of keys shares the light flow's stream: its bytes, and those of the uploads that take turns with it.
    pub(super) fn bytes_ahead(&self) -> u32 {
        let mut burst = 0;
        let mut uploads = 0;
        for flow in &self.heavy {
            match flow {
                (0, Heavy::Keys { .. }) => burst = KEYED_BURST * SMALL_LEN,
                (0, Heavy::Uploads { len }) => uploads = UPLOADS * len,
                _ => {}
            }
        }
        (burst + uploads.min(UPLOADS * burst)) as u32
    }

    /// The length of each keyed reply that shares the light flow's stream, or 0.
    pub(super) fn keyed_reply_len(&self) -> u32 {
        self.heavy.iter().map(|flow| if let (0, Heavy::KeyedReplies { len }) = flow { *len } else { 0 }).sum()
    }
}

impl Application {
    pub(super) fn draw(seed: u64) -> Self {
        let is_relay = seed % 8 == 7;
        let seed = Seed::new(seed).derive("application", 0);
        let draws = &mut seed.stream();
        let nodes = if is_relay { 3 } else { pick(draws, &[3, 3, 4, 5]) };
        let count = if is_relay { 0 } else { pick(draws, &[1, 2, 2, 3]) };
        let mut flows = Vec::from_iter(is_relay.then(|| Flow::draw_relay(draws)));
        for n in 0..count {
            // The first flow makes sure that there is goodput.
            let endings = [Ending::Prompt, Ending::LongPoll, Ending::Unserved];
            let ending = if n == 0 { Ending::Prompt } else { pick(draws, &endings) };
            flows.push(Flow::draw(draws, nodes, ending, ITEMS_PER_SECOND / count));
        }
        let hang = (!is_relay && draws.below(4) == 0).then(|| {
            flows.push(Flow::draw_hanging(draws));
            let during = 3 * SECOND..17 * SECOND + up_to(draws, 2 * SECOND);
            Hang { flow: flows.len() - 1, node: draws.below(nodes as u64) as usize, during }
        });
        // A fault could end a stall before it is due in health.
        let start = hang.as_ref().map_or(3 * SECOND, |hang| hang.reported_by() + SECOND / 10);
        let mut faults = faults::draw(draws, nodes, start);
        let bursts = flows.iter().filter_map(|flow| flow.burst).map(|(at, _)| at);
        let ends = faults.iter().map(|(at, _)| *at).chain(bursts).chain(hang.iter().map(|hang| hang.during.end));
        faults.push((ends.fold(start, Duration::max), Act::Heal));
        Self { seed, nodes, flows, hang, crowd: None, faults }
    }

    /// The same flows, with heavy ones in place of the faults.
    pub(super) fn crowded(self) -> Self {
        let crowd = Crowd::draw(&mut self.seed.derive("crowd", 0).stream());
        Self { hang: None, crowd: Some(crowd), faults: vec![(self.calm(), Act::Heal)], ..self }
    }

    pub(super) fn is_faultless(&self) -> bool {
        self.hang.is_none() && self.faults.len() == 1
    }

    /// When the last fault ends.
    pub(super) fn calm(&self) -> Duration {
        self.faults.last().unwrap().0
    }

    pub(super) fn recovered_by(&self) -> Duration {
        self.calm() + 10 * SECOND
    }

    /// Leaves a whole window in which goodput is compared.
    pub(super) fn load_end(&self) -> Duration {
        self.recovered_by() + 6 * SECOND
    }

    /// Leaves the last operations their timeouts.
    pub(super) fn end(&self) -> Duration {
        self.load_end() + 14 * SECOND
    }
}

impl Flow {
    fn draw(draws: &mut Rng, nodes: usize, ending: Ending, items_per_second: u32) -> Self {
        let kinds: &[Kind] = match (ending, draws.below(3)) {
            (Ending::LongPoll, _) | (_, 0) => &[Kind::Request],
            (_, 1) => &[Kind::Message],
            _ => &[Kind::Request, Kind::Message, Kind::Either],
        };
        let depths: &[usize] = if ending == Ending::Prompt { &[1, 2, 2, 2, 3, 4, DEPTH_MAX] } else { &[1, 1, 2] };
        // Flows of one kind get no keys, so that all their items compete for the same queue or budget.
        let has_keys = kinds.len() > 1 && draws.below(4) > 0;
        let mut hops = Vec::new();
        let mut width = 1;
        let mut items = 0;
        for _ in 0..pick(draws, depths) {
            let target = match draws.below(8) {
                0 => Target::Own,
                1 if width == 1 => Target::Others,
                2 | 3 if !hops.is_empty() => Target::Caller,
                _ => Target::Next,
            };
            if target == Target::Others {
                width = nodes - 1;
            }
            items += (width * nodes) as u32;
            let is_keyed = has_keys && draws.below(3) > 0;
            let kind = if is_keyed { Kind::Either } else { pick(draws, kinds) };
            hops.push(Hop { kind, target, is_keyed, is_spawned: draws.below(4) == 0 });
        }
        // Messages are cheaper, and it takes more of them to fill a window and a queue.
        let burst_items = if hops.iter().all(|hop| hop.kind == Kind::Message) { 6_000 } else { 1_200 };
        let has_burst = draws.fraction() < if ending == Ending::Prompt { 0.75 } else { 0.25 };
        let burst = (3 * SECOND + up_to(draws, 3 * SECOND), (burst_items / items).min(1_000));
        Self {
            hops,
            ending,
            interval: (SECOND * items / items_per_second).min(SECOND),
            timeout: pick(draws, &[5, 10]) * SECOND,
            burst: has_burst.then_some(burst),
            len_max: pick(draws, &[100, 5_000, 20_000, 100_000]),
        }
    }

    /// Forwarded requests at a rate that sustains a jam, which a flow that shares its seed with others seldom reaches.
    fn draw_relay(draws: &mut Rng) -> Self {
        let targets = [Target::Next, pick(draws, &[Target::Next, Target::Next, Target::Caller])];
        let hop = |target| Hop { kind: Kind::Request, target, is_keyed: false, is_spawned: draws.below(2) == 0 };
        Self {
            hops: targets.map(hop).into(),
            ending: Ending::Prompt,
            interval: SECOND / 30,
            timeout: 10 * SECOND,
            burst: None,
            len_max: 100,
        }
    }

    fn draw_hanging(draws: &mut Rng) -> Self {
        let kind = pick(draws, &[Kind::Request, Kind::Message]);
        let hop = Hop { kind, target: Target::Next, is_keyed: draws.below(3) == 0, is_spawned: false };
        Self {
            hops: vec![hop],
            ending: Ending::Prompt,
            interval: SECOND / 2,
            timeout: SECOND,
            burst: None,
            len_max: 100,
        }
    }

    /// What the hop at this depth meets.
    pub(super) fn ending_at(&self, depth: usize) -> Ending {
        if depth + 1 == self.hops.len() { self.ending } else { Ending::Prompt }
    }
}

pub(super) const fn channel(flow: usize, depth: usize) -> Channel {
    Channel((1 + flow * DEPTH_MAX + depth) as u16)
}
