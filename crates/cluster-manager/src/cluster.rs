//! The handle of a node: the API for the application that owns it.

// Rustdoc shows the methods of `Cluster` in the order of these modules. The blank lines keep rustfmt from sorting them.
mod builder;
mod joining;
mod messages;

mod asking;
mod quorum;
mod service;

mod members;

mod live;
mod views;

mod this_node;

mod leaders;

mod diagnostics;
mod ending;

mod credentials;
mod member_changes;
mod observer;
mod seats;
#[doc(hidden)]
pub mod shutdown;
pub mod traits;
mod weak;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::MemberTable;
use cluster_pool::{CloseCode, Lease, Link, LinkClass, Peer, PeerReport, PoolError};
use cluster_types::sync::Mutex;
use cluster_types::{Event, Life, NodeId, Subscription};
use tokio::sync::{Mutex as AsyncMutex, SetOnce, oneshot};

use crate::driver::Command;
use crate::problem::Slots;
use crate::report::layers::Layers;
use crate::start::node_thread::NodeThread;
use crate::start::{Handles, Parts};
use shutdown::ShutdownReport;
use weak::OwnHandle;

pub use asking::{Outcomes, Replies};
pub use builder::ClusterBuilder;
pub use leaders::LeaderWatch;
pub use live::{Change, Watch};
pub use members::MemberInfo;
pub use observer::{Observer, follow_members};
#[doc(hidden)]
pub use quorum::Ask;
pub use quorum::{NoQuorum, OtherOutcomes, QuorumCaller, QuorumReplies};
pub use seats::PLACE_KEY;
pub use service::MemberService;
pub use views::{View, ViewChanges};
pub use weak::WeakCluster;

#[derive(Debug)]
struct Inner {
    held: Handles,
    problems: Slots,
    layers: Layers,
    stragglers: Arc<quorum::Stragglers>,
    last_work: ending::LastWork,
    /// The address of the process that has this node's name, once the name is lost.
    name_lost: Arc<SetOnce<SocketAddr>>,
    /// Locked for the whole shutdown: a second call waits and gets the same report.
    shutdown: AsyncMutex<Option<ShutdownReport>>,
    /// Releases the loop and waits for its end; taken by the shutdown. After `held`, whose drop makes the loop leave.
    running: Mutex<Option<(oneshot::Sender<()>, Running)>>,
}

/// What the loop runs on.
#[derive(Debug)]
enum Running {
    /// A thread of its own.
    Thread(NodeThread),
    /// A task on the spawner of its host.
    Task(oneshot::Receiver<()>),
}

impl Running {
    /// Waits for the loop to end; returns whether it ended in an orderly way.
    async fn ended(self) -> bool {
        match self {
            Self::Thread(thread) => thread.join().await,
            Self::Task(ended) => ended.await.is_ok(),
        }
    }
}

impl std::ops::Deref for Inner {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.held
    }
}

/// A node of a cluster. Cheap to clone; clones are the same node.
///
/// | task | usually | see also |
/// |---|---|---|
/// | [start a node](#starting-a-node) | [`from_token`](Self::from_token); in a test, [`local`](Self::local) | [joining](#joining-a-cluster), [credentials](#credentials) |
/// | [call a member](#requests-and-messages) | [`ask`](Self::ask) for a reply, [`tell`](Self::tell) for none, [`call`](Self::call) for bytes and headers | [streams](#streams), [tower](#calling-through-tower), [links](#links) |
/// | [call many members](#calling-many-members) | [`ask_where`](Self::ask_where), [`send_to`](Self::send_to) | [replicas](#calling-replicas) |
/// | [list the members](#the-member-list) | [`live_members`](Self::live_members) | [assigning keys](#assigning-keys-to-members) |
/// | [follow the members](#following-members) | [`watch`](Self::watch) for the live set, [`subscribe`](Self::subscribe) for every event | [views](#views-of-the-membership); outside the cluster, [`Observer`] |
/// | [describe this node](#metadata-and-member-keys) | [`edit_metadata`](Self::edit_metadata), [`keys`](Self::keys) | [its name and addresses](#this-node) |
/// | [elect a leader](#leaders-and-locks) | [`hold`](Self::hold) | [voters](#voters) |
/// | [find out what is wrong](#health-and-diagnostics) | [`health`](Self::health), [`explain`](Self::explain) | |
/// | [reach the node from a handler](#handles-for-handlers) | [`of`](Self::of) | |
/// | [stop](#stopping) | [`shutdown`](Self::shutdown) | |
///
/// Dropping the last clone without [`shutdown`](Self::shutdown) also ends the node: it tells the others that it
/// leaves, sends its queued messages for up to 0.3 s, and aborts its handlers. That takes up to half a second. The end
/// of the tokio runtime waits for it, for at most a second, so returning from `main` is enough; outside a runtime, the
/// drop itself waits. `std::process::exit` does not.
///
/// Its methods may be awaited on any executor. Code that is tested with mocks takes its [`traits`] instead.
#[derive(Debug, Clone)]
pub struct Cluster(Arc<Inner>);

/// A snapshot of the members, then every later event, numbered. [`ClusterBuilder::start_subscribed`] has an example.
pub type Events = Subscription<MemberTable, Event>;

/// # Links
impl Cluster {
    /// Leases the data link to a member; dials it if there is none.
    ///
    /// A new link discovers its path's MTU. That sends about 70 kB each way with jumbo frames, and 145 kB on loopback.
    /// Lower the setting `mtu_max` if links are short-lived.
    ///
    /// # Errors
    /// See [`PoolError`]; a node that is not a live member is not dialled.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn link(&self, node: &NodeId) -> Result<Lease, PoolError> {
        let member = self.member(node.as_str()).filter(|member| member.state.is_live());
        let member = member.ok_or_else(|| PoolError::NotAMember { node: node.clone() })?;
        self.0.pool.get_or_create(node, member.addr).await
    }

    /// The state of the link to each member that was contacted, and the reason for it.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerReport> {
        self.0.peers.all().iter().map(Peer::explain).collect()
    }

    /// The current links of a class, one per member.
    #[must_use]
    pub fn links(&self, class: LinkClass) -> Vec<Link> {
        self.0.pool.links(class)
    }

    /// The number of links of a class that have not ended; see
    /// [`open_links`](cluster_pool::ConnectionPool::open_links).
    #[must_use]
    pub fn open_links(&self, class: LinkClass) -> usize {
        self.0.pool.open_links(class)
    }

    /// Closes this node's links to a member; returns whether there were any. They are dialled again when needed. For
    /// tests, and for a fresh start when a path has changed. Streams and requests on them are aborted.
    pub fn close_links(&self, node: &NodeId) -> bool {
        let classes = [LinkClass::Control, LinkClass::Data, LinkClass::Private, LinkClass::Bulk];
        let links = classes.into_iter().flat_map(|class| self.links(class));
        links.filter(|link| link.remote().node == *node).inspect(|link| link.close(CloseCode::DONE)).count() > 0
    }

    /// The nodes whose links were lately refused, because their version is older than 0.9.0.
    #[doc(hidden)]
    #[must_use]
    pub fn too_old_nodes(&self) -> Vec<NodeId> {
        self.0.pool.too_old_peers().nodes
    }

    /// Dials an address, and returns the life of the process that answers there, without making it a member.
    ///
    /// # Cancel safety
    /// Safe.
    #[doc(hidden)]
    pub async fn life_at(&self, addr: SocketAddr, timeout: Duration) -> Option<Life> {
        self.0.pool.who_is_at(addr, timeout).await.map(|hello| hello.life)
    }

    /// Returns the handle of an assembled node and its events from the first on, and gives the node's handlers access
    /// to it.
    fn assembled(parts: Parts, running: Running, layers: Layers, handle: &OwnHandle) -> (Self, Events) {
        let Parts { held, events, name_lost, release } = parts;
        let inner = Inner {
            held,
            problems: Slots::default(),
            layers,
            stragglers: Arc::default(),
            last_work: ending::LastWork::default(),
            name_lost,
            shutdown: AsyncMutex::new(None),
            running: Mutex::new(Some((release, running))),
        };
        let cluster = Self(Arc::new(inner));
        // Set only here.
        let _ = handle.set(cluster.downgrade());
        (cluster, events)
    }

    async fn command(&self, command: Command) -> Option<()> {
        self.0.commands.send(command).await.ok()
    }
}
