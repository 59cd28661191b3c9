//! The main loop of a node: it feeds all inputs to the engine and carries out the engine's outputs. Its select is the
//! only place that waits.

mod command;
mod errands;
mod health;
mod kernels;
mod log;
mod reach;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::GapRule;
use cluster_gossip::seal::Proof;
use cluster_gossip::swim::FarewellProgress;
use cluster_gossip::{PeerInfo, RequestToken, Seal as _, SharedNodeRegistry};
use cluster_pool::{
    CloseCode, ConnectionPool, DialError, DialTarget, Hello, HelloError, InboundRequest, Link, PoolEvent, Spawner,
};
use cluster_types::{EventKind, Incarnation, Instant, JoinFailure, Life, NodeId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;

use crate::apart;
use crate::clock::Clock;
use crate::engine::{DialFailure, Engine, Output};
use crate::join::{JoinReport, SeedFailure};
use crate::lifelines::OwnLifelines;
use crate::planted::Bug;
use crate::quota::Withheld;
use crate::seal::CertificateSeal;
use crate::standing::OwnStanding;
use cluster_pool::Resolver;
pub(crate) use command::{COMMANDS_MAX, Command};
use kernels::{Kernels, Word};
use log::log;
use reach::Reach;

/// The number of answers to this node's requests that may wait for the loop; more wait in their tasks.
const ANSWERS_MAX: usize = 256;

/// How long an abandoned node goes on telling the others that it leaves.
const ABANDONED_PATIENCE: Duration = Duration::from_millis(250);

/// How late a turn is when a simulated run delays it: less than what counts as lag of the loop, and far less than a
/// gap.
const LATE: Duration = Duration::from_millis(50);

/// The number of lookup results that may wait for the loop; more wait in their tasks.
const LOOKUPS_MAX: usize = 64;

type Resolved = (String, Result<Vec<SocketAddr>, String>);

/// The number of results that may wait for the loop about addresses where this node's name may be in use. The core asks
/// for at most as many at once.
const RIVALS_MAX: usize = 16;

/// The process that answers at an address under this node's name, if any.
type Rival = (SocketAddr, Option<(Life, Incarnation)>);

type Answered = (RequestToken, Result<(u16, Vec<u8>), String>);

enum Input {
    Command(Command),
    /// All handles were dropped without a shutdown.
    Abandoned,
    Pool(PoolEvent),
    /// The pool is gone.
    PoolEnded,
    Answer(Answered),
    Resolved(Resolved),
    Rival(Rival),
    Kernel((NodeId, Life, Word)),
    Reach(reach::Word),
    Time,
}

/// Why the loop ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    Stopped,
    Abandoned,
}

pub(crate) struct Driver {
    engine: Engine,
    /// A planted bug.
    bug: Option<Bug>,
    clock: Clock,
    standing: Arc<OwnStanding>,
    spawner: Arc<dyn Spawner>,
    gap: GapRule,
    /// How often the loop was held up, and for how long in total.
    gaps: (u64, Duration),
    withheld: Withheld,
    registry: SharedNodeRegistry,
    pool: ConnectionPool,
    pool_events: mpsc::Receiver<PoolEvent>,
    commands: mpsc::Receiver<Command>,
    answers: mpsc::Receiver<Answered>,
    answer_sender: mpsc::Sender<Answered>,
    resolver: Arc<dyn Resolver>,
    resolved: mpsc::Receiver<Resolved>,
    resolved_sender: mpsc::Sender<Resolved>,
    rivals: mpsc::Receiver<Rival>,
    rival_sender: mpsc::Sender<Rival>,
    /// The certificates that the others have presented.
    seal: Arc<CertificateSeal>,
    links: BTreeMap<NodeId, Link>,
    kernels: Kernels,
    reach: Reach,
    tasks: TaskTracker,
    /// The callers that wait for a join; `true` if the join retries until it succeeds.
    joining: Vec<(bool, oneshot::Sender<JoinReport>)>,
    leaving: Option<oneshot::Sender<FarewellProgress>>,
    name_lost: watch::Sender<Option<SocketAddr>>,
    /// The latest time to end, once all handles are gone.
    abandoned_until: Option<Instant>,
}

impl Driver {
    pub(crate) fn new(
        (engine, seal, bug): (Engine, Arc<CertificateSeal>, Option<Bug>),
        (clock, standing): (Clock, Arc<OwnStanding>),
        (spawner, resolver, lifelines): (Arc<dyn Spawner>, Arc<dyn Resolver>, OwnLifelines),
        registry: SharedNodeRegistry,
        (pool, pool_events): (ConnectionPool, mpsc::Receiver<PoolEvent>),
        commands: mpsc::Receiver<Command>,
        name_lost: watch::Sender<Option<SocketAddr>>,
    ) -> Self {
        let (answer_sender, answers) = mpsc::channel(ANSWERS_MAX);
        let (resolved_sender, resolved) = mpsc::channel(LOOKUPS_MAX);
        let (rival_sender, rivals) = mpsc::channel(RIVALS_MAX);
        let claim = engine.swim().own();
        let given = [Some(claim.addr), claim.facts.also_at()].into_iter().flatten().map(|addr| addr.ip()).collect();
        let own = vec![vec![pool.local_addr().ip()], given];
        Self {
            engine,
            bug,
            gap: GapRule::new(clock.now()),
            clock,
            standing,
            spawner,
            gaps: (0, Duration::ZERO),
            withheld: Withheld::default(),
            registry,
            pool,
            pool_events,
            commands,
            answers,
            answer_sender,
            resolver,
            resolved,
            resolved_sender,
            rivals,
            rival_sender,
            seal,
            links: BTreeMap::new(),
            kernels: Kernels::new(lifelines),
            reach: Reach::new(own),
            tasks: TaskTracker::new(),
            joining: Vec::new(),
            leaving: None,
            name_lost,
            abandoned_until: None,
        }
    }

    /// Runs until it is told to stop or all handles are gone.
    pub(crate) async fn run(mut self) -> Ended {
        let ended = loop {
            self.dispatch();
            let input = self.next_input().await;
            let now = self.clock.now();
            if let Some(gap) = self.gap.note_turn(now) {
                cluster_sites::reachable!(crate::sites::GAP_FOUND);
                tracing::info!(?gap, "the loop was held up; nobody is blamed for it");
                self.gaps = (self.gaps.0 + 1, self.gaps.1 + gap);
                self.engine.handle_gap(now, gap);
            }
            match input {
                Input::Command(Command::Stop { done }) => {
                    // The caller may have gone away; the loop stops all the same.
                    let _ = done.send(());
                    break Ended::Stopped;
                }
                Input::Abandoned => {
                    self.abandoned_until = Some(now + ABANDONED_PATIENCE);
                    self.engine.leave(now, None);
                }
                Input::PoolEnded => break Ended::Stopped,
                Input::Command(command) => self.handle_command(now, command),
                Input::Pool(event) => self.handle_pool(now, event),
                Input::Answer(_) if self.has(Bug::LoseAnswers) => {}
                Input::Answer((token, outcome)) => self.engine.handle_answer(now, token, outcome),
                Input::Rival((addr, found)) => self.engine.handle_rival(now, addr, found),
                Input::Kernel((node, life, Word::Ended(end))) => {
                    let rtt = self.links.get(&node).map(Link::rtt).unwrap_or_default();
                    self.engine.handle_lifeline_end(now, &node, life, end, rtt);
                }
                Input::Kernel((node, life, Word::Knocked(knock))) => self.engine.handle_knock(now, &node, life, knock),
                Input::Resolved((name, found)) => self.engine.handle_resolved(now, &name, found),
                Input::Reach(word) => self.reach.note(word),
                Input::Time => self.engine.set_wall_clock(now, self.clock.unix_ms()),
            }
            // Checked at every turn, so that no flood of inputs can starve the timers.
            if now >= self.engine.next_deadline() {
                self.engine.handle_timeout(now);
            }
            self.withheld.look(now, || self.clock.withheld());
            self.reach.look_at_own(now, |ip| self.clock.has_address(ip));
            self.standing.follow(now, &mut self.engine);
            self.look_at_lifelines();
            self.report_farewell();
            if self.abandoned_until.is_some_and(|until| now >= until || self.is_parted()) {
                self.dispatch();
                break Ended::Abandoned;
            }
        };
        self.tasks.close();
        ended
    }

    async fn next_input(&mut self) -> Input {
        if cluster_sites::buggify!(crate::sites::LATE_TURN) {
            tokio::time::sleep(LATE).await;
        }
        let deadline = self.engine.next_deadline();
        let wake = self.clock.at(self.abandoned_until.map_or(deadline, |until| deadline.min(until)));
        tokio::select! {
            biased;
            command = self.commands.recv(), if self.abandoned_until.is_none() => command.map_or(Input::Abandoned, Input::Command),
            event = self.pool_events.recv() => event.map_or(Input::PoolEnded, Input::Pool),
            Some(answer) = self.answers.recv() => Input::Answer(answer),
            Some(resolved) = self.resolved.recv() => Input::Resolved(resolved),
            Some(rival) = self.rivals.recv() => Input::Rival(rival),
            Some(word) = self.kernels.news.recv() => Input::Kernel(word),
            Some(word) = self.reach.news.recv() => Input::Reach(word),
            () = tokio::time::sleep_until(wake) => Input::Time,
        }
    }

    fn handle_command(&mut self, now: Instant, command: Command) {
        match command {
            Command::Join { seeds, retry, done } => {
                self.joining.retain(|(_, waits)| !waits.is_closed());
                self.joining.push((retry, done));
                self.engine.join(now, seeds, retry);
            }
            Command::Discovered { seeds } => self.engine.discovered(now, seeds),
            Command::Withdrawn { seeds } => self.engine.withdrawn(&seeds),
            Command::SetMetadata(saying) => {
                let told = saying.begin(&mut self.engine, now);
                self.dispatch();
                // The caller may have gone away.
                told.into_iter().for_each(|(done, outcome)| drop(done.send(outcome)));
            }
            Command::Broadcast { payload, done } => {
                // The caller may have gone away.
                let _ = done.send(self.engine.broadcast(now, &payload));
            }
            Command::Resign => self.engine.resign(now),
            Command::SetHealth(well) => self.engine.set_application_health(well),
            // The caller may have gone away.
            Command::Leave { done, .. } if self.has(Bug::SkipFarewell) => drop(done.send(FarewellProgress::default())),
            Command::Leave { back_within, done } => {
                self.leaving = Some(done);
                self.engine.leave(now, back_within);
            }
            Command::Farewell { reply } => {
                // The caller may have gone away.
                let _ = reply.send(self.engine.swim().farewell().unwrap_or_default());
            }
            Command::Forget { node, done } => {
                let outcome = self.engine.forget(now, &node);
                // Update the registry first: a caller that is told that the member is forgotten must not find it in any
                // list.
                self.dispatch();
                // The caller may have gone away.
                let _ = done.send(outcome);
            }
            Command::Explain { node, reply } => {
                // The caller may have gone away.
                let failure = self.engine.link_failure(&node).map(str::to_owned);
                let _ = reply.send((now, self.engine.swim().explain(now, &node), failure));
            }
            Command::Health { reply } => {
                // The caller may have gone away.
                let _ = reply.send(self.health());
            }
            // Ends the loop in `run`.
            Command::Stop { .. } => {}
        }
    }

    fn handle_pool(&mut self, now: Instant, event: PoolEvent) {
        match event {
            PoolEvent::LinkUp(link) => self.handle_link_up(now, link),
            // The end of a link may be reported after its successor has come up.
            PoolEvent::LinkDown { link, .. } if self.links.get(link.node()).is_none_or(|l| l.id() != link.id()) => {
                cluster_sites::reachable!(crate::sites::LINK_END_IS_LATE);
            }
            PoolEvent::LinkDown { link, reason, .. } => {
                cluster_sites::always!(crate::sites::ENDED_LINK_IS_DEAD, link.is_dead());
                self.links.remove(link.node());
                self.reach.forget(link.node());
                self.note_link_of(link.node());
                self.note(
                    now,
                    EventKind::LinkDown { node: link.node().clone(), incarnation: link.remote().incarnation, reason },
                );
                if !self.has(Bug::ForgetLinkDown) {
                    self.engine.handle_link_down(now, link.node(), link.life());
                }
            }
            PoolEvent::Dialled { target, outcome } => {
                if let Ok(link) = &outcome
                    && !self.links.contains_key(link.node())
                    && !link.is_dead()
                {
                    self.handle_link_up(now, link.clone());
                }
                let outcome = match outcome {
                    Ok(link) => self.apart(&link).map_or_else(|| Ok(link.node().clone()), Err),
                    Err(error) => Err(failure(&error)),
                };
                if let Err(error) = &outcome {
                    tracing::debug!(addr = %target.addr, ?error, "dial failed");
                }
                self.engine.handle_dialled(now, &target, outcome);
            }
            // A datagram from a former life must not count as one from the present life.
            PoolEvent::Datagram { link, .. } if self.links.get(link.node()).is_none_or(|l| l.life() != link.life()) => {
                cluster_sites::reachable!(crate::sites::FORMER_LIFE_SPOKE);
            }
            PoolEvent::Datagram { link, bytes } => self.engine.handle_datagram(now, link.node(), &bytes),
            PoolEvent::SendRefused { addr } => {
                let there: Vec<NodeId> = self
                    .links
                    .values()
                    .filter(|link| link.remote_addr() == addr)
                    .map(|link| link.node().clone())
                    .collect();
                there.iter().for_each(|node| self.engine.handle_send_refused(now, node));
            }
            PoolEvent::Request(request) => self.handle_request(now, request),
            _ => tracing::debug!("an event of the pool that this driver does not know"),
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Used only by a planted bug.
    fn is_forgotten(&self, target: &DialTarget) -> bool {
        let held = target.node.as_ref().and_then(|node| self.engine.swim().member(node));
        self.has(Bug::NeverReconnect) && held.is_some_and(|member| !member.state().is_live())
    }

    /// Why a peer that was dialled cannot be accepted: its clock or this node's is wrong.
    fn apart(&self, link: &Link) -> Option<DialFailure> {
        let own = &self.engine.swim().own().node;
        let reason = apart::reason(link.remote(), own, self.clock.latest_unix_ms())?;
        Some(DialFailure::Reason(SeedFailure { failure: JoinFailure::Clock, reason }))
    }

    fn handle_link_up(&mut self, now: Instant, link: Link) {
        if self.apart(&link).is_some() {
            return link.close(CloseCode::REFUSED);
        }
        let peer = peer_info(&link);
        // A certificate can only be rejected here if it expired just after the handshake. The core requests it when it
        // is needed.
        let _ = self.seal.learn(&link.remote_certificate());
        if let Some(look) = self.reach.look_for(&self.pool, &link) {
            self.spawner.spawn(Box::pin(self.tasks.track_future(look)));
        }
        let former = self.links.insert(peer.node.clone(), link);
        if former.is_none_or(|former| former.life() != peer.life) {
            let PeerInfo { node, incarnation, addr, .. } = peer.clone();
            self.note(now, EventKind::LinkUp { node, incarnation, addr });
        }
        let node = peer.node.clone();
        self.engine.handle_link_up(now, peer);
        self.note_link_of(&node);
    }

    fn handle_request(&mut self, now: Instant, request: InboundRequest) {
        if request.frame.kind == reach::KIND {
            self.reach.note_word(request.link.node(), &request.frame.body);
            return request.answer(reach::KIND, Vec::new());
        }
        let peer = peer_info(&request.link);
        let answer = self.engine.handle_request(now, &peer, request.frame.kind, &request.frame.body);
        // A request that cannot be answered is dropped, which resets its stream.
        if let Some((kind, body)) = answer {
            request.answer(kind, body);
        }
    }

    fn note(&self, now: Instant, kind: EventKind) {
        log(&kind);
        self.registry.note(now, kind);
    }

    /// Carries out all outputs of the engine.
    pub(crate) fn dispatch(&mut self) {
        while let Some(output) = self.engine.poll_output() {
            let now = self.clock.now();
            match output {
                Output::Datagram { to, bytes } => {
                    if let Some(link) = self.links.get(&to) {
                        // The end of a link is reported by an event of its own.
                        let _ = link.send_datagram(bytes);
                    }
                }
                Output::Request { to, token, kind, body } => self.spawn_request(&to, token, kind, body),
                Output::Disconnect { node } => {
                    if let Some(link) = self.links.get(&node) {
                        link.close(CloseCode::DONE);
                    }
                }
                Output::Resolve { name } => self.spawn_lookup(name),
                Output::Dial(target) if self.is_forgotten(&target) => {}
                Output::Dial(target) => {
                    // The member may not be published yet, because its metadata is still missing.
                    if let Some(member) = target.node.as_ref().and_then(|node| self.engine.swim().member(node)) {
                        self.pool.set_second_address(member.node(), member.claim.facts.also_at());
                    }
                    self.pool.dial_control(target);
                }
                Output::Publish(statement) => {
                    let claim = statement.claim();
                    self.pool.set_second_address(&claim.node, claim.facts.also_at());
                    self.registry.apply(now, statement).iter().for_each(log);
                }
                Output::Event(kind) => self.note(now, kind),
                Output::Forget { node } => {
                    self.pool.set_second_address(&node, None);
                    self.registry.forget(now, &node).iter().for_each(log);
                }
                Output::OwnChanged { claim, proof } => self.pool.set_hello(|hello| {
                    (hello.incarnation, hello.meta_version) = (claim.incarnation, claim.meta_version);
                    hello.proof = proof.map(|proof| proof.as_bytes().to_vec()).unwrap_or_default();
                }),
                Output::FindRival { addr } => self.spawn_visit(addr),
                Output::Knock { node, life, addr } => self.spawn_knock(node, life, addr),
                // The caller may have gone away.
                Output::RoundFailed(report) => {
                    for (_, joining) in self.joining.extract_if(.., |(patient, _)| !*patient) {
                        let _ = joining.send(report.clone());
                    }
                }
                Output::JoinDone(report) => {
                    for (_, joining) in self.joining.drain(..) {
                        let _ = joining.send(report.clone());
                    }
                }
                Output::NameLost { addr } => {
                    // Callers that wait for a join learn that there will be none.
                    self.joining.clear();
                    // There may be no receiver; the core no longer refutes anything either way. The first address
                    // stays.
                    self.name_lost.send_if_modified(|lost| lost.replace(addr).is_none());
                }
            }
        }
    }

    /// Whether all members have acknowledged that this node leaves.
    fn is_parted(&self) -> bool {
        self.engine.swim().farewell().is_some_and(|progress| progress.waiting == 0)
    }

    fn report_farewell(&mut self) {
        let Some(progress) = self.engine.swim().farewell().filter(|progress| progress.waiting == 0) else { return };
        if let Some(leaving) = self.leaving.take() {
            // The caller may have gone away.
            let _ = leaving.send(progress);
        }
    }
}

fn peer_info(link: &Link) -> PeerInfo {
    let Hello { node, life, incarnation, addr, facts, meta_version, proof, .. } = link.remote().clone();
    PeerInfo { node, life, incarnation, addr, meta_version, facts, proof: Proof::from_bytes(&proof) }
}

fn failure(error: &Arc<DialError>) -> DialFailure {
    match &**error {
        DialError::Hello(HelloError::NameTaken { holder }) => DialFailure::NameTaken { holder: *holder },
        DialError::Hello(HelloError::Myself) => DialFailure::Myself,
        other => DialFailure::Reason(SeedFailure::from(other)),
    }
}
