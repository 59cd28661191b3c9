//! Counters in durable state, where each addition also moves money to another key, and the load on them.

use std::sync::Arc;
use std::time::Duration;

use campaign_support::world::{self, CALLS_PER_SECOND, Failure, S, TIMEOUT, with};
use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, DurableError, Entity, Settings, Turn};
use cluster_manager::types::Seed;
use cluster_manager::{Channel, HandlerError};
use cluster_testkit::{SimNode, SimStore};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::lateness::Connection;
use super::sequences::{LANES, stumbles};
use super::transit::{self, Step, Transit};

pub(super) const SHARDS: u32 = 12;
pub(super) const KEYS: u64 = 16;

/// Longer than any outage of one shard, so that repeats meet other owners.
pub(super) const LONG: Duration = Duration::from_secs(15);

/// The time of the slowest handler.
pub(super) const REST: Duration = Duration::from_millis(60);

pub(super) struct Accounts(Way);

/// How money reaches its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Direct,
    ThroughTransit,
}

/// Every amount is unique.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) paid: Vec<u64>,
    pub(super) received: Vec<u64>,
    /// How many numbered messages the key has sent.
    pub(super) numbered: u64,
    /// The attempts that the numbered messages for the key had used before they ran, unless they were to fail.
    pub(super) repeats: u32,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// Replies with the sum of all payments. An amount of 0 changes nothing.
    Pay(u64),
    PayAndFail(u64),
    Receive(u64),
    /// Sends the next few numbers down this lane.
    SendNumbers(u64),
    Number(u64),
    /// Changes nothing for as long as a commit takes, so the next turn may have to read the state.
    Rest,
}

impl Entity for Accounts {
    const CHANNEL: Channel = Channel(100);
    type State = Account;
    type Request = Order;
    type Reply = u64;

    async fn handle(&self, turn: &mut Turn<Self>, account: &mut Account, order: Order) -> Result<u64, HandlerError> {
        match order {
            Order::Pay(0) => {}
            Order::Pay(amount) | Order::PayAndFail(amount) => {
                let mut draws = Seed::new(amount).stream();
                account.paid.push(amount);
                sleep(Duration::from_millis(draws.below(3) * 5)).await;
                let at = turn.now() + Duration::from_millis((1 << draws.below(14)) - 1);
                match self.0 {
                    Way::Direct => turn.send_at(draws.below(KEYS).to_string(), Order::Receive(amount), at),
                    Way::ThroughTransit if amount % 2 == 0 => {
                        turn.send_to::<Transit>(amount.to_string(), Step::Arrive(amount))
                    }
                    Way::ThroughTransit => turn.send_to_at::<Transit>(amount.to_string(), Step::Arrive(amount), at),
                }
            }
            Order::Receive(amount) => account.received.push(amount),
            Order::SendNumbers(lane) => {
                for number in account.numbered..account.numbered + 4 {
                    turn.send(format!("to {lane}"), Order::Number(number));
                    turn.send(format!("to {lane}"), Order::Rest);
                }
                account.numbered += 4;
            }
            Order::Number(number) if stumbles(number) && turn.attempt() == 1 => {
                return Err(HandlerError::failed("not at first"));
            }
            Order::Number(number) => {
                sleep(Duration::from_millis(10)).await;
                account.received.push(number);
                account.repeats += if stumbles(number) { 0 } else { turn.attempt() - 1 };
                if let Some(lane) = turn.key().strip_prefix("to ").filter(|_| self.0 == Way::ThroughTransit) {
                    turn.send_to::<Transit>(format!("end {lane}"), Step::Relay(number));
                }
            }
            Order::Rest => sleep(REST).await,
        }
        let unix_ms = turn.now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
        match order {
            Order::PayAndFail(_) => Err(HandlerError::failed("as ordered")),
            Order::Receive(_) if Seed::new(unix_ms).below(0, 20) == 0 => Err(HandlerError::failed("not this time")),
            _ => Ok(account.paid.iter().sum()),
        }
    }
}

pub(super) async fn member(node: SimNode, (arbiter, way): (Arbiter, Way)) -> Result<(), Failure> {
    let cluster =
        if arbiter == Arbiter::Store { node.start_alone(node.builder())? } else { world::start(&node).await? };
    let accounts = Durable::<Accounts>::new(&cluster, "accounts", SHARDS)?;
    let store = Arc::new(node.shared::<SimStore<Tables>>().pool(4));
    let mut draws = node.rng("calls");
    let mut settings = Settings::default();
    settings.cache_bytes = [0, 1_000, 1_000_000][draws.below(3) as usize];
    settings.arbiter = Some(arbiter);
    node.expose(SimStore::clone(&store));
    let store = Connection::exposed(&node, store);
    // As a supervisor would restart the process.
    if way == Way::ThroughTransit {
        let transit = Durable::new(&cluster, "transit", transit::SHARDS)?;
        while let Err(DurableError::Store(_)) = transit.serve(Transit, store.clone(), settings.clone()).await {
            sleep(S).await;
        }
    }
    while let Err(DurableError::Store(_)) = accounts.serve(Accounts(way), store.clone(), settings.clone()).await {
        sleep(S).await;
    }
    node.expose(accounts.clone());
    let mut lanes = node.rng("lanes");
    loop {
        sleep(S / CALLS_PER_SECOND).await;
        if with(&node, |world| world.is_under_load) {
            let key = draws.below(KEYS).to_string();
            node.spawn(call(node.clone(), accounts.clone(), key, draws.below(16)));
            if lanes.below(16) == 0 {
                node.spawn(send_numbers(accounts.clone(), lanes.below(LANES)));
            }
        }
    }
}

/// The sender's state tells the audit whether the request was applied.
async fn send_numbers(accounts: Durable<Accounts>, lane: u64) {
    let _ = accounts.ask(&format!("from {lane}"), Order::SendNumbers(lane), TIMEOUT).await;
}

async fn call(node: SimNode, accounts: Durable<Accounts>, key: String, kind: u64) {
    let (number, add) = with(&node, |world| world.history.begin(key.clone(), kind < 6));
    let timeout = if kind.is_multiple_of(2) { TIMEOUT } else { LONG };
    let id = number.to_string();
    let pay_with_id = || accounts.ask_with_id(&key, Some(&id), Order::Pay(add.amount), timeout);
    let outcome = match kind {
        // No key has this revision, so the read does not wait, but it shares its calls like one that does.
        2..4 => accounts.read(&key, Some(u64::MAX), timeout).await.map(|found| found.state.paid.iter().sum()),
        0..2 => accounts.read(&key, None, timeout).await.map(|found| found.state.paid.iter().sum()),
        12 => {
            let failing = accounts.ask(&key, Order::PayAndFail(add.amount << 32), timeout);
            tokio::join!(biased; failing, accounts.ask(&key, Order::Pay(add.amount), timeout)).1
        }
        13.. => match tokio::join!(biased; pay_with_id(), pay_with_id()) {
            (Ok(one), Ok(other)) if one != other => panic!("one id has the replies {one} and {other}"),
            (Ok(sum), _) | (_, Ok(sum)) => Ok(sum),
            (Err(error @ DurableError::Unknown(_)), _) | (_, Err(error)) => Err(error),
        },
        _ => accounts.ask(&key, Order::Pay(add.amount), timeout).await,
    };
    let was_answered = outcome.is_ok();
    with(&node, |world| world.history.end(number, outcome.map_err(|error| (error.fate(), error.to_string()))));
    if kind == 14 && was_answered {
        // A late repeat must change nothing.
        sleep(LONG - TIMEOUT).await;
        let _ = pay_with_id().await;
    }
}
