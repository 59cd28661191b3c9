//! What runs on each machine: the service, and on two of them the callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_manager::{Channel, Fate, HandlerError, Roster, TypedRequest};
use cluster_shards::{Service, Shard, ShardError, Shards};
use cluster_testkit::internal::name_of;
use cluster_testkit::{SimNode, SimStore};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use super::ledger::{Kind, Ledger, Row};
use super::model::{FAULTS, HOT_TAKES};

const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Hot,
    /// Writes, and then deposits in another shard too, if one is given.
    Deposit {
        number: usize,
        then: Option<u32>,
    },
}

impl TypedRequest for Order {
    const CHANNEL: Channel = Channel(100);
    type Reply = ();
}

#[derive(Clone)]
struct Process {
    node: SimNode,
    shards: Shards<Order>,
    ledger: Arc<Ledger>,
    pool: SimStore<BTreeMap<u32, Row>>,
}

impl Process {
    /// Returns the stored count.
    async fn fenced(&self, shard: &Shard, write: impl FnOnce(&mut Row) + Send + 'static) -> Result<u64, HandlerError> {
        let index = shard.index();
        let token = shard.token();
        let transaction = move |rows: &mut BTreeMap<u32, Row>| {
            let row = rows.entry(index).or_default();
            if token < row.token {
                return Err(HandlerError::failed("the shard has a later owner"));
            }
            row.token = token;
            write(row);
            Ok(row.count)
        };
        self.pool.query(transaction).await?
    }

    async fn deposit(&self, shard: u32, then: Option<u32>, timeout: Duration) -> Result<(), ShardError> {
        let number = self.ledger.record().deposits.len();
        self.ledger.record().deposits.push(Err(Fate::MaybeDelivered));
        let outcome = self.shards.ask_shard(shard, Order::Deposit { number, then }, timeout).await;
        self.ledger.record().deposits[number] = outcome.as_ref().copied().map_err(ShardError::fate);
        outcome
    }

    /// Makes a request in a task of its own, and repeats it at once if it fails.
    fn call(&self, kind: Kind, at: Duration, shard: u32, then: Option<u32>) {
        let process = self.clone();
        let index = self.ledger.record().requests.len();
        self.ledger.record().requests.push((kind, at, false));
        self.node.spawn(async move {
            for _ in 0..process.ledger.app.tries {
                let outcome = match kind {
                    Kind::Hot => process.shards.ask_shard(shard, Order::Hot, TIMEOUT).await,
                    Kind::Ordinary | Kind::Crossing => process.deposit(shard, then, TIMEOUT).await,
                };
                if outcome.is_ok() {
                    process.ledger.record().requests[index].2 = true;
                    if kind == Kind::Ordinary {
                        process.node.note_success();
                    }
                    return;
                }
            }
        });
    }
}

impl Service for Process {
    type Request = Order;
    type State = u64;
    const TIMEOUT: Duration = Duration::from_secs(6);

    async fn load(&self, shard: &Shard, passed: Option<Vec<u8>>) -> Result<u64, HandlerError> {
        let mut stored = self.fenced(shard, |_| {}).await?;
        if self.ledger.record().broken.contains(&self.node.index()) {
            return Err(HandlerError::failed("this release cannot read the row"));
        }
        for _ in 1..self.ledger.app.queries_per_load {
            stored = self.fenced(shard, |_| {}).await?;
        }
        let mut record = self.ledger.record();
        if !record.loaded.insert(shard.index()) && passed.is_none() {
            self.node.note(&format!("shard {} is loaded without its state", shard.index()));
            record.loaded_without_state.push(shard.index());
        }
        Ok(passed.map_or(stored, |bytes| u64::from_le_bytes(bytes.try_into().unwrap())))
    }

    async fn handle(&self, shard: &Shard, count: &mut u64, order: Order) -> Result<(), HandlerError> {
        let Order::Deposit { number, then } = order else {
            sleep(HOT_TAKES).await;
            return Ok(());
        };
        let counted = *count + 1;
        let write = move |row: &mut Row| {
            row.count = counted;
            row.deposits.push(number);
        };
        *count = self.fenced(shard, write).await?;
        if let Some(other) = then {
            let outcome = self.deposit(other, None, 2 * TIMEOUT).await;
            // A handler that fails drops its state.
            if !self.ledger.app.is_planned {
                outcome?;
            }
        }
        Ok(())
    }

    async fn save(&self, _: &Shard, count: u64) -> Result<Option<Vec<u8>>, HandlerError> {
        sleep(self.ledger.app.save_takes).await;
        Ok(Some(count.to_le_bytes().into()))
    }
}

pub(super) async fn run(node: SimNode) -> Result<(), Failure> {
    let began = Instant::now();
    let ledger = node.shared::<Ledger>();
    let app = ledger.app;
    let roster = (node.index() < 3).then_some(Roster::new((0..3).map(name_of))?);
    let cluster = node.start(node.builder().configure(|config| config.roster = roster)).await?;
    let shards = Shards::new(&cluster, "accounts", app.shards)?;
    let pool = ledger.store.pool(app.connections);
    let process = Process { node: node.clone(), shards: shards.clone(), ledger, pool };
    shards.serve(process.clone(), 1)?;
    node.expose(shards);
    if node.index() >= 2 {
        return std::future::pending().await;
    }
    // Shard 0 is left to the hot key.
    let others = app.shards - 1;
    let mut draws = node.rng("calls");
    for tick in 0..=u32::MAX {
        let at = FAULTS.start + tick * S / 10;
        sleep_until(began + at).await;
        let from = draws.below(others.into()) as u32;
        let to = (from + 1 + draws.below((others - 1).into()) as u32) % others;
        process.call(Kind::Ordinary, at, 1 + from, (app.has_transfers && tick % 3 == 0).then_some(1 + to));
        if app.has_hot_key && tick % 2 == 0 {
            process.call(Kind::Hot, at, 0, None);
        }
        if app.has_transfers && tick % 25 == 1 && node.index() == 0 {
            process.call(Kind::Crossing, at, 1 + from, Some(1 + to));
            process.call(Kind::Crossing, at, 1 + to, Some(1 + from));
        }
    }
    Ok(())
}
