//! What has become of each call, and the invariants over that record.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use cluster_pool::Fate;
use cluster_pool::client::Retry;
use tokio::time::Instant;

use super::plan::{CALL_MAX, Fault, Kind, Plan, SECOND, SERVICE_TIME};

pub(super) const UPKEEP: &str = "no call waits long while a sound server is connected";
pub(super) const SHARE: &str = "a sound server gets its share";
pub(super) const GOODPUT: &str = "goodput returns";
pub(super) const AVOIDANCE: &str = "a failing server gets few calls while the others have room";
pub(super) const NAMES: &str = "a connection has its server's name and address";

type Check = fn(&History<'_>) -> Result<(), String>;

pub(super) const INVARIANTS: [(&str, Check); 8] = [
    (UPKEEP, upkeep),
    (SHARE, share),
    (GOODPUT, goodput),
    (AVOIDANCE, avoidance),
    (NAMES, names),
    ("dials are bounded", dials),
    ("retries are bounded", retries),
    ("only Retry::Always repeats an effect", effects),
];

/// What `get_connection` promises, and a tick of the timer.
const WAIT_MAX: Duration = Duration::from_millis(251);

/// A server's name and address.
pub(super) type Place = (String, SocketAddr);

#[derive(Debug, Default)]
pub(super) struct Call {
    pub(super) client: usize,
    pub(super) began: Duration,
    /// The servers to which its client then had a link.
    pub(super) linked: Vec<usize>,
    /// Whether its caller gives up before any server could answer.
    pub(super) is_cancelled: bool,
    /// Until its first connection, or its end.
    pub(super) waited: Option<Duration>,
    /// Those that had a connection.
    pub(super) attempts: u32,
    pub(super) effects: u32,
    /// The attempts that a handler has failed or rejected.
    pub(super) errors: u32,
    /// What the connection of the last attempt said of its server, and what the server that answered it said.
    pub(super) called: Option<Place>,
    pub(super) answered_by: Option<Place>,
    /// The server that has answered. There is no result if the caller gave up.
    pub(super) result: Option<Result<usize, Fate>>,
}

pub(super) struct Ledger {
    pub(super) plan: Plan,
    /// Set by the first client, which starts with the world.
    origin: OnceLock<Instant>,
    calls: Mutex<Vec<Call>>,
    dials: Mutex<BTreeMap<usize, u64>>,
}

impl Ledger {
    pub(super) fn new(plan: Plan) -> Self {
        Self { plan, origin: OnceLock::new(), calls: Mutex::default(), dials: Mutex::default() }
    }

    pub(super) fn now(&self) -> Duration {
        self.origin.get_or_init(Instant::now).elapsed()
    }

    pub(super) async fn sleep_until(&self, time: Duration) {
        tokio::time::sleep(time.saturating_sub(self.now())).await;
    }

    pub(super) fn begin(&self, call: Call) -> usize {
        let mut calls = self.calls.lock().unwrap();
        calls.push(call);
        calls.len() - 1
    }

    pub(super) fn note(&self, id: usize, change: impl FnOnce(&mut Call)) {
        change(&mut self.calls.lock().unwrap()[id]);
    }

    pub(super) fn end_wait(&self, id: usize) {
        self.note(id, |call| call.waited = call.waited.or(Some(self.now() - call.began)));
    }

    pub(super) fn note_dials(&self, client: usize, dials: u64) {
        self.dials.lock().unwrap().insert(client, dials);
    }

    /// Checks each client that has ended. The simulation reports one that has not.
    pub(super) fn check(&self, check: Check) -> Result<(), String> {
        let (plan, all) = (&self.plan, self.calls.lock().unwrap());
        self.dials.lock().unwrap().iter().try_for_each(|(&client, &dials)| {
            let calls = all.iter().filter(|call| call.client == client).collect();
            check(&History { plan, client, calls, dials })
                .map_err(|what| format!("{what}, for {:?} under {:?}", plan.clients[client], plan.faults))
        })
    }
}

/// What one client has done.
pub(super) struct History<'a> {
    plan: &'a Plan,
    client: usize,
    calls: Vec<&'a Call>,
    dials: u64,
}

impl History<'_> {
    /// The number of calls after the recovery, and how many of them each server has answered.
    fn recovered(&self) -> (usize, Vec<usize>) {
        let judged = self.plan.judged();
        let calls = || self.calls.iter().filter(|call| judged.contains(&call.began) && !call.is_cancelled);
        let answered = |server| calls().filter(|call| call.result == Some(Ok(server))).count();
        (calls().count(), (0..self.plan.servers).map(answered).collect())
    }

    fn no_call(&self, is_wrong: impl Fn(&Call) -> bool) -> Result<(), String> {
        self.calls.iter().find(|call| is_wrong(call)).map_or(Ok(()), |call| Err(format!("{call:?}")))
    }
}

fn upkeep(history: &History<'_>) -> Result<(), String> {
    history.no_call(|call| {
        // A link that a fault has doomed ends within 7 s.
        let is_near =
            |Fault { during, .. }: &Fault| (during.start - WAIT_MAX..during.end + 7 * SECOND).contains(&call.began);
        call.waited > Some(WAIT_MAX) && call.linked.iter().any(|server| !history.plan.faults_of(*server).any(is_near))
    })
}

/// An even share of the busy client is about 80 calls or more, so chance does not halve it.
fn share(history: &History<'_>) -> Result<(), String> {
    let (calls, answered) = history.recovered();
    let is_starved = history.client == 0 && answered.iter().any(|share| 2 * share * answered.len() < calls);
    if is_starved { Err(format!("the servers answered {answered:?} of {calls} calls")) } else { Ok(()) }
}

fn goodput(history: &History<'_>) -> Result<(), String> {
    let (calls, answered) = history.recovered();
    let answered: usize = answered.iter().sum();
    if 100 * answered < 95 * calls { Err(format!("{answered} of {calls} calls succeeded")) } else { Ok(()) }
}

/// It takes 16 errors to tell a server from the others, and the shortest avoidance lasts a second. The others have room
/// if the busy client would use at most two thirds of their capacity.
fn avoidance(history: &History<'_>) -> Result<(), String> {
    let plan = history.plan;
    let [Fault { servers, during, .. }] = &plan.faults[..] else { return Ok(()) };
    let has_room = 3 * SERVICE_TIME <= 2 * (plan.servers - servers.len()) as u32 * plan.clients[0].pause;
    let errors: u32 = history.calls.iter().map(|call| call.errors).sum();
    let max = 16 + (during.end - during.start).as_secs() as u32;
    if has_room && errors > max { Err(format!("{errors} errors, of {max} allowed")) } else { Ok(()) }
}

fn names(history: &History<'_>) -> Result<(), String> {
    history.no_call(|call| call.answered_by.is_some() && call.answered_by != call.called)
}

fn dials(history: &History<'_>) -> Result<(), String> {
    let plan = history.plan;
    let can_lose_all = plan.faults.iter().map(|fault| fault.servers.len()).sum::<usize>() == plan.servers;
    // The back-off reaches 1.5 s after five pauses. Without another host, it ends at 250 ms.
    let pause_ms = if can_lose_all { 250 } else { 1_500 };
    let allowed = |Fault { kind, servers, during }: &Fault| match kind {
        Kind::CutOff | Kind::Stuck | Kind::Slow | Kind::Fails | Kind::Rejects => 0,
        Kind::FailsWrites | Kind::FailsOneIn(_) => 0,
        _ => servers.len() as u64 * (7 + (during.end - during.start).as_millis() as u64 / pause_ms),
    };
    let max = plan.servers as u64 + plan.faults.iter().map(allowed).sum::<u64>();
    if history.dials > max { Err(format!("{} dials, of {max} allowed", history.dials)) } else { Ok(()) }
}

fn retries(history: &History<'_>) -> Result<(), String> {
    history.no_call(|call| call.attempts > 4)?;
    let Some(budget) = history.plan.clients[history.client].budget else { return Ok(()) };
    let seconds = (history.plan.judged().end + CALL_MAX).as_secs() as u32;
    let max = budget.burst + budget.percent * history.calls.len() as u32 / 100 + budget.per_second * seconds;
    let retries: u32 = history.calls.iter().map(|call| call.attempts.saturating_sub(1)).sum();
    if retries > max { Err(format!("{retries} retries, of {max} allowed")) } else { Ok(()) }
}

fn effects(history: &History<'_>) -> Result<(), String> {
    let may_repeat = history.plan.clients[history.client].retry == Some(Retry::Always);
    history.no_call(|call| !may_repeat && call.effects > u32::from(call.result != Some(Err(Fate::NotSent))))
}
