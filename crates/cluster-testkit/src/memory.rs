//! A transport without packets: reliable, ordered connections without delay inside one process. It is for tests of code
//! on top of the transport interface. To test how packets fare, use the simulated network.
//!
//! It behaves like the real transport in these ways: certificates are checked (authority, cluster, role and revocation,
//! but not validity times), a peer sees a stream once something is written to it, a dropped stream is reset, opening a
//! stream waits when the limit is reached, both ends export the same secrets, and dialling an unused address gets no
//! answer.

mod connection;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use async_trait::async_trait;
use cluster_pool::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Credentials, Incoming, LinkClass,
    ReloadError, Revocations, Role, Side, Transport,
};
use tokio::sync::{mpsc, oneshot};

use connection::{MemoryConnection, pair};

/// How many connections may wait to be accepted. Further ones are refused.
const BACKLOG: usize = 256;

/// How many streams a dialling member lets its peer open, as in production, until it sets another limit.
const fn streams_of(class: LinkClass) -> u32 {
    match class {
        LinkClass::Control => 4,
        LinkClass::Data | LinkClass::Private | LinkClass::Bulk => 32,
    }
}

#[derive(Debug, Default)]
struct Net {
    listeners: HashMap<SocketAddr, Arc<Listener>>,
    last_port: u16,
}

/// A network inside this process. Clones share the network.
///
/// It can also connect complete nodes:
///
/// ```
/// use cluster_manager::{Cluster, Host, Profile};
/// use cluster_testkit::{MemoryNet, MemoryTransport, TestCluster, Wire};
/// use std::sync::Arc;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (net, authority) = (MemoryNet::new(), TestCluster::new(Wire::memory()));
/// let start = |name: &str| -> Result<Cluster, Box<dyn std::error::Error>> {
///     let credentials = authority.credentials(name);
///     let transport: MemoryTransport = net.transport(&credentials);
///     Ok(Cluster::builder(credentials, Profile::Local).start_on(Host::system(Arc::new(transport))?)?)
/// };
/// let (a, b) = (start("a")?, start("b")?);
/// b.join([a.local_addr()]).await?;
/// assert!(a.wait_for(2).await);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct MemoryNet(Arc<Mutex<Net>>);

impl MemoryNet {
    /// Creates an empty network.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, Net> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a transport with a new address. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// All 65,535 ports are taken.
    #[must_use]
    pub fn transport(&self, credentials: &Credentials) -> MemoryTransport {
        let mut net = self.lock();
        net.last_port = net.last_port.checked_add(1).unwrap_or_else(|| panic!("all ports are taken"));
        let addr = SocketAddr::from(([127, 0, 0, 1], net.last_port));
        drop(net);
        self.transport_at(addr, credentials)
    }

    /// Adds a transport at this address. An earlier one there can no longer dial or be dialled.
    #[must_use]
    pub fn transport_at(&self, addr: SocketAddr, credentials: &Credentials) -> MemoryTransport {
        let (inbound, incoming) = mpsc::channel(BACKLOG);
        let trust = RwLock::new((credentials.clone(), Arc::new(Revocations::none())));
        let listener = Arc::new(Listener { addr, trust, inbound, connections: Mutex::default() });
        self.lock().listeners.insert(addr, Arc::clone(&listener));
        let incoming = tokio::sync::Mutex::new(incoming);
        MemoryTransport { net: self.clone(), listener, incoming, dials: AtomicU64::new(0) }
    }

    fn listener(&self, addr: SocketAddr) -> Option<Arc<Listener>> {
        self.lock().listeners.get(&addr).cloned()
    }
}

/// The listening side of a transport.
#[derive(Debug)]
struct Listener {
    addr: SocketAddr,
    trust: RwLock<(Credentials, Arc<Revocations>)>,
    inbound: mpsc::Sender<PendingDial>,
    /// All connections made or accepted here, so that closing the transport can end them.
    connections: Mutex<Vec<std::sync::Weak<MemoryConnection>>>,
}

/// A connection waiting to be accepted.
#[derive(Debug)]
struct PendingDial {
    from: SocketAddr,
    connection: Arc<MemoryConnection>,
    accepted: oneshot::Sender<Result<(), ConnectionError>>,
}

impl Listener {
    fn credentials(&self) -> Credentials {
        self.trust.read().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// The fault in another transport's credentials, if any.
    fn fault(&self, other: &Credentials, must_be_member: bool) -> Option<(CertificateFault, String)> {
        let trust = self.trust.read().unwrap_or_else(PoisonError::into_inner);
        let (own, revoked) = &*trust;
        let issued_by = other.authorities().first();
        let trusted = own.authorities().iter().any(|authority| Some(authority) == issued_by);
        let found = other.identity();
        if !trusted {
            return Some((CertificateFault::OtherAuthority, String::new()));
        }
        if found.cluster != *own.cluster() {
            let detail = format!("the certificate is for cluster {}, this is cluster {}", found.cluster, own.cluster());
            return Some((CertificateFault::WrongIdentity, detail));
        }
        if must_be_member && !matches!(found.role, Role::Node(_)) {
            return Some((CertificateFault::WrongIdentity, format!("{found} is a client's identity")));
        }
        let is_revoked = revoked.covers(found, other.fingerprint());
        is_revoked.then(|| (CertificateFault::Revoked, String::new()))
    }

    fn keep(&self, connection: &Arc<MemoryConnection>) {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.retain(|connection| connection.strong_count() > 0);
        connections.push(Arc::downgrade(connection));
    }
}

/// One transport in a [`MemoryNet`].
#[derive(Debug)]
pub struct MemoryTransport {
    net: MemoryNet,
    listener: Arc<Listener>,
    /// Only one task accepts at a time.
    incoming: tokio::sync::Mutex<mpsc::Receiver<PendingDial>>,
    dials: AtomicU64,
}

impl MemoryTransport {
    /// The number of dials started here, successful or not.
    #[must_use]
    pub fn dials(&self) -> u64 {
        self.dials.load(Ordering::Relaxed)
    }
}

fn refused(side: Side, (fault, detail): (CertificateFault, String)) -> ConnectionError {
    ConnectionError::Certificate { side, fault, detail }
}

#[async_trait]
impl Transport for MemoryTransport {
    fn local_addr(&self) -> SocketAddr {
        self.listener.addr
    }

    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError> {
        let dial = self.dials.fetch_add(1, Ordering::Relaxed);
        if self.net.listener(self.listener.addr).is_none_or(|listener| !Arc::ptr_eq(&listener, &self.listener)) {
            return Err(ConnectError::ShuttingDown);
        }
        let Some(listener) = self.net.listener(addr) else {
            // As on a real network, there is no answer from an unused address.
            return std::future::pending().await;
        };
        let failed = |source| ConnectError::Handshake { addr, source };
        let (own, other) = (self.listener.credentials(), listener.credentials());
        if let Some(fault) = self.listener.fault(&other, true) {
            return Err(failed(refused(Side::Here, fault)));
        }
        let (near, far) = pair((&own, self.listener.addr), (&other, addr), streams_of(class), dial);
        self.listener.keep(&near);
        listener.keep(&far);
        let (accepted, outcome) = oneshot::channel();
        let inbound = PendingDial { from: self.listener.addr, connection: far, accepted };
        let rejected =
            || failed(ConnectionError::Transport { detail: "the server refused to accept a new connection".into() });
        listener.inbound.try_send(inbound).map_err(|_full| rejected())?;
        match outcome.await {
            Ok(Ok(())) => Ok(near),
            Ok(Err(error)) => Err(failed(error)),
            Err(_dropped) => Err(rejected()),
        }
    }

    async fn accept(&self) -> Option<Incoming> {
        let inbound = self.incoming.lock().await.recv().await?;
        let PendingDial { from, connection, accepted } = inbound;
        let listener = Arc::clone(&self.listener);
        let shared = Arc::new(Mutex::new(Some(accepted)));
        let take =
            |shared: &Mutex<Option<oneshot::Sender<_>>>| shared.lock().unwrap_or_else(PoisonError::into_inner).take();
        let to_refuse = Arc::clone(&shared);
        let handshake = async move {
            let accepted = take(&shared).ok_or(ConnectError::ShuttingDown)?;
            let failed = |source| ConnectError::Handshake { addr: from, source };
            if let Some(fault) = listener.fault(connection.credentials(), false) {
                // As with TLS, the dialler already has its connection when it learns that it was refused.
                let _ = accepted.send(Ok(()));
                connection.end(refused(Side::Here, fault.clone()), refused(Side::Peer, fault.clone()));
                return Err(failed(refused(Side::Here, fault)));
            }
            // If the dialler has gone away, the connection will show it.
            let _ = accepted.send(Ok(()));
            Ok(connection as Arc<dyn Connection>)
        };
        let refuse = move || drop(take(&to_refuse));
        Some(Incoming {
            remote_addr: from,
            handshake: Box::pin(handshake),
            refuse: Box::new(refuse),
            // Addresses cannot be spoofed here.
            ask_for_proof: None,
        })
    }

    fn close(&self, code: CloseCode) {
        self.release();
        let connections =
            std::mem::take(&mut *self.listener.connections.lock().unwrap_or_else(PoisonError::into_inner));
        connections.iter().filter_map(std::sync::Weak::upgrade).for_each(|connection| connection.close(code));
    }

    async fn wait_idle(&self) {}

    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        let mut trust = self.listener.trust.write().unwrap_or_else(PoisonError::into_inner);
        if trust.0.identity() != credentials.identity() {
            let (own, found) = (Box::new(trust.0.identity().clone()), Box::new(credentials.identity().clone()));
            return Err(ReloadError::OtherIdentity { own, found });
        }
        trust.0 = credentials.clone();
        Ok(())
    }

    fn revoke(&self, revoked: Arc<Revocations>) {
        self.listener.trust.write().unwrap_or_else(PoisonError::into_inner).1 = revoked;
    }

    fn release(&self) {
        let mut net = self.net.lock();
        if net.listeners.get(&self.listener.addr).is_some_and(|listener| Arc::ptr_eq(listener, &self.listener)) {
            net.listeners.remove(&self.listener.addr);
        }
    }
}
