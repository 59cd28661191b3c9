//! Pools and peers with their steps in any order. Shuttle runs the real ones over memory, one step of one task at a
//! time, and chooses the next task at random. A step ends at an await and, within the pool, at each `crossing!()`,
//! where another thread could interfere on a machine with several cores. A failure prints its schedule; set
//! `SHUTTLE_RANDOM_SEED` to try other schedules than CI does.

mod peers;
mod pools;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_pool::identity::Validity;
use cluster_pool::pool::PoolEvent;
use cluster_pool::{Authority, ConnectionPool, Credentials, Hello, PoolConfig, Serving, Spawner, Transport};
use cluster_testkit::memory::{MemoryNet, MemoryTransport};
use cluster_transport::{LinkClass, Task};
use cluster_types::{Incarnation, Life, NodeId};
use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::sync::atomic::AtomicBool;
use tokio::sync::mpsc;

/// Longer than anything takes here, so that this timeout never expires.
const LONG: Duration = Duration::from_secs(100_000);

/// How far the clock advances in a step of its own.
const TICK: Duration = Duration::from_millis(10);

/// A schedule with more steps than this never ends. The longest that ended had a tenth of them.
const STEPS_MAX: usize = 200_000;

/// Runs a test in `orders` random orders, and in half as many orders with only three preemptions, which is what most
/// races need (Burckhardt et al., "A Randomized Scheduler with Probabilistic Guarantees of Finding Bugs", 2010).
fn in_any_order<F: Future<Output = ()>>(orders: usize, test: impl Fn(Stage) -> F + Clone + Send + Sync + 'static) {
    run(RandomScheduler::new_from_seed(14, orders), test.clone(), shuttle::FailurePersistence::Print);
    run(PctScheduler::new_from_seed(14, 3, orders / 2), test, shuttle::FailurePersistence::Print);
}

/// Whether the test fails in some order; used with planted bugs.
fn fails_in_some_order<F: Future<Output = ()>>(
    orders: usize,
    test: impl Fn(Stage) -> F + Clone + Send + Sync + 'static,
) -> bool {
    let all = || run(RandomScheduler::new_from_seed(14, orders), test, shuttle::FailurePersistence::None);
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(all)).is_err()
}

fn run<F: Future<Output = ()>>(
    scheduler: impl Scheduler + 'static,
    test: impl Fn(Stage) -> F + Send + Sync + 'static,
    failures: shuttle::FailurePersistence,
) {
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    config.failure_persistence = failures;
    config.max_steps = shuttle::MaxSteps::FailAfter(STEPS_MAX);
    // After a failure, this is dropped with the thread's other locals.
    let _crossings = cluster_sites::internal::at_crossings(let_others_run);
    let authority = Authority::generate("test".parse().unwrap(), 1_795_000_000).unwrap();
    let credentials =
        ["a", "b", "c"].map(|name| authority.issue(&name.parse().unwrap(), Validity::days(1_795_000_000, 30)).unwrap());
    let credentials = Arc::new(credentials);
    shuttle::Runner::new(scheduler, config).run(move || {
        let clock = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let clock = Arc::new(clock);
        let _entered = clock.enter();
        drop(shuttle::future::spawn(pass_time(Arc::clone(&clock))));
        shuttle::future::block_on(test(Stage { net: MemoryNet::new(), credentials: Arc::clone(&credentials) }));
        assert_eq!(cluster_sites::internal::take_broken_here(), [], "what holds always");
    });
}

/// A step without any effect, after which another task may run.
fn let_others_run() {
    if shuttle::current::try_get_current_task().is_some() {
        AtomicBool::new(false).load(shuttle::sync::atomic::Ordering::SeqCst);
    }
}

/// Advances time whenever this task runs, and so wakes tasks that wait for a timer.
async fn pass_time(clock: Arc<tokio::runtime::Runtime>) {
    loop {
        clock.block_on(tokio::time::advance(TICK));
        shuttle::future::yield_now().await;
    }
}

/// Waits until `state` holds. If it never does, the schedule exceeds its limit of steps.
async fn until(mut state: impl FnMut() -> bool) {
    while !state() {
        shuttle::future::yield_now().await;
    }
}

/// Lets other tasks run a few times.
async fn dawdle(turns: usize) {
    for _ in 0..turns {
        shuttle::future::yield_now().await;
    }
}

#[derive(Debug)]
struct Shuttled;

impl Spawner for Shuttled {
    fn spawn(&self, task: Task) {
        drop(shuttle::future::spawn(task));
    }
}

/// The network and the credentials of the nodes in one order.
struct Stage {
    net: MemoryNet,
    credentials: Arc<[Credentials; 3]>,
}

/// A node with a pool.
struct Node {
    pool: ConnectionPool,
    transport: Arc<MemoryTransport>,
    name: NodeId,
    addr: SocketAddr,
    /// Kept alive but never read: without control links there are no events.
    _events: mpsc::Receiver<PoolEvent>,
}

impl Stage {
    /// The settings of a pool that gives up dials before the schedule gets long.
    fn config() -> PoolConfig {
        let mut config = PoolConfig::default();
        config.dial_timeout = Duration::from_millis(500);
        config
    }

    /// Starts the node with the given number.
    fn node(&self, number: usize, config: PoolConfig, serving: Serving) -> Node {
        let credentials = &self.credentials[number];
        let transport = Arc::new(self.net.transport(credentials));
        let (name, addr) = (credentials.name().clone(), transport.local_addr());
        let hello = Hello::of(credentials.identity(), Life::new(1, 1), Incarnation::from_raw(1), addr);
        let spawner = Arc::new(Shuttled);
        let (pool, events) = ConnectionPool::start_on(spawner, Arc::clone(&transport) as _, hello, config, serving);
        Node { pool, transport, name, addr, _events: events }
    }
}

impl Node {
    /// Closes the link to another node, if there is one.
    fn cut(&self, other: &NodeId) {
        if let Some(link) = self.pool.current(LinkClass::Data, other) {
            link.close(cluster_transport::CloseCode::DONE);
        }
    }

    /// The number of places in use, of established links, and of links that have not ended.
    fn totals(&self) -> [usize; 3] {
        let stats = self.pool.stats();
        [stats.places, stats.total.connected, self.pool.open_links(LinkClass::Data)]
    }

    /// Closes the pool and checks that nothing is left.
    async fn end(&self) {
        assert!(self.pool.close(LONG).await, "everything ends by itself");
        assert_eq!(self.totals(), [0, 0, 0], "places, links, links that have not ended");
    }
}
