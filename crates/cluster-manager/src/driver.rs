//! The main loop of a node: it feeds all inputs to the engine and carries out the engine's outputs. Its select is the
//! only place that waits.

mod background;
mod command;
mod dispatch;
mod health;
mod join_progress;
mod lease_keeper;
mod lifeline_set;
mod links;
mod log;
pub(crate) mod metadata_change;
mod reach;
pub(crate) mod seal;
pub(crate) mod standing;
mod whereabouts;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::internal::GapRule;
use cluster_gossip::{ForgetError, LeaveProgress, RequestToken, SharedNodeRegistry};
use cluster_pool::internal::PoolInternals;
use cluster_pool::link::Link;
use cluster_pool::pool::PoolEvent;
use cluster_pool::resolver::Resolver;
use cluster_pool::{ConnectionPool, Spawner};
use cluster_sites::planted;
use cluster_types::{EventKind, Incarnation, Instant, Life, NodeId};
use tokio::sync::{SetOnce, mpsc, oneshot};
use tokio_util::task::TaskTracker;

use crate::engine::{Engine, HEARTBEAT};
use crate::joining::join::JoinReport;
use crate::joining::lookups::Lookups;
use crate::machine::clock::Clock;
use crate::machine::lifelines::OwnLifelines;
use crate::machine::quota::Withheld;
use crate::services::keys::Keys;
pub(crate) use command::{COMMANDS_MAX, Command};
pub(crate) use join_progress::JoinProgress;
pub(crate) use lease_keeper::LeaseKeeper;
use lifeline_set::{LifelineSet, Report};
use log::log;
use reach::Reach;
use seal::CertificateSeal;
use standing::OwnStanding;
pub(crate) use whereabouts::Whereabouts;

/// The number of answers to this node's requests that may wait for the loop; more wait in their tasks.
const ANSWERS_MAX: usize = 256;

/// How long an abandoned node goes on telling the others that it leaves.
const ABANDONED_TIMEOUT: Duration = Duration::from_millis(250);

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
    Kernel((NodeId, Life, Report)),
    Reach(reach::Report),
    Lease(lease_keeper::Input),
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
    clock: Clock,
    standing: Arc<OwnStanding>,
    leases: LeaseKeeper,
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
    lookups: Arc<Lookups>,
    resolved: mpsc::Receiver<Resolved>,
    resolved_sender: mpsc::Sender<Resolved>,
    rivals: mpsc::Receiver<Rival>,
    rival_sender: mpsc::Sender<Rival>,
    /// The certificates that the others have presented.
    seal: Arc<CertificateSeal>,
    keys: Keys,
    links: BTreeMap<NodeId, Link>,
    lifelines: LifelineSet,
    reach: Reach,
    whereabouts: Whereabouts,
    join_progress: JoinProgress,
    /// The number of dials of seeds whose outcome has not come.
    seed_dials: usize,
    tasks: TaskTracker,
    /// The callers that wait for a join; `true` if the join retries until it succeeds.
    joining: Vec<(bool, oneshot::Sender<JoinReport>)>,
    leaving: Option<oneshot::Sender<LeaveProgress>>,
    name_lost: Arc<SetOnce<SocketAddr>>,
    /// The latest time to end, once all handles are gone.
    abandoned_until: Option<Instant>,
}

/// What the loop is given at the start.
pub(crate) struct DriverContext {
    pub(crate) engine: Engine,
    pub(crate) clock: Clock,
    pub(crate) standing: Arc<OwnStanding>,
    pub(crate) leases: LeaseKeeper,
    pub(crate) spawner: Arc<dyn Spawner>,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) pool: ConnectionPool,
    pub(crate) pool_events: mpsc::Receiver<PoolEvent>,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) resolver: Arc<dyn Resolver>,
    pub(crate) seal: Arc<CertificateSeal>,
    pub(crate) keys: Keys,
    pub(crate) lifelines: OwnLifelines,
    /// Whether the node needs its first address even while it has its second.
    pub(crate) is_second_spare: bool,
    pub(crate) whereabouts: Whereabouts,
    pub(crate) join_progress: JoinProgress,
    pub(crate) name_lost: Arc<SetOnce<SocketAddr>>,
}

impl Driver {
    pub(crate) fn new(context: DriverContext) -> Self {
        let (answer_sender, answers) = mpsc::channel(ANSWERS_MAX);
        let (resolved_sender, resolved) = mpsc::channel(LOOKUPS_MAX);
        let (rival_sender, rivals) = mpsc::channel(RIVALS_MAX);
        let claim = context.engine.swim().own();
        let second = claim.facts.also_at().filter(|_| !context.is_second_spare);
        let given = [Some(claim.addr), second].into_iter().flatten().map(|addr| addr.ip()).collect();
        let own = vec![vec![context.pool.local_addr().ip()], given];
        Self {
            engine: context.engine,
            gap: GapRule::new(context.clock.now()),
            clock: context.clock,
            standing: context.standing,
            leases: context.leases,
            spawner: context.spawner,
            gaps: (0, Duration::ZERO),
            withheld: Withheld::default(),
            registry: context.registry,
            pool: context.pool,
            pool_events: context.pool_events,
            commands: context.commands,
            answers,
            answer_sender,
            lookups: Arc::new(Lookups::new(context.resolver)),
            resolved,
            resolved_sender,
            rivals,
            rival_sender,
            seal: context.seal,
            keys: context.keys,
            links: BTreeMap::new(),
            lifelines: LifelineSet::new(context.lifelines),
            reach: Reach::new(own),
            whereabouts: context.whereabouts,
            join_progress: context.join_progress,
            seed_dials: 0,
            tasks: TaskTracker::new(),
            joining: Vec::new(),
            leaving: None,
            name_lost: context.name_lost,
            abandoned_until: None,
        }
    }

    /// Runs until it is told to stop or all handles are gone.
    pub(crate) async fn run(mut self) -> Ended {
        let ended = loop {
            self.dispatch();
            let due = self.engine.next_turn().min(self.abandoned_until.unwrap_or(Instant::END));
            let input = self.next_input(due).await;
            let now = self.clock.now();
            self.gap.note_idle(now.min(due) - HEARTBEAT);
            if let Some(gap) = self.gap.note_turn(now) {
                cluster_sites::reachable!(crate::sites::GAP_FOUND);
                tracing::info!(?gap, "the membership loop stalled; no member is suspected because of it");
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
                    self.abandoned_until = Some(now + ABANDONED_TIMEOUT);
                    self.leave(now, None);
                }
                Input::PoolEnded => break Ended::Stopped,
                Input::Command(command) => self.handle_command(now, command),
                Input::Pool(event) => self.handle_pool(now, event),
                Input::Answer(_) if planted!(LoseAnswers) => {}
                Input::Answer((token, outcome)) => self.engine.handle_answer(now, token, outcome),
                Input::Rival((addr, found)) => self.engine.handle_rival(now, addr, found),
                Input::Kernel((node, life, Report::Ended(end))) => {
                    let rtt = self.links.get(&node).map(Link::rtt).unwrap_or_default();
                    self.engine.handle_lifeline_end(now, &node, life, end, rtt);
                }
                Input::Kernel((node, life, Report::PortProbed(port_probe))) => {
                    self.engine.handle_port_probe(now, &node, life, port_probe)
                }
                Input::Resolved((name, found)) => self.engine.handle_resolved(now, &name, found),
                Input::Reach(word) => self.reach.note(word),
                Input::Lease(input) => self.leases.handle(now, input, &mut self.engine),
                Input::Time => self.engine.set_wall_clock(now, self.clock.unix_ms()),
            }
            // Checked at every turn, so that no flood of inputs can starve the timers.
            if now >= self.engine.next_deadline() {
                self.engine.handle_timeout(now);
            }
            self.withheld.look(now, || self.clock.withheld());
            self.reach.look_at_own(now, |ip| self.clock.has_address(ip));
            self.leases.follow(now, &mut self.engine);
            self.standing.follow(now, &mut self.engine);
            self.look_at_lifelines();
            self.report_leave();
            if self.abandoned_until.is_some_and(|until| now >= until || self.finished_leave().is_some()) {
                self.dispatch();
                break Ended::Abandoned;
            }
        };
        self.keys.stop();
        self.tasks.close();
        ended
    }

    async fn next_input(&mut self, due: Instant) -> Input {
        if cluster_sites::buggify!(crate::sites::LATE_TURN) {
            tokio::time::sleep(LATE).await;
        }
        tokio::select! {
            biased;
            command = self.commands.recv(), if self.abandoned_until.is_none() => command.map_or(Input::Abandoned, Input::Command),
            event = self.pool_events.recv() => event.map_or(Input::PoolEnded, Input::Pool),
            Some(answer) = self.answers.recv() => Input::Answer(answer),
            Some(resolved) = self.resolved.recv() => Input::Resolved(resolved),
            Some(rival) = self.rivals.recv() => Input::Rival(rival),
            Some(word) = self.lifelines.news.recv() => Input::Kernel(word),
            Some(word) = self.reach.news.recv() => Input::Reach(word),
            input = self.leases.next_input() => Input::Lease(input),
            () = self.standing.newly_wanted() => Input::Time,
            () = tokio::time::sleep_until(self.clock.at(due)) => Input::Time,
        }
    }

    fn handle_command(&mut self, now: Instant, command: Command) {
        match command {
            // Its caller learns from the dropped sender that there will be no join.
            Command::Join { .. } if self.has_lost_name() => {}
            Command::Join { seeds, retry, done } => {
                self.joining.retain(|(_, waits)| !waits.is_closed());
                self.joining.push((retry, done));
                self.engine.join(now, seeds, retry);
            }
            Command::Discovered { seeds } => self.engine.discovered(now, seeds),
            Command::Withdrawn { seeds } => self.engine.withdrawn(&seeds),
            Command::Queried { is_first, is_answered } => self.join_progress.note_query(is_first, is_answered),
            Command::SetMetadata { change, done } => {
                let outcome = change.apply(&mut self.engine, now);
                self.dispatch();
                // The caller may have gone away.
                let _ = done.send(outcome);
            }
            Command::Broadcast { payload, done } => {
                // The caller may have gone away.
                let _ = done.send(self.engine.broadcast(now, &payload));
            }
            Command::Resign => {
                self.engine.resign(now);
                self.keys.sign_again();
                self.leases.announcements().sign_again();
            }
            Command::SetHealth(healthy) => self.engine.set_application_health(healthy),
            // The caller may have gone away.
            Command::Leave { done, .. } if planted!(SkipLeave) => drop(done.send(LeaveProgress::default())),
            Command::Leave { back_within, done } => {
                self.leaving = Some(done);
                self.leave(now, back_within);
            }
            Command::LeaveProgress { reply } => {
                // The caller may have gone away.
                let _ = reply.send(self.engine.swim().leave_progress().unwrap_or_default());
            }
            Command::Forget { node, done } => {
                let was_remembered = self.whereabouts.forget(&node, &mut self.engine);
                let outcome = match self.engine.forget(now, &node) {
                    Err(ForgetError::Unknown { .. }) if was_remembered => Ok(()),
                    outcome => outcome,
                };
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
                // The engine reports as of its last turn.
                if now >= self.engine.next_deadline() {
                    self.engine.handle_timeout(now);
                }
                // The caller may have gone away.
                let _ = reply.send(self.health());
            }
            // Ends the loop in `run`.
            Command::Stop { .. } => {}
        }
    }

    fn note(&self, now: Instant, kind: EventKind) {
        log(&kind);
        self.registry.note(now, kind);
    }

    fn leave(&mut self, now: Instant, back_within: Option<Duration>) {
        if !self.engine.swim().has_whole_view() {
            // The leave waits for the dials of the join, and most seeds may be dead.
            self.pool.stop_control_dials();
        }
        self.engine.leave(now, back_within);
    }

    /// The outcome of the leave, once all who may hold this node to be a member have acknowledged it.
    fn finished_leave(&self) -> Option<LeaveProgress> {
        let swim = self.engine.swim();
        let progress = swim.leave_progress().filter(|progress| progress.waiting == 0)?;
        // A peer that knows this node's name takes it in on its hello, before the link is up here. Once the node has
        // joined, the members that it has told pass the leave on to such a peer.
        let awaits_links = !swim.has_whole_view() && (self.seed_dials > 0 || !self.pool_events.is_empty());
        (!awaits_links).then_some(progress)
    }

    fn report_leave(&mut self) {
        let Some(progress) = self.finished_leave() else { return };
        if let Some(leaving) = self.leaving.take() {
            // The caller may have gone away.
            let _ = leaving.send(progress);
        }
    }
}
