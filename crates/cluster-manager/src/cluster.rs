//! What belongs to a [`Cluster`]: the handles for this node and for its links, and the layers' traits.

// Rustdoc shows the methods of `Cluster` in the order of these modules. The blank lines keep rustfmt from sorting them.
pub(crate) mod builder;
mod joining;
mod messages;

pub(crate) mod asking;
pub(crate) mod quorum;
pub(crate) mod service;

pub(crate) mod members;

pub(crate) mod live;
pub(crate) mod views;

pub(crate) mod membership;

mod this_node;

pub(crate) mod leaders;

mod diagnostics;
pub(crate) mod ending;

mod credentials;
pub(crate) mod handle;
pub(crate) mod internal;
mod links;
mod member_changes;
pub(crate) mod observer;
pub(crate) mod seats;
pub(crate) mod shutdown;
pub mod traits;
pub(crate) mod weak;

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_types::internal::sync::Mutex;
use tokio::sync::{Mutex as AsyncMutex, SetOnce, oneshot};

use crate::driver::Command;
use crate::problem::Slots;
use crate::report::layers::Layers;
use crate::start::node_thread::NodeThread;
use crate::start::{Handles, Parts};
use shutdown::ShutdownReport;
use weak::OwnHandle;

pub(crate) use handle::{Cluster, Events};
pub use links::Links;
pub(crate) use members::MemberInfo;
pub use this_node::ThisNode;
pub(crate) use weak::WeakCluster;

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

impl Cluster {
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
        self.0.held.commands.send(command).await.ok()
    }
}
