//! The membership for clients that are not members: a load balancer, a proxy, a dashboard, with a client's certificate.
//!
//! An observer connects to any node, receives the live members and then every change, and switches to another node when
//! that one ends. It then reports the changes that it missed in between as differences.

mod follow;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_pool::internal::ClientInternals;
use cluster_pool::peer::StreamOptions;
use cluster_pool::{
    CallError, Channel, ConnectionManager, Context, HandlerError, Headers, ItemReceiver, ItemSender, ManagedConnection,
    Router, StreamingCall, stream_fn, streaming_fn,
};
use cluster_types::{Facts, Incarnation, Life, Metadata, NodeId, State};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::lock::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::live::{Change, LiveSet};
use super::{Cluster, MemberInfo};
use crate::services::keys::{ObserveKeys, PREFIX_HEADER, send_changes};
pub use follow::follow_members;

/// The channel that serves observers; the application cannot use it.
const OBSERVE: Channel = ObserveKeys::CHANNEL;

/// The header of an observer that wants no list from an isolated node. Its value is empty. Only observers of 0.9.0 may
/// lack it.
const IN_TOUCH_HEADER: &str = "members-in-touch";

/// The header of an observer of 0.9.0 that wants the failed members too. It is refused, because it would take the live
/// members for the owners of stored data.
const WITH_FAILED_HEADER: &str = "members-with-failed";

/// The time between two attempts to reach a node.
const AGAIN: Duration = Duration::from_secs(1);

/// The pause after the second stream in a row that ends early. It doubles with each further one, up to [`AGAIN`].
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// How long a newly connected node may take to learn of the latest members: gossip takes a few tenths of a second.
const CATCHES_UP: Duration = Duration::from_secs(1);

/// How many streams that have ended an observer remembers, to try other nodes first.
const ENDED_MAX: usize = 16;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

struct Observe;

impl StreamingCall for Observe {
    const CHANNEL: Channel = OBSERVE;
    type Request = ();
    type Reply = (u64, Update);
}

/// What an observer is told, after a sequence number. New variants go at the end.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Update {
    /// A live member, as it is now.
    There(Seen),
    /// This life of the node of that name is gone.
    Gone(String, u64),
    /// All present members were sent: members known before and not named are gone.
    Complete,
}

/// A member as sent to an observer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Seen {
    node: String,
    life: u64,
    incarnation: u64,
    addr: SocketAddr,
    metadata: Vec<(String, String)>,
    metadata_arrived: bool,
    metadata_version: u32,
    facts: Vec<u8>,
}

impl Seen {
    fn of(member: &MemberInfo) -> Self {
        Self {
            node: member.node.to_string(),
            life: member.life.get(),
            incarnation: member.incarnation.get(),
            addr: member.addr,
            metadata: member.metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            metadata_arrived: member.metadata_arrived,
            metadata_version: member.metadata_version,
            facts: Facts::of(member.features).with_second_address(member.also_at).encode(),
        }
    }

    /// `None` if the fields are invalid.
    fn read(self) -> Option<MemberInfo> {
        let facts = Facts::decode(&self.facts).ok()?;
        Some(MemberInfo {
            node: self.node.parse().ok()?,
            life: Life::from_raw(self.life),
            addr: self.addr,
            also_at: facts.also_at(),
            state: State::Alive,
            state_for: None,
            incarnation: Incarnation::from_raw(self.incarnation),
            rtt: None,
            metadata: Metadata::new(self.metadata).ok()?,
            metadata_arrived: self.metadata_arrived,
            metadata_version: self.metadata_version,
            features: facts.features(),
            is_proven: true,
        })
    }
}

/// Lets clients and members observe this node's cluster.
pub(crate) fn serve(router: &Router) {
    let members = streaming_fn::<Observe, _, _>(|context, _, updates| serve_members(context, updates));
    let keys = streaming_fn::<ObserveKeys, _, _>(|context: Context, _, updates| async move {
        let keys = Cluster::of(&context).ok_or_else(|| HandlerError::rejected("this node is shutting down"))?.keys();
        send_changes(&context, keys.watch(context.headers().text(PREFIX_HEADER).unwrap_or_default()), updates).await
    });
    let either = stream_fn(move |context: Context, stream| {
        let handler = Arc::clone(if context.headers().get(PREFIX_HEADER).is_some() { &keys } else { &members });
        async move { handler.handle_stream(&context, stream).await }
    });
    let served = router.on_stream(OBSERVE, either);
    if let Err(error) = served {
        // Most likely by another node that uses the same router: the handler then finds the right node in its context.
        tracing::debug!(%error, "observers are already being served");
    }
}

/// Serves one observer. If it has asked for that, its stream ends when this node loses touch with its cluster. The
/// observer then keeps its list, and tries another node.
async fn serve_members(context: Context, updates: ItemSender<(u64, Update)>) -> Result<(), HandlerError> {
    if context.headers().get(WITH_FAILED_HEADER).is_some() {
        return Err(HandlerError::rejected(
            "this node lists no failed members: upgrade the client to cluster-replicas",
        ));
    }
    let needs_contact = context.headers().get(IN_TOUCH_HEADER).is_some();
    let first_join = Cluster::of(&context).filter(|_| needs_contact).map(|node| Arc::clone(&node.0.held.first_join));
    let Some(first_join) = first_join else { return send_updates(context, updates, || true).await };
    let Some(epoch) = first_join.contact_epoch() else { return Ok(()) };
    tokio::select! {
        biased;
        () = first_join.contact_lost(epoch) => Ok(()),
        sent = send_updates(context, updates, || first_join.is_in_touch_since(epoch)) => sent,
    }
}

async fn send_updates(
    context: Context,
    mut updates: ItemSender<(u64, Update)>,
    is_wanted: impl Fn() -> bool,
) -> Result<(), HandlerError> {
    // The call must not keep the node alive.
    let mut watch =
        Cluster::of(&context).ok_or_else(|| HandlerError::rejected("this node is shutting down"))?.watch_at_once();
    let mut number = 0;
    let mut is_complete = false;
    loop {
        let change = match watch.next().now_or_never() {
            Some(change) => change,
            None if !is_complete => {
                is_complete = true;
                number += 1;
                send(&mut updates, number, Update::Complete).await?;
                continue;
            }
            None => tokio::select! {
                biased;
                change = watch.next() => change,
                // The observer switches to another node.
                () = context.winding_down() => return Ok(()),
            },
        };
        // The loop notes an isolation before it publishes a verdict that it has reached alone.
        if !is_wanted() {
            return Ok(());
        }
        let news = match change {
            Some(Change::Up(member) | Change::Updated(member)) => Update::There(Seen::of(&member)),
            Some(Change::Down(member)) => Update::Gone(member.node.to_string(), member.life.get()),
            None => return Ok(()),
        };
        number += 1;
        send(&mut updates, number, news).await?;
    }
}

async fn send(updates: &mut ItemSender<(u64, Update)>, number: u64, news: Update) -> Result<(), HandlerError> {
    Ok(updates.send(&(number, news)).await?)
}

/// Follows the membership of a cluster without being a member.
///
/// As in a [`Watch`](crate::Watch), a member comes up only once the metadata of its present process has arrived.
///
/// When its node ends, it continues with another one. That node may know less for a moment; this neither removes
/// members nor reverts their metadata. It takes no list from a node that is [out of touch](crate::membership::Membership::contact_epoch) with
/// its cluster, or has yet to join it. A node that still hears any other member is in touch, even in a minority.
///
/// ```no_run
/// use cluster_manager::pool::{ConnectionConfig, ConnectionManager};
/// use cluster_manager::{Change, Credentials, Observer};
///
/// # async fn example(credentials: Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// let hosts = ConnectionConfig::new(["db.internal:7000"]);
/// let mut observer = Observer::new(ConnectionManager::start(&credentials, hosts).await?);
/// let mut backends = observer.snapshot().await;
/// loop {
///     println!("{}: {backends:?}", observer.revision());
///     let change: Change = observer.next().await;
///     backends = observer.members().cloned().collect();
///     println!("{} is the reason", change.member().node);
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing happens unless it is read"]
pub struct Observer {
    connections: ConnectionManager,
    observed: Option<Observed>,
    /// The attempt to reach a node. It outlasts a read, because `snapshot` cannot wait for it. The mutex is never
    /// locked: it only makes the observer `Sync`.
    connecting: Option<Mutex<BoxFuture<'static, Result<Observed, String>>>>,
    /// The pause after the present stream. Without it, a server that refuses observers would be asked in a loop.
    pause: Duration,
    paused_until: Option<Instant>,
    /// The nodes whose streams have ended since the last complete list, the latest last.
    ended: Vec<NodeId>,
    known: Known,
    /// The number of changes returned to the application.
    taken: u64,
}

impl Observer {
    /// Observes through the nodes that `connections` leads to.
    pub fn new(connections: ConnectionManager) -> Self {
        Self {
            connections,
            observed: None,
            connecting: None,
            pause: Duration::ZERO,
            paused_until: None,
            ended: Vec::new(),
            known: Known::default(),
            taken: 0,
        }
    }

    /// All members. The first call waits until a node has sent everything it knows, for as long as none that is in
    /// touch can be reached; later calls return what has arrived by then, without waiting. [`next`](Self::next) then
    /// gives only later changes.
    ///
    /// After the observed node has ended, it takes a few calls to reach another one, and the members stay as they were
    /// meanwhile. If the calls can be further apart than the client's idle timeout, await `next` between them.
    ///
    /// # Cancel safety
    /// Safe: [`next`](Self::next) still gives what has arrived.
    pub async fn snapshot(&mut self) -> Vec<MemberInfo> {
        while !self.known.is_complete {
            self.hear().await;
        }
        // Only what needs no wait. A later read continues an attempt to reach a node.
        while self.hear().now_or_never().is_some() {}
        while self.take_change().is_some() {}
        self.members().cloned().collect()
    }

    /// The next change: first each member that is there, unless [`snapshot`](Self::snapshot) has given them. Waits for
    /// as long as no node can be reached; the members stay as they were meanwhile.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    pub async fn next(&mut self) -> Change {
        loop {
            if let Some(change) = self.take_change() {
                return change;
            }
            self.hear().await;
        }
    }

    /// The number of changes that [`members`](Self::members) reflects. While it stays the same, anything derived from
    /// the members is up to date.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.taken + self.known.set.pending() as u64
    }

    fn take_change(&mut self) -> Option<Change> {
        let change = self.known.set.take_change();
        self.taken += u64::from(change.is_some());
        change
    }

    /// Listens until there may be something new.
    async fn hear(&mut self) {
        let Some(Observed { updates, .. }) = &mut self.observed else { return self.connect().await };
        let next = match self.known.named_by {
            Some(at) => tokio::time::timeout_at(at, updates.next()).await.ok(),
            None => Some(updates.next().await),
        };
        match next {
            None => {
                self.known.lose_unnamed();
                self.pause = Duration::ZERO;
            }
            Some(Ok(Some((_, update)))) => {
                if update == Update::Complete {
                    self.ended.clear();
                }
                self.known.take(Instant::now(), update);
            }
            Some(ended) => {
                tracing::debug!(?ended, "the observed node stopped, or its link closed");
                self.ended.extend(self.observed.take().map(|observed| observed.node));
                self.ended.drain(..self.ended.len().saturating_sub(ENDED_MAX));
                self.paused_until = (!self.pause.is_zero()).then(|| Instant::now() + self.pause);
                self.pause = (2 * self.pause).clamp(PAUSE_MIN, AGAIN);
            }
        }
    }

    /// The members that are there, according to all that was received so far.
    pub fn members(&self) -> impl Iterator<Item = &MemberInfo> {
        self.known.set.members()
    }

    async fn connect(&mut self) {
        if let Some(until) = self.paused_until.filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until).await;
        }
        let connecting = self.connecting.get_or_insert_with(|| {
            let (connections, ended) = (self.connections.clone(), self.ended.clone());
            Mutex::new(Box::pin(async move {
                let connection = connections.get_connection_to_observe(&ended).await.map_err(|e| e.to_string())?;
                Observed::open(connection).await.map_err(|e| e.to_string())
            }))
        });
        let connected = connecting.get_mut().await;
        self.connecting = None;
        match connected {
            Ok(observed) => self.switch_to(observed),
            Err(error) => {
                tracing::debug!(%error, "no node can be observed; retrying");
                self.paused_until = Some(Instant::now() + AGAIN);
            }
        }
    }

    fn switch_to(&mut self, observed: Observed) {
        self.observed = Some(observed);
        self.known.begin_anew();
    }
}

/// The node that reports at present.
#[derive(Debug)]
struct Observed {
    node: NodeId,
    updates: ItemReceiver<(u64, Update)>,
}

impl Observed {
    async fn open(connection: ManagedConnection) -> Result<Self, CallError> {
        let headers = Headers::from_iter([(IN_TOUCH_HEADER, &[][..])]);
        let options = StreamOptions::new(CONNECT_TIMEOUT).with_headers(headers);
        let (asked, updates) = connection.open_call::<Observe>(None, options).await?;
        asked.finish();
        Ok(Self { node: connection.node().clone(), updates })
    }
}

/// What the nodes have reported, one after the other.
#[derive(Debug, Default)]
struct Known {
    set: LiveSet,
    /// The members that the current node has named, until it is clear which ones it has not.
    named: Option<BTreeSet<NodeId>>,
    /// When members that it has not named count as gone.
    named_by: Option<Instant>,
    /// The processes that it has named instead of ones that seem later. They count if it has not caught up by then,
    /// because a cluster that restarts with its clocks behind never does.
    earlier: BTreeMap<NodeId, MemberInfo>,
    /// Whether any node has sent everything it knew.
    is_complete: bool,
}

impl Known {
    /// Another node reports from now on.
    fn begin_anew(&mut self) {
        (self.named, self.named_by) = (Some(BTreeSet::new()), None);
        self.earlier.clear();
    }

    fn take(&mut self, now: Instant, update: Update) {
        match update {
            Update::There(seen) => self.see(seen),
            Update::Gone(node, life) => {
                let Ok(node) = node.parse() else { return };
                self.named.iter_mut().for_each(|named| _ = named.remove(&node));
                self.earlier.remove(&node);
                // The end of an earlier process than the known one does not matter.
                if self.set.members().any(|known| known.node == node && known.life.get() == life) {
                    self.set.lose(&node);
                }
            }
            Update::Complete => (self.named_by, self.is_complete) = (Some(now + CATCHES_UP), true),
        }
    }

    fn see(&mut self, seen: Seen) {
        let Some(member) = seen.read() else { return };
        self.named.iter_mut().for_each(|named| _ = named.insert(member.node.clone()));
        self.earlier.remove(&member.node);
        let later = self.set.members().find(|known| known.node == member.node && is_before(&member, known));
        match later.map(|later| later.life) {
            None => self.accept(member),
            Some(life) if life != member.life && self.named.is_some() => {
                self.earlier.insert(member.node.clone(), member);
            }
            Some(_) => {}
        }
    }

    /// Until its own metadata arrives, a member has none, or that of its former process. A process that is known stays
    /// as it was meanwhile, and a new one waits.
    fn accept(&mut self, member: MemberInfo) {
        if member.metadata_arrived {
            self.set.see(member);
        } else if self.set.members().any(|known| known.node == member.node && known.life != member.life) {
            self.set.lose(&member.node);
        }
    }

    /// Removes the members that the current node has not named by now.
    fn lose_unnamed(&mut self) {
        self.named_by = None;
        if let Some(named) = self.named.take() {
            self.set.lose_others(|node| named.contains(node));
        }
        std::mem::take(&mut self.earlier).into_values().for_each(|member| self.accept(member));
    }
}

/// Whether a report is older than what is known.
fn is_before(incoming: &MemberInfo, known: &MemberInfo) -> bool {
    if incoming.life == known.life {
        (incoming.metadata_version, incoming.incarnation) < (known.metadata_version, known.incarnation)
    } else {
        incoming.incarnation < known.incarnation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_has_the_bytes_of_0_9_0() {
        assert_eq!((Observe::name(), Observe::CHANNEL), ("Observe", Channel(65_534)));
        assert_eq!([IN_TOUCH_HEADER, WITH_FAILED_HEADER], ["members-in-touch", "members-with-failed"]);
        let member = || Seen {
            node: "a".into(),
            life: 7,
            incarnation: 300,
            addr: "10.0.0.1:5".parse().unwrap(),
            metadata: vec![("k".into(), "v".into())],
            metadata_arrived: true,
            metadata_version: 3,
            facts: vec![0, 2],
        };
        let fields = b"\x01a\x07\xac\x02\x00\x0a\x00\x00\x01\x05\x01\x01k\x01v\x01\x03\x02\x00\x02".as_slice();
        for (update, bytes) in [
            (Update::There(member()), [&[9, 0], fields].concat()),
            (Update::Gone("a".into(), 7), b"\x09\x01\x01a\x07".to_vec()),
            (Update::Complete, vec![9, 2]),
        ] {
            let item: <Observe as StreamingCall>::Reply = (9, update);
            assert_eq!(postcard::to_vec(&item).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(&bytes).ok(), Some(item));
        }
    }

    fn seen(node: &str, life: u64, metadata_version: u32) -> Update {
        let said = vec![("said".to_owned(), metadata_version.to_string())];
        let (addr, facts) = ("10.0.0.1:1".parse().unwrap(), Facts::NONE.encode());
        Update::There(Seen {
            node: node.to_owned(),
            life,
            incarnation: life,
            addr,
            metadata: said,
            metadata_arrived: true,
            metadata_version,
            facts,
        })
    }

    fn changes(known: &mut Known) -> Vec<String> {
        let words = |change: Change| match change {
            Change::Up(member) => format!("{} up", member.node),
            Change::Updated(member) => format!("{} says {}", member.node, member.metadata.value("said").unwrap()),
            Change::Down(member) => format!("{} down", member.node),
        };
        std::iter::from_fn(|| known.set.take_change()).map(words).collect()
    }

    #[test]
    fn a_process_that_seems_earlier_counts_once_its_node_has_had_time_to_catch_up() {
        let (mut known, now) = (Known::default(), Instant::now());
        let lives = |known: &Known| Vec::from_iter(known.set.members().map(|member| member.life.get()));
        for life in [7, 6] {
            known.begin_anew();
            known.take(now, seen("a", life, 1));
            known.take(now, Update::Complete);
            assert_eq!(lives(&known), [7]);
            known.lose_unnamed();
            assert_eq!(lives(&known), [life]);
        }
    }

    #[test]
    fn a_process_without_its_metadata_stays_in_or_out() {
        let bare = |node, life| {
            let Update::There(seen) = seen(node, life, 1) else { unreachable!() };
            Update::There(Seen { metadata_arrived: false, ..seen })
        };
        let (mut known, now) = (Known::default(), Instant::now());
        for node in ["stays", "restarts"] {
            known.take(now, seen(node, 1, 1));
        }
        changes(&mut known);
        known.begin_anew();
        for told in [bare("stays", 1), bare("restarts", 2), bare("new", 1), Update::Complete] {
            known.take(now, told);
        }
        known.lose_unnamed();
        assert_eq!(changes(&mut known), ["restarts down"]);
        known.take(now, seen("restarts", 2, 1));
        assert_eq!(changes(&mut known), ["restarts up"]);
    }

    #[test]
    fn a_node_that_knows_less_takes_nothing_back() {
        let (mut known, now) = (Known::default(), Instant::now());
        known.begin_anew();
        for told in [seen("a", 1, 1), seen("b", 7, 2), seen("c", 1, 1), seen("d", 1, 1), Update::Complete] {
            known.take(now, told);
        }
        known.lose_unnamed();
        assert_eq!(changes(&mut known), ["a up", "b up", "c up", "d up"]);
        // The next node knows an earlier process of one member and older metadata of another, and has not heard of the
        // last two.
        known.begin_anew();
        for told in [seen("a", 1, 0), seen("b", 6, 9), Update::Complete] {
            known.take(now, told);
        }
        assert_eq!(changes(&mut known), [""; 0]);
        assert_eq!(known.named_by, Some(now + CATCHES_UP));
        // Then it catches up.
        for told in [Update::Gone("b".to_owned(), 6), seen("b", 7, 2), seen("a", 1, 2), seen("c", 1, 1)] {
            known.take(now, told);
        }
        known.lose_unnamed();
        assert_eq!(changes(&mut known), ["a says 2", "d down"], "the last one has gone indeed");
        known.take(now, Update::Gone("b".to_owned(), 7));
        assert_eq!(changes(&mut known), ["b down"]);
    }
}
