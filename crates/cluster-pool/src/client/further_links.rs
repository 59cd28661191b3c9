//! Further connections to a server, for the streams that find its first connection full.
//!
//! They carry only streams to handlers, and the table of hosts does not know of them. So one that is refused says
//! nothing about its host, and the stream goes on waiting for any connection that it has. As elsewhere in the client,
//! only a waiting call begins a dial.
//!
//! The streams that wait for one server form one queue. A task serves it, and alone waits for the links. So a change
//! wakes nobody else, and a stream that is no longer polled holds up no other.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId};
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::config::ConnectionConfig;
use crate::link::{Link, StreamPermit};
use crate::pool::{Lease, PoolError, WeakPool};

/// The pause after a failed dial doubles from the first of these to the second. The usual cause lasts: the server has
/// all the connections that it allows this client's name.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A server's name, and its life.
type Process = (NodeId, Life);

/// A stream that may be opened on this link.
type Free = (Link, StreamPermit);

type Spawn = dyn Fn(BoxFuture<'static, ()>) + Send + Sync;

#[derive(Debug)]
pub(super) struct FurtherLinks {
    pool: WeakPool,
    links_max: usize,
    idle_timeout: Duration,
    servers: Mutex<BTreeMap<Process, Server>>,
    /// One for each process for which a task runs, with an entry for each call that has come to wait.
    queues: Mutex<BTreeMap<Process, VecDeque<oneshot::Sender<Free>>>>,
    /// Notified when a dial or a link has ended.
    changed: Notify,
}

#[derive(Debug)]
struct Server {
    links: Vec<Link>,
    dial: Dial,
    pause: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dial {
    Allowed,
    Running,
    PausedUntil(Instant),
}

impl Server {
    /// Whether there is anything to remember. A pause is kept for the longest one, so that it can double.
    fn is_in_use(&self) -> bool {
        match self.dial {
            Dial::Running => true,
            Dial::PausedUntil(until) if until.elapsed() < PAUSES.1 => true,
            Dial::Allowed | Dial::PausedUntil(_) => self.links.iter().any(Link::is_usable),
        }
    }
}

impl FurtherLinks {
    /// `None` if the settings allow none.
    pub(super) fn new(config: &ConnectionConfig, pool: WeakPool) -> Option<Arc<Self>> {
        (config.connections_per_host > 1).then(|| {
            Arc::new(Self {
                pool,
                links_max: config.connections_per_host - 1,
                idle_timeout: config.pool.idle_timeout,
                servers: Mutex::default(),
                queues: Mutex::default(),
                changed: Notify::new(),
            })
        })
    }

    /// Waits for a free stream on a further link to the process of `first`: first come, first served.
    pub(super) async fn free_stream(
        self: &Arc<Self>,
        spawn: impl Fn(BoxFuture<'static, ()>) + Clone + Send + Sync + 'static,
        first: &Link,
        addr: SocketAddr,
    ) -> Free {
        let process = (first.node().clone(), first.life());
        let is_awaited = self.queues.lock().contains_key(&process);
        if !is_awaited && let Some(free) = first_free(&self.usable_links(&process)) {
            return free;
        }
        let (give, given) = oneshot::channel();
        if self.enqueue(&process, give) {
            let (further, spawn_dial) = (Arc::clone(self), spawn.clone());
            spawn(async move { further.serve_queue(&spawn_dial, &process, addr).await }.boxed());
        }
        match given.await {
            Ok(free) => free,
            // The client is closing, which ends the caller's wait for the first link.
            Err(_dropped) => std::future::pending().await,
        }
    }

    /// Returns whether the queue is new, and so needs a task.
    fn enqueue(&self, process: &Process, waiter: oneshot::Sender<Free>) -> bool {
        let mut queues = self.queues.lock();
        let is_new = !queues.contains_key(process);
        let queue = queues.entry(process.clone()).or_default();
        if queue.len() == queue.capacity() {
            // Calls that have given up must not pile up behind one that waits for long.
            queue.retain(|waiter| !waiter.is_closed());
            queue.reserve(queue.len());
        }
        queue.push_back(waiter);
        is_new
    }

    /// Removes the queue if it is empty.
    fn dequeue(&self, process: &Process) -> Option<oneshot::Sender<Free>> {
        let mut queues = self.queues.lock();
        let next = queues.get_mut(process)?.pop_front();
        if next.is_none() {
            queues.remove(process);
        }
        next
    }

    async fn serve_queue(self: &Arc<Self>, spawn: &Spawn, process: &Process, addr: SocketAddr) {
        while let Some(mut waiter) = self.dequeue(process) {
            tokio::select! {
                biased;
                () = waiter.closed() => {}
                // If the call has gone just now, its stream is free again.
                free = self.next_free(spawn, process, addr) => drop(waiter.send(free)),
            }
        }
    }

    fn usable_links(&self, process: &Process) -> Vec<Link> {
        let mut links = self.servers.lock().get(process).map(|server| server.links.clone()).unwrap_or_default();
        links.retain(Link::is_usable);
        links
    }

    async fn next_free(self: &Arc<Self>, spawn: &Spawn, process: &Process, addr: SocketAddr) -> Free {
        loop {
            let changed = self.changed.notified();
            let links = self.usable_links(process);
            if let Some(free) = first_free(&links) {
                return free;
            }
            let next_dial = self.dial_if_allowed(spawn, process, addr);
            let mut permits: FuturesUnordered<_> =
                links.iter().map(|link| link.stream_permit().map(move |permit| (link, permit))).collect();
            tokio::select! {
                biased;
                Some((link, permit)) = permits.next() => {
                    if let Ok(Some(permit)) = permit && link.is_usable() {
                        return (link.clone(), permit);
                    }
                }
                () = changed => {}
                Some(()) = OptionFuture::from(next_dial.map(tokio::time::sleep_until)) => {}
            }
        }
    }

    /// Returns when a dial will be allowed, if only a pause prevents it.
    fn dial_if_allowed(self: &Arc<Self>, spawn: &Spawn, process: &Process, addr: SocketAddr) -> Option<Instant> {
        let mut servers = self.servers.lock();
        servers.retain(|_, server| server.is_in_use());
        let unused = || Server { links: Vec::new(), dial: Dial::Allowed, pause: PAUSES.0 };
        let server = servers.entry(process.clone()).or_insert_with(unused);
        server.links.retain(Link::is_usable);
        match server.dial {
            Dial::PausedUntil(until) if Instant::now() < until => return Some(until),
            Dial::Running => return None,
            _ if server.links.len() >= self.links_max => return None,
            _ => server.dial = Dial::Running,
        }
        drop(servers);
        spawn(dial_and_keep(Arc::clone(self), process.clone(), addr).boxed());
        None
    }

    fn note_dialled(&self, process: &Process, link: Option<&Link>) {
        if let Some(server) = self.servers.lock().get_mut(process) {
            server.links.extend(link.cloned());
            (server.dial, server.pause) = match link {
                Some(_) => (Dial::Allowed, PAUSES.0),
                None => (Dial::PausedUntil(Instant::now() + server.pause), PAUSES.1.min(2 * server.pause)),
            };
        }
        self.changed.notify_waiters();
    }

    /// Returns once no stream has been open on the link for the idle timeout.
    async fn wait_unused(&self, link: &Link) {
        loop {
            link.wait_idle().await;
            let (opened, _) = link.streams();
            tokio::time::sleep(self.idle_timeout).await;
            if link.streams().0 == opened {
                return;
            }
        }
    }
}

/// Takes from the earliest link that has one, so that later ones can become idle.
fn first_free(links: &[Link]) -> Option<Free> {
    links.iter().find_map(|link| link.try_stream_permit().map(|permit| (link.clone(), permit)))
}

/// The link winds down when this drops its lease.
async fn dial_and_keep(further: Arc<FurtherLinks>, process: Process, addr: SocketAddr) {
    let (node, life) = &process;
    let dialled = match further.pool.upgrade() {
        Some(pool) => pool.open_new(node, addr).await,
        None => Err(PoolError::Closing),
    };
    if let Err(error) = &dialled {
        let error = cluster_identity::internal::display_chain(error);
        tracing::warn!(target: "cluster_pool::client", peer = %node, %error, "a further connection cannot be opened, so new streams and gRPC calls wait for those that are open");
    }
    let lease = dialled.ok().filter(|lease| lease.life() == *life);
    further.note_dialled(&process, lease.as_ref().map(Lease::link));
    let Some(lease) = lease else { return };
    tokio::select! {
        biased;
        _error = lease.closed() => {}
        () = lease.winding_down() => {}
        () = further.wait_unused(&lease) => {}
    }
    drop(lease);
    further.servers.lock().values_mut().for_each(|server| server.links.retain(Link::is_usable));
    further.changed.notify_waiters();
}
