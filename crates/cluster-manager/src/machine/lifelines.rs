//! The interface for lifelines, which tell a node that another node's process has ended. In production the kernels
//! report it; a simulated world simply knows.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use cluster_failure::{LifelineEnd, PortProbe};
use cluster_lifeline::{Acceptor, Keys, Lifeline};
use cluster_pool::identity::internal::display_chain;

/// Waits for the end of a lifeline.
pub type LifelineEnded = Pin<Box<dyn Future<Output = LifelineEnd> + Send>>;

/// The lifelines of a node, if it uses any.
pub(crate) type OwnLifelines = Option<Arc<dyn Lifelines>>;

/// Accepts lifelines to this process, and holds lifelines to others.
///
/// Anything else that knows when processes end can replace the kernels, as [`Host::lifelines`](crate::Host::lifelines):
///
/// ```
/// use async_trait::async_trait;
/// use cluster_lifeline::Keys;
/// use cluster_manager::failure::{LifelineEnd, PortProbe};
/// use cluster_manager::host::{LifelineEnded, Lifelines};
/// use std::collections::BTreeSet;
/// use std::net::SocketAddr;
/// use tokio::sync::watch;
///
/// // A supervisor that started all nodes, and sees which of them run.
/// #[derive(Debug)]
/// struct Supervisor(watch::Receiver<BTreeSet<SocketAddr>>);
///
/// #[async_trait]
/// impl Lifelines for Supervisor {
///     fn admit(&self, _keys: &Keys) {}
///     fn dismiss(&self, _keys: &Keys) {}
///
///     async fn hold(&self, addr: SocketAddr, _keys: &Keys) -> Result<LifelineEnded, String> {
///         let mut running = self.0.clone();
///         Ok(Box::pin(async move {
///             let ended = running.wait_for(|running| !running.contains(&addr)).await.is_ok();
///             if ended { LifelineEnd::Closed } else { LifelineEnd::Broken }
///         }))
///     }
///
///     async fn port_probe(&self, addr: SocketAddr) -> PortProbe {
///         if self.0.borrow().contains(&addr) { PortProbe::Taken } else { PortProbe::Refused }
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let addr: SocketAddr = "10.0.0.1:7946".parse()?;
/// let (running, seen) = watch::channel(BTreeSet::from([addr]));
/// let lifeline = Supervisor(seen).hold(addr, &Keys { question: [1; 32], answer: [2; 32] }).await?;
/// running.send_replace(BTreeSet::new());
/// assert_eq!(lifeline.await, LifelineEnd::Closed);
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Lifelines: Send + Sync + fmt::Debug {
    /// From now on, a node with these keys may hold a lifeline to this process.
    fn admit(&self, keys: &Keys);

    /// Revokes these keys.
    fn dismiss(&self, keys: &Keys);

    /// Holds a lifeline to the process that listens at `addr` and has the same keys, until the returned future
    /// completes or is dropped.
    ///
    /// # Errors
    /// The reason, in words, why there is no lifeline.
    ///
    /// # Cancel safety
    /// Safe.
    async fn hold(&self, addr: SocketAddr, keys: &Keys) -> Result<LifelineEnded, String>;

    /// Asks the kernel at `addr` whether a process listens there.
    ///
    /// # Cancel safety
    /// Safe.
    async fn port_probe(&self, addr: SocketAddr) -> PortProbe;
}

/// Lifelines from the kernels, over TCP.
#[async_trait]
impl Lifelines for Acceptor {
    fn admit(&self, keys: &Keys) {
        Self::admit(self, keys);
    }

    fn dismiss(&self, keys: &Keys) {
        Self::dismiss(self, keys);
    }

    async fn hold(&self, addr: SocketAddr, keys: &Keys) -> Result<LifelineEnded, String> {
        let mut lifeline = Lifeline::hold_from(self.addr().ip(), addr, keys).await.map_err(|e| display_chain(&e))?;
        Ok(Box::pin(async move { lifeline.ended().await }))
    }

    async fn port_probe(&self, addr: SocketAddr) -> PortProbe {
        cluster_lifeline::port_probe_from(self.addr().ip(), addr).await
    }
}
