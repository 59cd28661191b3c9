//! The lifelines of a node: one to each member that it observes and has a link to.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_lifeline::Keys;
use cluster_pool::link::{Link, LinkId};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Driver;
use crate::machine::lifelines::{Lifelines, OwnLifelines};

/// The number of kernel reports that may wait for the loop; more wait in their tasks. A machine that hosts many of the
/// observed members seldom dies.
const NEWS_MAX: usize = 64;

/// The first pause before a failed lifeline is tried again. It doubles with each failure, up to the maximum: the other
/// side may not know the link yet, or may never accept connections.
const AGAIN_AFTER: Duration = Duration::from_millis(10);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(30);
/// Once the pause is this long, the other side has known the link for long enough: something between the two blocks the
/// connection.
const MISSING_AFTER: Duration = Duration::from_secs(1);

/// What a kernel reports about a life of a member.
#[derive(Debug, Clone, Copy)]
pub(super) enum Report {
    Ended(LifelineEnd),
    PortProbed(PortProbe),
}

/// A report, with the member and life that it is about.
type News = (NodeId, Life, Report);

/// How a lifeline is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Connecting,
    Held,
    /// Connecting has failed for too long.
    Missing,
}

/// The kernels' reports, and the lifelines that deliver them.
#[derive(Debug)]
pub(super) struct LifelineSet {
    lifelines: OwnLifelines,
    /// The keys that both ends of each link share: they admit a lifeline to this process.
    admitted: BTreeMap<NodeId, (LinkId, Keys)>,
    held: BTreeMap<NodeId, Lifeline>,
    /// The number of the plan that the lifelines follow; `None` if links have changed since.
    looked_at: Option<u64>,
    pub(super) news: mpsc::Receiver<News>,
    sender: mpsc::Sender<News>,
}

/// A lifeline that is held, or tried again and again. Ends when this is dropped.
#[derive(Debug)]
struct Lifeline {
    life: Life,
    /// The keys of the latest link: the other side has forgotten earlier ones.
    keys: watch::Sender<Keys>,
    /// Written by its task.
    phase: Arc<Mutex<Phase>>,
    _guard: DropGuard,
}

impl LifelineSet {
    pub(super) fn new(lifelines: OwnLifelines) -> Self {
        let (sender, news) = mpsc::channel(NEWS_MAX);
        Self { lifelines, admitted: BTreeMap::new(), held: BTreeMap::new(), looked_at: None, news, sender }
    }

    /// The number of lifelines that are held.
    pub(super) fn count_held(&self) -> usize {
        self.members_in(Phase::Held).count()
    }

    /// The members to which none can be held.
    pub(super) fn missing(&self) -> Vec<NodeId> {
        self.members_in(Phase::Missing).cloned().collect()
    }

    fn members_in(&self, phase: Phase) -> impl Iterator<Item = &NodeId> {
        self.held.iter().filter(move |(_, lifeline)| *lifeline.phase.lock() == phase).map(|(node, _)| node)
    }
}

/// Both ends of a link derive the same keys from it, and no one else can.
fn keys_of(link: &Link) -> Option<Keys> {
    Some(Keys { question: link.secret("cluster lifeline question")?, answer: link.secret("cluster lifeline answer")? })
}

impl Driver {
    /// The link to a member was replaced or has ended.
    pub(super) fn note_link_of(&mut self, node: &NodeId) {
        let Some(lifelines) = &self.lifelines.lifelines else { return };
        let link = self.links.get(node);
        let known = self.lifelines.admitted.get(node).map(|(id, _)| *id);
        if known != link.map(Link::id) {
            let admitted = link.and_then(|link| Some((link.id(), keys_of(link)?)));
            admitted.iter().for_each(|(_, keys)| lifelines.admit(keys));
            if let (Some((_, keys)), Some(held)) = (&admitted, self.lifelines.held.get(node)) {
                held.keys.send_replace(keys.clone());
            }
            let former = match admitted {
                Some(admitted) => self.lifelines.admitted.insert(node.clone(), admitted),
                None => self.lifelines.admitted.remove(node),
            };
            former.iter().for_each(|(_, keys)| lifelines.dismiss(keys));
        }
        self.lifelines.looked_at = None;
    }

    /// Holds lifelines to the members that this node observes, and to no others.
    pub(super) fn look_at_lifelines(&mut self) {
        let plan = Some(self.engine.plans());
        let Some(lifelines) = self.lifelines.lifelines.clone().filter(|_| plan != self.lifelines.looked_at) else {
            return;
        };
        self.lifelines.looked_at = plan;
        let observed = |node: &NodeId| self.engine.swim().observes(node);
        let links = &self.links;
        let is_its = |node: &NodeId, held: &Lifeline| links.get(node).is_some_and(|link| link.life() == held.life);
        self.lifelines.held.retain(|node, held| is_its(node, held) && observed(node));
        for (node, link) in self.links.iter().filter(|(node, _)| observed(node)) {
            let Some((_, keys)) = self.lifelines.admitted.get(node) else { continue };
            if self.lifelines.held.contains_key(node) {
                continue;
            }
            let (token, life) = (CancellationToken::new(), link.life());
            let (sender, keys) = watch::channel(keys.clone());
            let phase = Arc::new(Mutex::new(Phase::Connecting));
            let hold = hold(
                Arc::clone(&lifelines),
                (node.clone(), life),
                [Some(link.remote().addr), link.remote().facts.also_at()].into_iter().flatten().collect(),
                keys,
                (self.lifelines.sender.clone(), Arc::clone(&phase)),
            );
            let held = token.clone().run_until_cancelled_owned(hold);
            self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
                // Ends with the link, or with the loop.
                let _ = held.await;
            })));
            self.lifelines
                .held
                .insert(node.clone(), Lifeline { life, keys: sender, phase, _guard: token.drop_guard() });
        }
    }

    pub(super) fn spawn_port_probe(&self, node: NodeId, life: Life, addr: SocketAddr) {
        let Some(lifelines) = self.lifelines.lifelines.clone() else { return };
        let news = self.lifelines.sender.clone();
        let also_at = self.engine.swim().member(&node).and_then(|member| self.second_address_of(&member.claim));
        self.spawner.spawn(Box::pin(self.tasks.track_future(async move {
            let port_probe = match (lifelines.port_probe(addr).await, also_at) {
                (PortProbe::Unanswered, Some(second)) => lifelines.port_probe(second).await,
                (port_probe, _) => port_probe,
            };
            // If the loop is gone, no one needs the result.
            let _ = news.send((node, life, Report::PortProbed(port_probe))).await;
        })));
    }
}

/// Holds a lifeline, reconnects it when it ends, and reports each end.
async fn hold(
    lifelines: Arc<dyn Lifelines>,
    (node, life): (NodeId, Life),
    places: Vec<SocketAddr>,
    mut keys: watch::Receiver<Keys>,
    (news, phase): (mpsc::Sender<News>, Arc<Mutex<Phase>>),
) {
    let mut pause = AGAIN_AFTER;
    let mut places = places.iter().cycle();
    let Some(mut addr) = places.next() else { return };
    loop {
        let latest = keys.borrow_and_update().clone();
        match lifelines.hold(*addr, &latest).await {
            Ok(ended) => {
                *phase.lock() = Phase::Held;
                let end = ended.await;
                *phase.lock() = Phase::Connecting;
                // A device between the two may cut it again and again.
                pause = pause.max(Duration::from_secs(1));
                if news.send((node.clone(), life, Report::Ended(end))).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::debug!(%node, %addr, error, "no lifeline: a crash of this member will only be detected by timeout");
                if pause >= MISSING_AFTER {
                    // This address had its chance: perhaps only the second one can be reached from here.
                    addr = places.next().unwrap_or(addr);
                    *phase.lock() = Phase::Missing;
                }
            }
        }
        pause = match tokio::time::timeout(pause, keys.changed()).await {
            // There is a new link, so a lifeline may be possible now.
            Ok(Ok(())) => AGAIN_AFTER,
            Ok(Err(_)) => return,
            Err(_elapsed) => (pause * 2).min(AGAIN_AFTER_MAX),
        };
    }
}
