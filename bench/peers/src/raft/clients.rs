//! The writing clients, and how long each write takes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_manager::pool::identity::Role;
use cluster_manager::pool::{ConnectionConfig, ConnectionManager};
use cluster_manager::{Credentials, Pki};
use raft_kv::change::{Change, Ticket, Write};
use raft_kv::client::Client;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::group::{Between, Group};
use super::node::name;
use super::over_tonic;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The delay before a client that has found no leader tries again.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) enum Clients {
    Links(Client),
    Tonic { channels: Vec<Channel>, leader: AtomicUsize, writes: AtomicU64 },
}

impl Clients {
    pub(super) async fn of(group: &Group) -> Self {
        let clients = match group.between {
            Between::Links => Self::Links(client(group.dir.path(), &group.addrs).await),
            Between::Tonic => Self::Tonic {
                channels: group
                    .addrs
                    .iter()
                    .map(|addr| over_tonic::channel(group.dir.path(), addr.ip(), *addr))
                    .collect(),
                leader: AtomicUsize::new(0),
                writes: AtomicU64::new(0),
            },
        };
        clients.put(0, "first".to_owned(), Bytes::new()).await;
        clients
    }

    /// Returns once the value has been written.
    async fn put(&self, writer: u64, key: String, value: Bytes) {
        let change = Change::Put(key, value);
        let (channels, leader, writes) = match self {
            Self::Links(client) => {
                client.change(change).await.expect("written");
                return;
            }
            Self::Tonic { channels, leader, writes } => (channels, leader, writes),
        };
        let ticket = Ticket { client: writer + 1, number: 1 + writes.fetch_add(1, Ordering::Relaxed) };
        let write = Write { ticket, change };
        loop {
            let place = leader.load(Ordering::Relaxed);
            let elsewhere = match over_tonic::write(&channels[place], &write).await {
                Ok(Ok(_outcome)) => return,
                Ok(Err(elsewhere)) => elsewhere,
                Err(_unavailable) => None,
            };
            let known = (0..channels.len()).find(|place| elsewhere == Some((&name(*place)).into()));
            leader.store(known.unwrap_or((place + 1) % channels.len()), Ordering::Relaxed);
            if known.is_none() {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Runs `clients` clients for `span`; each writes one value after the other. Returns how long each write took.
    pub(super) async fn write(self: &Arc<Self>, clients: u64, span: Duration) -> Vec<Duration> {
        let (mut writers, began) = (JoinSet::new(), Instant::now());
        for writer in 0..clients {
            let clients = Arc::clone(self);
            writers.spawn(async move {
                let mut took = Vec::new();
                while began.elapsed() < span {
                    let (key, asked) = (format!("{writer}/{}", took.len() % 100), Instant::now());
                    clients.put(writer, key, Bytes::from_static(&[b'x'; 100])).await;
                    took.push(asked.elapsed());
                }
                took
            });
        }
        writers.join_all().await.concat()
    }
}

/// A client of the store itself.
pub(crate) fn credentials(dir: &std::path::Path) -> Credentials {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let role = Role::Client("bench".parse().expect("a name"));
    Pki::new(dir.join("pki")).load_or_issue(role, now).expect("credentials")
}

pub(super) async fn client(dir: &std::path::Path, addrs: &[std::net::SocketAddr]) -> Client {
    let config = ConnectionConfig::new(addrs.iter().map(ToString::to_string));
    let connections = ConnectionManager::start(&credentials(dir), config).await.expect("a client");
    let drawn = AtomicU64::new(1);
    Client::new(connections, TIMEOUT, move || drawn.fetch_add(1, Ordering::Relaxed))
}

/// The value below which this many per hundred lie.
pub(super) fn quantile(took: &mut [Duration], hundredths: usize) -> Duration {
    took.sort_unstable();
    took.get(took.len() * hundredths / 100).copied().unwrap_or_default()
}
