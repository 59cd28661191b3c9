//! Draws a mix of calls and a partial fault from a seed, and counts the calls that fail, in virtual time.
//!
//! The limits in `main.rs` hold for exactly these scenarios.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::{ClientHost, Policy, Retry};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, HandlerError, ManagedConnection, PoolConfig, Router, request_fn,
};
use cluster_testkit::{TestCluster, Wire};
use cluster_types::{NodeId, Rng, Seed};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const WORK: Channel = Channel(1);

const MS: Duration = Duration::from_millis(1);

/// The client also calls before and after the fault.
const FAULT_TIME: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(18);
const LOAD_TIME: Duration = Duration::from_secs(22);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Scenario {
    seed: u64,
    pub(crate) servers: usize,
    pub(crate) capacity: Capacity,
    pub(crate) calls_per_s: u32,
    pub(crate) policy: Policy,
    /// Without it, the client uses `get_connection`.
    pub(crate) retry: Option<Retry>,
    pub(crate) timeout: Duration,
    pub(crate) write_percent: u64,
    /// The share of the writes that go to a hot key, and fail on every server by design. They are not counted.
    pub(crate) hot_percent: u64,
    pub(crate) leader: Option<Leader>,
    pub(crate) fault: Fault,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Capacity {
    /// Any number of requests at once, each of which takes this long.
    Ample(Duration),
    /// One request at a time. The calls use this share of all servers' time.
    UsedPercent(u32),
}

/// Writes prefer one server, with `get_connection_preferring`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leader {
    pub(crate) server: usize,
    /// Whether the other servers reject writes. Otherwise they serve them.
    pub(crate) is_required: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    /// How many servers have it, from the first one on.
    pub(crate) servers: usize,
    pub(crate) requests: Requests,
    pub(crate) symptom: Symptom,
}

/// The requests that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requests {
    Writes,
    Percent(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symptom {
    Fail,
    AreRejected,
    Hang,
    /// They take most of their timeout.
    AreSlow,
}

fn pick<T: Copy>(draws: &mut Rng, among: &[T]) -> T {
    among[draws.below(among.len() as u64) as usize]
}

impl Scenario {
    pub(crate) fn draw(seed: u64) -> Self {
        use Capacity::{Ample, UsedPercent};
        use Requests::{Percent, Writes};
        use Symptom::{AreRejected, AreSlow, Fail, Hang};
        let draws = &mut Seed::new(seed).derive("scenario", 0).stream();
        let servers = pick(draws, &[2, 3, 3, 3, 5]);
        let leader = Leader { server: pick(draws, &[0, servers - 1]), is_required: draws.below(3) > 0 };
        let leader = pick(draws, &[None, None, Some(leader)]);
        let capacities = [Ample(5 * MS), Ample(40 * MS), UsedPercent(40), UsedPercent(70)];
        Self {
            seed,
            servers,
            // A leader's writes alone could overload it.
            capacity: pick(draws, if leader.is_some() { &capacities[..2] } else { &capacities }),
            calls_per_s: pick(draws, &[20, 80, 150]),
            policy: pick(draws, &[Policy::PowerOfTwoChoices, Policy::PowerOfTwoChoices, Policy::RoundRobin]),
            retry: pick(draws, &[None, Some(Retry::WhenUnsent), Some(Retry::WhenUnsent), Some(Retry::Always)]),
            timeout: pick(draws, &[500, 1_000, 2_000]) * MS,
            write_percent: pick(draws, &[10, 33, 33, 60]),
            hot_percent: pick(draws, &[0, 0, 5, 50]),
            leader,
            fault: Fault {
                servers: pick(draws, &[0, 1, 1, 1, 1, servers - 1, servers, servers]),
                requests: pick(draws, &[Writes, Writes, Writes, Percent(3), Percent(10), Percent(40), Percent(100)]),
                symptom: pick(draws, &[Fail, Fail, Fail, AreRejected, Hang, AreSlow]),
            },
        }
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        Seed::new(0).derive(&format!("{self:?} {FAULT_TIME:?} {LOAD_TIME:?}"), 0).get() >> 32
    }

    pub(crate) fn failed_calls(self) -> u64 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(self.run())
    }

    async fn run(self) -> u64 {
        let (mut cluster, origin) = (TestCluster::new(Wire::memory()), Instant::now());
        let start = |server| cluster.node(&format!("s{server}"), self.router(server, origin), PoolConfig::new());
        let servers = Vec::from_iter((0..self.servers).map(start));
        let credentials = cluster.client_credentials("app");
        let (transport, spawner) = cluster.transport(&credentials);
        // The hosts are addresses, so the resolver is never asked.
        let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: self.seed };
        let config = ConnectionConfig::new(servers.iter().map(|server| server.addr.to_string()));
        let client = ConnectionManager::start_on(host, &credentials, config.with_policy(self.policy)).await.unwrap();
        let leader = self.leader.map(|leader| servers[leader.server].name().clone());
        let mut calls = JoinSet::new();
        for call in 0..LOAD_TIME.as_secs() as u32 * self.calls_per_s {
            sleep_until(origin + call * 1_000 * MS / self.calls_per_s).await;
            let (client, preferred) = (client.clone(), leader.clone().filter(|_| self.is_write(call)));
            calls.spawn(async move { !self.call(&client, preferred, call).await && !self.is_hot(call) });
        }
        calls.join_all().await.into_iter().map(u64::from).sum()
    }

    /// Returns whether the call has succeeded.
    async fn call(self, client: &ConnectionManager, preferred: Option<NodeId>, call: u32) -> bool {
        let attempt = |connection: Arc<ManagedConnection>| async move {
            connection.request(WORK, call.to_be_bytes().to_vec(), self.timeout).await
        };
        let connection = match (preferred, self.retry) {
            (Some(leader), _) => client.get_connection_preferring(&leader).await,
            (None, Some(retry)) => return client.execute_with_retry(retry, attempt).await.is_ok(),
            (None, None) => client.get_connection().await,
        };
        attempt(Arc::new(connection.unwrap())).await.is_ok()
    }

    fn router(self, server: usize, origin: Instant) -> Router {
        let (workers, service_time) = match self.capacity {
            Capacity::Ample(time) => (Semaphore::MAX_PERMITS, time),
            Capacity::UsedPercent(percent) => (1, 10 * percent * self.servers as u32 / self.calls_per_s * MS),
        };
        let workers = Arc::new(Semaphore::new(workers));
        let handler = request_fn(move |_, body: Bytes| {
            let (call, workers) = (u32::from_be_bytes(body[..].try_into().unwrap()), Arc::clone(&workers));
            async move {
                self.act_out_faults(server, call, origin.elapsed()).await?;
                let _worker = workers.acquire().await;
                sleep(service_time).await;
                Ok(Bytes::new())
            }
        });
        Router::builder().on_request(WORK, handler).open_to_clients(WORK).build().unwrap()
    }

    async fn act_out_faults(self, server: usize, call: u32, now: Duration) -> Result<(), HandlerError> {
        if self.is_write(call) && self.leader.is_some_and(|leader| leader.is_required && leader.server != server) {
            return Err(HandlerError::rejected("not the leader"));
        }
        if self.is_hot(call) {
            return Err(HandlerError::failed("the key is locked"));
        }
        let is_affected = match self.fault.requests {
            Requests::Writes => self.is_write(call),
            Requests::Percent(percent) => self.is_among(percent, "faults", server, call),
        };
        if is_affected && server < self.fault.servers && FAULT_TIME.contains(&now) {
            match self.fault.symptom {
                Symptom::Fail => return Err(HandlerError::failed("disk full")),
                Symptom::AreRejected => return Err(HandlerError::rejected("not now")),
                Symptom::Hang => std::future::pending().await,
                Symptom::AreSlow => sleep(self.timeout * 3 / 4).await,
            }
        }
        Ok(())
    }

    fn is_write(&self, call: u32) -> bool {
        self.is_among(self.write_percent, "writes", 0, call)
    }

    fn is_hot(&self, call: u32) -> bool {
        self.is_write(call) && self.is_among(self.hot_percent, "hot key", 0, call)
    }

    /// The draw depends on the call's number and not on the order of events, so each client meets the same calls.
    fn is_among(&self, percent: u64, purpose: &str, server: usize, call: u32) -> bool {
        Seed::new(self.seed).derive(purpose, server as u64).below(call.into(), 100) < percent
    }
}
