//! A handle that does not keep the node alive, for what the node itself holds: its handlers find it in their context.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use cluster_pool::link::{Link, LinkStream};
use cluster_pool::pool::StreamServer;
use cluster_pool::transport::LinkClass;
use cluster_pool::{Context, Router};
use tokio::sync::SetOnce;

use super::{Cluster, Inner};
use crate::joining::first_join::FirstJoin;

/// A handle that does not keep its node alive. Cheap to clone.
///
/// ```
/// use cluster_manager::{Cluster, WeakCluster};
///
/// // For a status page that is served for longer than the node lives.
/// fn status(node: &WeakCluster) -> String {
///     match node.upgrade() {
///         Some(cluster) => format!("live members: {}", cluster.live_members().len()),
///         None => "the node has ended".to_owned(),
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let node = cluster.downgrade();
/// assert_eq!(status(&node), "live members: 1");
/// drop(cluster);
/// assert_eq!(status(&node), "the node has ended");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct WeakCluster(Weak<Inner>);

impl WeakCluster {
    /// The node, as long as another handle keeps it alive.
    #[must_use]
    pub fn upgrade(&self) -> Option<Cluster> {
        self.0.upgrade().map(Cluster)
    }
}

/// # Handles for handlers
impl Cluster {
    /// The node whose handler has this context. `None` once no other handle keeps the node alive, and in handlers that
    /// do not belong to a node.
    ///
    /// ```
    /// use cluster_manager::{Channel, Cluster, Context, HandlerError, Router, request_fn};
    ///
    /// let count = request_fn(|context: Context, _| async move {
    ///     let cluster = Cluster::of(&context).ok_or(HandlerError::rejected("this node is shutting down"))?;
    ///     Ok(cluster.members().len().to_string().into())
    /// });
    /// let router = Router::builder().on_request(Channel(1), count).build()?;
    /// # Ok::<(), cluster_manager::pool::router::ChannelTaken>(())
    /// ```
    #[must_use]
    pub fn of(context: &Context) -> Option<Self> {
        context.owner::<OwnHandle>()?.get()?.upgrade()
    }

    /// A handle that does not keep the node alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakCluster {
        WeakCluster(Arc::downgrade(&self.0))
    }
}

/// The slot in which a node's handlers find its handle, once there is one.
pub(crate) type OwnHandle = SetOnce<WeakCluster>;

/// Serves the streams of members with a router, once the handle exists that its handlers need: peers can reach the node
/// a moment earlier.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) router: Router,
    pub(crate) handle: Arc<OwnHandle>,
    pub(crate) first_join: Arc<FirstJoin>,
}

#[async_trait]
impl StreamServer for Served {
    async fn serve(&self, link: &Link, stream: LinkStream) {
        // If the start was cancelled, the pool ends, and this task with it.
        self.handle.wait().await;
        // A client's call does not show that there is a cluster, so the router holds it by another rule.
        if !link.remote().client && link.class() != LinkClass::Private {
            self.first_join.hold_call().await;
        }
        self.router.serve(link, stream).await;
    }
}
