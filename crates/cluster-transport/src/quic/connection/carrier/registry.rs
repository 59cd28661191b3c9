//! What the carriers of one transport share: the network, their limit, and the links that a TCP connection may be for.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use std::{fmt, io};

use cluster_types::internal::sync::Mutex;
use quinn::Runtime;
use rustls::crypto::CryptoProvider;
use rustls::quic::Algorithm;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Carrier;
use super::greeting::{self, Greeting};
use super::secrets::{self, LinkId, Secrets};
use super::socket::{CarrierNetwork, CarrierSocket};
use crate::quic::connection::credit::{Reporter, Signal};
use crate::quic::descriptors;
use crate::quic::tasks::Tasks;

/// TCP connections of carriers at once, dialled or accepted. Each takes a file descriptor and some megabytes.
const CARRIERS_MAX: usize = 128;

/// Connections whose greeting has not been checked yet. Anyone can make those, so they have a limit of their own.
const GREETINGS_MAX: usize = 32;

/// How long connecting and greeting may take. No call waits for them.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(in crate::quic) struct Carriers {
    pub(super) tasks: Arc<Tasks>,
    cipher: Option<&'static dyn Algorithm>,
    /// Not set if carriers are turned off.
    network: OnceLock<Arc<dyn CarrierNetwork>>,
    is_listening: AtomicBool,
    room: Arc<Semaphore>,
    greetings: Arc<Semaphore>,
    /// The links that this side has accepted.
    accepted: Mutex<BTreeMap<LinkId, Weak<Carrier>>>,
}

impl fmt::Debug for Carriers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Carriers")
    }
}

impl Carriers {
    pub(in crate::quic) fn new(tasks: &Arc<Tasks>, provider: &CryptoProvider) -> Self {
        Self {
            tasks: Arc::clone(tasks),
            cipher: secrets::cipher_of(provider),
            network: OnceLock::new(),
            is_listening: AtomicBool::new(false),
            room: Arc::new(Semaphore::new(descriptors::allowance(CARRIERS_MAX))),
            greetings: Arc::new(Semaphore::new(descriptors::allowance(GREETINGS_MAX))),
            accepted: Mutex::default(),
        }
    }

    /// Only the first network counts.
    pub(in crate::quic) fn dial_over(&self, network: Arc<dyn CarrierNetwork>) {
        self.network.get_or_init(|| network);
    }

    pub(in crate::quic) fn note_listening(&self) {
        self.is_listening.store(true, Ordering::Relaxed);
    }

    /// Offers the peer of a new link a carrier, if this side can have one. `dialled` is `None` for an accepted link.
    pub(in crate::quic::connection) fn offer(
        self: &Arc<Self>,
        connection: &quinn::Connection,
        dialled: Option<SocketAddr>,
        reporter: &Arc<Reporter>,
        stream_window: u64,
    ) -> Option<Arc<Carrier>> {
        if self.network.get().is_none() || dialled.is_none() && !self.is_listening.load(Ordering::Relaxed) {
            return None;
        }
        let secrets = Secrets::of(connection, self.cipher?);
        let carrier = Arc::new(Carrier::new(self, secrets, dialled, reporter, stream_window));
        if dialled.is_none() {
            let link = carrier.secrets.link_id();
            self.accepted.lock().insert(link, Arc::downgrade(&carrier));
        }
        reporter.signal(Signal::Offer);
        Some(carrier)
    }

    pub(super) fn forget(&self, secrets: &Secrets) {
        if secrets.connection().side().is_server() {
            let link = secrets.link_id();
            self.accepted.lock().remove(&link);
        }
    }

    pub(super) fn take_room(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.room).try_acquire_owned().ok()
    }

    async fn in_time<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.tasks.sleep(TIMEOUT) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    pub(super) async fn dial(
        &self,
        secrets: &Secrets,
        addr: SocketAddr,
        attempt: u64,
    ) -> io::Result<Box<dyn CarrierSocket>> {
        let network = self.network.get().ok_or(io::ErrorKind::Unsupported)?;
        self.in_time(async {
            let mut socket = network.connect(addr).await?;
            greeting::greet(&mut *socket, secrets, attempt).await?;
            Ok(socket)
        })
        .await
    }

    /// Gives a new connection to the link that its greeting names, or closes it.
    pub(in crate::quic) fn accept(self: &Arc<Self>, socket: Box<dyn CarrierSocket>) {
        let Ok(greeting) = Arc::clone(&self.greetings).try_acquire_owned() else {
            return tracing::debug!("a carrier was refused, because too many others are being set up");
        };
        let all = Arc::clone(self);
        self.tasks.spawn(Box::pin(async move {
            let _greeting = greeting;
            if let Err(error) = all.in_time(all.hand_over(socket)).await {
                tracing::debug!(%error, "a carrier was refused");
            }
        }));
    }

    async fn hand_over(self: &Arc<Self>, mut socket: Box<dyn CarrierSocket>) -> io::Result<()> {
        let greeting = Greeting::read(&mut *socket).await?;
        let carrier = self.accepted.lock().get(&greeting.link).and_then(Weak::upgrade);
        let carrier = carrier.ok_or_else(|| io::Error::other("it names no link of this node"))?;
        let answer = greeting.answer(&*socket, &carrier.secrets)?;
        let room = self.take_room().ok_or_else(|| io::Error::other("this node has as many carriers as it may"))?;
        let all = Arc::clone(self);
        carrier.adopt(greeting.attempt, room, async move {
            all.in_time(socket.write_all(&answer)).await?;
            Ok(socket)
        });
        Ok(())
    }
}
