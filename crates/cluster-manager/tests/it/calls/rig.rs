//! Whole nodes with default settings in virtual time, and the handlers that the tests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Channel, Cluster, ClusterConfig, Context, MessageError, NodeId, message_fn, request_fn};
use cluster_pool::router::{MessageHandler, RequestHandler};
use cluster_testkit::{StackConfig, StackWorld};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(super) const S: Duration = Duration::from_secs(1);
pub(super) const MS: Duration = Duration::from_millis(1);

/// Served by every node: requests are echoed, and messages taken.
pub(super) const ECHO: Channel = Channel(100);
pub(super) const WORK: Channel = Channel(101);
pub(super) const OTHER: Channel = Channel(102);

pub(super) fn world() -> (StackWorld, [Cluster; 3]) {
    world_with(|_| {})
}

pub(super) fn world_with(configure: fn(&mut ClusterConfig)) -> (StackWorld, [Cluster; 3]) {
    let config = StackConfig { configure: Some(Arc::new(configure)), lifelines: true, ..Default::default() };
    let mut world = StackWorld::new(config, 1);
    world.start_cluster(3);
    world.run_for(10 * S);
    assert!(world.is_converged());
    let nodes = [0, 1, 2].map(|i| world.cluster(i).clone());
    for node in &nodes {
        node.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
        node.router().on_message(ECHO, Count::default().handler()).unwrap();
    }
    (world, nodes)
}

/// Runs a future, which must end within that much virtual time.
pub(super) fn within<T>(world: &mut StackWorld, limit: Duration, work: impl Future<Output = T>) -> T {
    world.block_on(async { tokio::time::timeout(limit, work).await }).expect("it is stuck")
}

#[derive(Debug, Clone, Default)]
pub(super) struct Count(Arc<AtomicUsize>);

impl Count {
    pub(super) fn add(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    /// Counts messages.
    pub(super) fn handler(&self) -> Arc<dyn MessageHandler> {
        let count = self.clone();
        message_fn(move |_, _| {
            count.add();
            async { Ok(()) }
        })
    }

    /// Counts requests as they begin, and answers each after that time.
    pub(super) fn answering_after(&self, delay: Duration) -> Arc<dyn RequestHandler> {
        let count = self.clone();
        request_fn(move |_, _| {
            count.add();
            async move {
                tokio::time::sleep(delay).await;
                Ok(Bytes::new())
            }
        })
    }
}

/// Each node passes a request on to the next, as many times as its first byte says.
pub(super) fn forward_in_a_ring(nodes: &[Cluster; 3], from_a_task: bool) {
    for (node, next) in ring(nodes) {
        let forward = request_fn(move |context: Context, body: Bytes| {
            let next = next.clone();
            async move {
                let Some(hops) = body[0].checked_sub(1) else { return Ok(Bytes::new()) };
                let node = Cluster::of(&context).unwrap();
                let timeout = context.time_left().unwrap();
                let ask = async move { node.request(&next, WORK, vec![hops; body.len()], timeout).await };
                let reply = if from_a_task { JoinSet::from_iter([ask]).join_all().await.remove(0) } else { ask.await };
                Ok(reply?.body)
            }
        });
        node.router().on_request(WORK, forward).unwrap();
    }
}

pub(super) fn ring(nodes: &[Cluster; 3]) -> impl Iterator<Item = (&Cluster, NodeId)> {
    nodes.iter().zip(nodes.iter().cycle().skip(1).map(|next| next.node().clone()))
}

/// Requests on [`WORK`] that begin on time, however the earlier ones fare.
#[derive(Debug, Default)]
pub(super) struct Load(JoinSet<Ended>);

#[derive(Debug)]
pub(super) struct Ended {
    pub(super) began: Duration,
    pub(super) took: Duration,
    pub(super) error: Option<MessageError>,
}

impl Load {
    pub(super) fn add(
        &mut self,
        from: &Cluster,
        to: &NodeId,
        body: &Bytes,
        count: u32,
        every: Duration,
        timeout: Duration,
    ) {
        for began in (0..count).map(|number| number * every) {
            let from = from.clone();
            let to = to.clone();
            let body = body.clone();
            self.0.spawn(async move {
                tokio::time::sleep(began).await;
                let start = Instant::now();
                let error = from.request(&to, WORK, body, timeout).await.err();
                Ended { began, took: start.elapsed(), error }
            });
        }
    }

    /// From each node to the next.
    pub(super) fn in_a_ring(
        world: &mut StackWorld,
        nodes: &[Cluster; 3],
        body: Vec<u8>,
        count: u32,
        every: Duration,
    ) -> Self {
        let body = Bytes::from(body);
        let mut load = Self::default();
        world
            .block_on(async { ring(nodes).for_each(|(node, next)| load.add(node, &next, &body, count, every, 5 * S)) });
        load
    }

    pub(super) fn failures(self, world: &mut StackWorld) -> Vec<Ended> {
        within(world, 100 * S, self.0.join_all()).into_iter().filter(|ended| ended.error.is_some()).collect()
    }
}

/// No packet passes for that long.
pub(super) fn hiccup(world: &mut StackWorld, span: Duration) {
    world.partition(&[0], &[1, 2]);
    world.partition(&[1], &[2]);
    world.run_for(span);
    world.heal();
}
