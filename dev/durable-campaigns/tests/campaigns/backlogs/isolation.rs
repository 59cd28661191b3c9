//! Whatever other keys do, a light key's requests and messages keep to the bounds that `Settings` documents.

use std::sync::atomic::Ordering;
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::store::Tables;
use cluster_durable::{DurableError, Entity as _};
use cluster_manager::types::Rng;
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};

use super::process::{Keys, Neighbours, Order};
use super::{MS, Trial};

pub(super) const LIGHT_REQUEST: &str = "a light key's request";
pub(super) const LIGHT_MESSAGE: &str = "a light key's message";
pub(super) const REQUEST_BEHIND_MESSAGES: &str = "a request behind its key's messages";

const LONG: Duration = Duration::from_secs(120);
const PROBES: u32 = 24;

/// What a light key has to bear.
#[derive(Debug, Default)]
struct Neighbourhood {
    /// The keys that become ready after a light message, and so go before it.
    newer_keys: u32,
    has_unreadable_key: bool,
}

fn to_each(name: &str, count: u64, keys: u64, order: &Order) -> Vec<(String, Order)> {
    (0..count).map(|n| (format!("{name} {}", n % keys), order.clone())).collect()
}

async fn tell(trial: &Trial, orders: Vec<(String, Order)>) -> Result<(), DurableError> {
    for some in orders.chunks(500) {
        trial.keys.ask("sender", Order::Tell(some.to_vec()), LONG).await?;
    }
    Ok(())
}

async fn settle_neighbours(trial: &Trial, draws: &mut Rng) -> Result<Neighbourhood, Failure> {
    let mut neighbours = Neighbourhood::default();
    let long_states = draws.below(2) * 40;
    try_join_all(
        (0..long_states).map(async |n| trial.keys.ask(&format!("long {n}"), Order::Grow(400_000), LONG).await),
    )
    .await?;
    let mut costs = trial.setup.costs();
    [costs.row_read, costs.row_written] = [(); 2].map(|()| MS / (4 << draws.below(5)));
    costs.megabyte = S / 2;
    trial.store.set_costs(costs);

    tell(trial, to_each("shared", 20, 1, &Order::Hang)).await?;
    let places = u64::from(trial.setup.places);
    for (name, order, count_max) in [("hangs", Order::Hang, 1_500.min(16 * places)), ("fails", Order::Fail, 200)] {
        let count = draws.below(2) * (1 + draws.below(count_max));
        tell(trial, to_each(name, count, count.max(1), &order)).await?;
    }
    let (count, keys, span) = (draws.below(2) * 1_000, 1 << draws.below(5), MS * (1 << draws.below(12)));
    tell(trial, to_each("slow", count, keys, &Order::Take(span))).await?;
    let mut timers = to_each("cold", draws.below(2) * 1_000.min(16 * places), 1_000, &Order::Count);
    timers.extend(to_each("long", long_states, 40, &Order::Take(Duration::ZERO)));
    trial.keys.ask("sender", Order::Later(S, timers), LONG).await?;
    if draws.below(2) == 0 {
        neighbours.has_unreadable_key = true;
        tell(trial, to_each("unreadable", 3, 1, &Order::Hang)).await?;
        trial.store.query(|tables| tables.set_unreadable("unreadable 0", true)).await?;
    }
    // A message that is sent within a burst is part of it.
    sleep(2 * S + 4 * trial.setup.latency).await;
    if draws.below(3) == 0 {
        let depth = 4 + draws.below(5) as u32;
        neighbours.newer_keys = 2 << depth;
        trial.keys.ask("tree ", Order::Multiply(depth), LONG).await?;
    }
    Ok(neighbours)
}

async fn within<T>(
    what: &str,
    bound: Duration,
    work: impl Future<Output = Result<T, DurableError>>,
) -> Result<T, Failure> {
    let outcome = timeout(bound, work).await.map_err(|_elapsed| format!("{what} has taken over {bound:?}"))?;
    outcome.map_err(|error| format!("{what} has failed: {error}").into())
}

async fn probe(trial: &Trial, number: u32, neighbours: &Neighbourhood) -> Result<(), Failure> {
    sleep(number * S / 2).await;
    let Trial { keys, setup, .. } = trial;
    let call = setup.latency + 2 * setup.budget();
    let request = 4 * call;
    let message = (1 + neighbours.newer_keys / (setup.places / 2)) * (Keys::MESSAGE_TIMEOUT + request) + request;
    let (from, to) = (format!("from {number}"), format!("to {number}"));
    let light = async {
        let order = Order::Tell(vec![(to.clone(), Order::Count)]);
        within(LIGHT_REQUEST, request, keys.ask_with_id(&from, Some("id"), order, LONG)).await?;
        within(LIGHT_MESSAGE, message, keys.read(&to, Some(0), 2 * message)).await
    };
    let shared =
        within(REQUEST_BEHIND_MESSAGES, Keys::MESSAGE_TIMEOUT + request, keys.ask("shared 0", Order::Count, LONG));
    // Their look-ups share a batch with that of the light key.
    let failing = (0..u32::from(neighbours.has_unreadable_key)).map(|_| keys.ask("unreadable 0", Order::Count, 10 * S));
    let long = format!("long {number}");
    let (light, shared, ..) =
        tokio::join!(biased; light, shared, join_all(failing), keys.ask(&long, Order::Take(Duration::ZERO), 10 * S));
    light.and(shared)
}

pub(super) async fn run(trial: &Trial) -> Result<(), Failure> {
    let neighbours = settle_neighbours(trial, &mut trial.nemesis.rng("neighbours")).await?;
    trial.nemesis.note(&format!("the probes begin: {neighbours:?}"));
    try_join_all((0..PROBES).map(|number| probe(trial, number, &neighbours))).await?;

    trial.nemesis.note("the neighbours recover");
    trial.nemesis.shared::<Neighbours>().have_recovered.store(true, Ordering::Relaxed);
    trial.store.set_costs(trial.setup.costs());
    trial.store.query(|tables| tables.set_unreadable("unreadable 0", false)).await?;
    drain(trial).await
}

pub(super) async fn drain(trial: &Trial) -> Result<(), Failure> {
    let deadline = Instant::now() + LONG;
    loop {
        match trial.store.inspect(Tables::pending_messages) {
            0 => return Ok(()),
            left if Instant::now() > deadline => return Err(format!("{left} messages are never applied").into()),
            _ => sleep(S).await,
        }
    }
}
