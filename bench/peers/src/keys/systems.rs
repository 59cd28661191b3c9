//! Our nodes and chitchat's behind one interface. Nodes are numbered from 0, and join through the first.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport, UdpTransport};
use chitchat::{ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, ProtocolVersion, spawn_chitchat};
use cluster_manager::keys::KeyBatch;
use cluster_manager::pool::transport::LinkClass;
use cluster_manager::{Authority, Cluster, ClusterConfig, Profile};

const ANY_PORT: &str = "127.0.0.1:0";

#[async_trait(?Send)]
pub(super) trait System {
    async fn add(&mut self);
    /// The live members that a node knows, itself included.
    async fn members(&self, node: usize) -> usize;
    async fn set(&self, node: usize, pairs: Vec<(String, String)>);
    async fn has(&self, node: usize, writer: usize, key: &str, value: &str) -> bool;
    /// The keys that a node holds, its own included.
    async fn count(&self, node: usize) -> usize;
    /// The UDP payload that all nodes have sent.
    fn sent(&self) -> u64;
    async fn stop(&mut self);
}

pub(super) struct Ours(Authority, Vec<Cluster>);

impl Ours {
    pub(super) fn new() -> Self {
        Self(Cluster::local_authority("bench").expect("an authority"), Vec::new())
    }
}

#[async_trait(?Send)]
impl System for Ours {
    async fn add(&mut self) {
        let node = Cluster::local(&format!("n{}", self.1.len()), &self.0)
            .configure(|config| *config = ClusterConfig::new(Profile::Lan));
        let node = node.bind(ANY_PORT.parse().expect("an address")).start().await.expect("it starts");
        if let Some(seed) = self.1.first() {
            node.join([seed.local_addr()]).await.expect("it joins");
        }
        self.1.push(node);
    }

    async fn members(&self, node: usize) -> usize {
        self.1[node].live_members().len()
    }

    async fn set(&self, node: usize, pairs: Vec<(String, String)>) {
        let batch = pairs.iter().fold(KeyBatch::new(), |batch, (key, value)| batch.set(key, value));
        if !pairs.is_empty() {
            self.1[node].keys().apply(batch).expect("within the limits");
        }
    }

    async fn has(&self, node: usize, writer: usize, key: &str, value: &str) -> bool {
        self.1[node].keys().get(self.1[writer].node(), key).is_some_and(|held| held == value)
    }

    async fn count(&self, node: usize) -> usize {
        let keys = self.1[node].keys();
        self.1.iter().filter_map(|writer| keys.of(writer.node())).map(|keys| keys.scan("").count()).sum()
    }

    fn sent(&self) -> u64 {
        self.1.iter().flat_map(|node| node.links().of_class(LinkClass::Control)).map(|link| link.bytes().0).sum()
    }

    async fn stop(&mut self) {
        futures_util::future::join_all(self.1.iter().map(|node| node.shutdown(Duration::from_secs(5)))).await;
    }
}

pub(super) struct Chitchat {
    interval: Duration,
    nodes: Vec<ChitchatHandle>,
    sent: Arc<AtomicU64>,
}

impl Chitchat {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, nodes: Vec::new(), sent: Arc::default() }
    }
}

#[async_trait(?Send)]
impl System for Chitchat {
    async fn add(&mut self) {
        // It must know its port before it binds.
        let addr = UdpSocket::bind(ANY_PORT).and_then(|socket| socket.local_addr()).expect("a free port");
        let seed = self.nodes.first().map(|seed| seed.chitchat_id().gossip_advertise_addr.to_string());
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(format!("n{}", self.nodes.len()), 0, addr),
            cluster_id: "bench".to_owned(),
            gossip_interval: self.interval,
            listen_addr: addr,
            seed_nodes: seed.into_iter().collect(),
            failure_detector_config: Default::default(),
            marked_for_deletion_grace_period: Duration::from_secs(900),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        let transport = Counted(UdpTransport, Arc::clone(&self.sent));
        self.nodes.push(spawn_chitchat(config, Vec::new(), &transport).await.expect("it starts"));
    }

    async fn members(&self, node: usize) -> usize {
        self.nodes[node].with_chitchat(|node| node.live_nodes().count()).await
    }

    async fn set(&self, node: usize, pairs: Vec<(String, String)>) {
        let node = self.nodes[node].chitchat();
        let mut node = node.lock().await;
        pairs.iter().for_each(|(key, value)| node.self_node_state().set(key, value));
    }

    async fn has(&self, node: usize, writer: usize, key: &str, value: &str) -> bool {
        let writer = self.nodes[writer].chitchat_id();
        self.nodes[node].with_chitchat(|node| node.node_state(writer).and_then(|of| of.get(key)) == Some(value)).await
    }

    async fn count(&self, node: usize) -> usize {
        self.nodes[node].with_chitchat(|node| node.node_states().values().map(|of| of.num_key_values()).sum()).await
    }

    fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    async fn stop(&mut self) {
        self.nodes.drain(..).for_each(|node| node.abort());
    }
}

/// A transport or a socket of chitchat that counts the bytes that it sends.
struct Counted<T>(T, Arc<AtomicU64>);

#[async_trait]
impl Transport for Counted<UdpTransport> {
    async fn open(&self, addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(Counted(self.0.open(addr).await?, Arc::clone(&self.1))))
    }
}

#[async_trait]
impl Socket for Counted<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let outcome = self.0.send(to, envelope).await?;
        self.1.fetch_add(outcome.num_bytes_sent as u64, Ordering::Relaxed);
        Ok(outcome)
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.0.recv().await
    }
}
