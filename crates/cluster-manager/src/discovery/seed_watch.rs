//! Looks at a node's seeds again for as long as it runs. One join is not enough: a seed may return at another address,
//! and nodes behind a load balancer may each have reached only themselves, or one other.
//!
//! An address of a live member costs nothing. Any other is asked who answers there, from a new port each time. If that
//! is a process that this node does not know, it joins through it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_pool::Hello;
use cluster_pool::pool::DialError;
use cluster_pool::transport::{ConnectError, ConnectionError};
use cluster_types::Instant;
use futures_util::future::join_all;

use super::context::SearchContext;
use crate::driver::{Command, Whereabouts};
use crate::joining::join::JoinSeed;

/// The first pause after a change, and the one that it doubles to. With the jitter, a lookup and a handshake, a
/// change is found within 30 s.
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_secs(12);

/// The number of addresses asked in one look, those that have waited longest first.
const AT_ONCE: usize = 8;

/// With more unknown addresses, the first looks ask only one: the cluster is probably still starting.
const MANY: usize = 16;

/// An address that leads into the cluster gets as many handshakes from all members as this many would make.
const ASKERS: u32 = 8;

/// The longest pause for an address at which a node of another cluster answers, and logs each handshake.
const STRANGER_PAUSE_MAX: Duration = Duration::from_secs(86_400);

#[derive(Debug, Clone, Copy, Default)]
struct Asked {
    /// When it may be asked again.
    next: Option<Instant>,
    /// The number of refusals in a row.
    refusals: u32,
}

pub(super) struct SeedWatch {
    context: Arc<SearchContext>,
    told: Whereabouts,
    asked: BTreeMap<SocketAddr, Asked>,
}

impl SeedWatch {
    pub(super) const fn new(context: Arc<SearchContext>, told: Whereabouts) -> Self {
        Self { context, told, asked: BTreeMap::new() }
    }

    pub(super) async fn run(mut self) {
        let (mut pause, mut draws) = (PAUSE_FIRST, self.context.seed.derive("seed watch", 0).stream());
        loop {
            let has_seeds = !self.seeds().is_empty();
            tokio::select! {
                biased;
                () = self.told.seeds.changed() => pause = PAUSE_FIRST,
                () = tokio::time::sleep(pause.mul_f64(0.75 + draws.fraction() / 2.0)), if has_seeds => {
                    self.look(pause < PAUSE).await;
                    pause = (pause * 2).min(PAUSE);
                }
            }
        }
    }

    fn seeds(&self) -> Vec<JoinSeed> {
        let mut seeds = self.told.seeds.all();
        seeds.extend(self.told.absentees.places().into_iter().map(JoinSeed::Addr));
        seeds
    }

    /// A seed that refuses this node may be mended at any time. A stranger at an absent member's address stays one.
    fn pause_max(&self, addr: SocketAddr) -> Duration {
        let is_remembered = self.told.absentees.places().contains(&addr);
        if is_remembered && !self.told.seeds.all().contains(&JoinSeed::Addr(addr)) { STRANGER_PAUSE_MAX } else { PAUSE }
    }

    async fn look(&mut self, is_early: bool) {
        let addresses = self.context.places(self.seeds()).await.places;
        self.told.seeds.note_places(&addresses);
        let unknown = self.context.unknown(&addresses);
        let due = self.pick(&unknown, if is_early && unknown.len() > MANY { 1 } else { AT_ONCE });
        let Some(pool) = self.context.pool.upgrade() else { return };
        let answers = join_all(due.iter().map(|addr| pool.who_answers(*addr))).await;
        let mut found = BTreeSet::new();
        for (addr, answer) in due.into_iter().zip(answers) {
            let newcomer = answer.as_ref().ok().filter(|hello| !hello.draining && !self.knows(hello));
            // Its own address first of all: the seed may lead a dial to another node again.
            found.extend(newcomer.into_iter().flat_map(|hello| [hello.addr, addr]).map(JoinSeed::Addr));
            self.note(addr, &answer);
        }
        if !found.is_empty() {
            tracing::info!(?found, "a seed leads to a node that is not a member: joining through it");
            self.context.send(Command::Discovered { seeds: found.into_iter().collect() }).await;
        }
    }

    fn pick(&mut self, unknown: &BTreeSet<SocketAddr>, at_once: usize) -> Vec<SocketAddr> {
        self.asked.retain(|addr, _| unknown.contains(addr));
        let next = |addr: &SocketAddr| self.asked.get(addr).and_then(|asked| asked.next);
        let now = self.context.clock.now();
        let is_due = |addr: &SocketAddr| next(addr) <= Some(now) && !self.told.seeds.is_tried(now, *addr);
        let mut due: Vec<SocketAddr> = unknown.iter().copied().filter(is_due).collect();
        // In an order of its own, or all nodes would ask the same addresses first.
        self.context.seed.derive("seed order", 0).stream().shuffle(&mut due);
        due.sort_by_key(next);
        due.truncate(at_once);
        due
    }

    /// A failed member counts, because its observers dial it.
    fn knows(&self, hello: &Hello) -> bool {
        let members = self.context.registry.snapshot();
        members.member(hello.node.as_str()).is_some_and(|member| member.claim.life == hello.life)
    }

    /// A member that has left gives handshakes up while it closes, which says nothing about its next process.
    fn is_refused(&self, addr: SocketAddr, answer: &Result<Hello, DialError>) -> bool {
        let Err(DialError::Connect(ConnectError::Handshake { source, .. })) = answer else { return false };
        let members = self.context.registry.snapshot();
        let has_left = members.iter().any(|member| member.claim.addr == addr && member.state().is_leave());
        !(has_left && matches!(source, ConnectionError::GivenUp))
    }

    fn note(&mut self, addr: SocketAddr, answer: &Result<Hello, DialError>) {
        let live = self.context.registry.snapshot().iter().filter(|member| member.state().is_live()).count();
        let (pause_max, is_refused) = (self.pause_max(addr), self.is_refused(addr, answer));
        let asked = self.asked.entry(addr).or_default();
        asked.refusals = if is_refused { asked.refusals + 1 } else { 0 };
        let pause = match answer {
            Ok(_) => PAUSE * (u32::try_from(live).unwrap_or(u32::MAX) / ASKERS),
            Err(_) => (PAUSE * ((1 << asked.refusals.min(16)) - 1)).min(pause_max),
        };
        asked.next = Some(self.context.clock.now() + pause);
    }
}
