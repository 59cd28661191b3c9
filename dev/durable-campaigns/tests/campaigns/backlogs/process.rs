//! Keys that do what their orders say, and the node that serves them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use campaign_support::world::Failure;
use cluster_durable::store::Tables;
use cluster_durable::{Durable, Entity, Settings, Turn};
use cluster_manager::{Channel, HandlerError, Roster};
use cluster_testkit::internal::name_of;
use cluster_testkit::{SimNode, SimStore};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Setup;

#[derive(Default)]
pub(crate) struct Neighbours {
    pub(super) have_recovered: AtomicBool,
}

pub(crate) struct Keys(pub(crate) Arc<Neighbours>);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) count: u64,
    pub(crate) overtaken: u64,
    /// By sender.
    last: BTreeMap<String, u64>,
    filling: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Order {
    Count,
    Grow(usize),
    /// These three count at once when the neighbours have recovered.
    Hang,
    Fail,
    Take(Duration),
    /// Leaves two like itself, to this depth.
    Multiply(u32),
    Tell(Vec<(String, Self)>),
    Later(Duration, Vec<(String, Self)>),
    /// Leaves the next numbered message for this key.
    Chain(String, Duration),
    Link(String, u64, Duration),
}

impl Entity for Keys {
    const CHANNEL: Channel = Channel(100);
    type State = State;
    type Request = Order;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, state: &mut State, order: Order) -> Result<(), HandlerError> {
        let is_ill = !self.0.have_recovered.load(Ordering::Relaxed);
        match order {
            Order::Hang if is_ill => std::future::pending().await,
            Order::Fail if is_ill => return Err(HandlerError::failed("as ordered")),
            Order::Take(span) if is_ill => sleep(span).await,
            Order::Count | Order::Hang | Order::Fail | Order::Take(_) | Order::Multiply(0) => state.count += 1,
            Order::Grow(len) => state.filling = "x".repeat(len),
            Order::Multiply(depth) => {
                for child in 0..2 {
                    turn.send(format!("{}{child}", turn.key()), Order::Multiply(depth - 1));
                }
            }
            Order::Tell(orders) => orders.into_iter().for_each(|(key, order)| turn.send(key, order)),
            Order::Later(delay, orders) => {
                orders.into_iter().for_each(|(key, order)| turn.send_at(key, order, turn.now() + delay));
            }
            Order::Chain(to, span) => {
                state.count += 1;
                turn.send(to, Order::Link(turn.key().into(), state.count, span));
            }
            Order::Link(from, number, span) => {
                sleep(span).await;
                let last = state.last.entry(from).or_default();
                state.overtaken += u64::from(number < *last);
                *last = number.max(*last);
                state.count += 1;
            }
        }
        Ok(())
    }
}

pub(super) async fn member(node: SimNode, setup: Setup) -> Result<(), Failure> {
    let roster = (node.index() == 0).then(|| Roster::new([name_of(0)])).transpose()?;
    let cluster = node.start(node.builder().state("state.json").configure(|config| config.roster = roster)).await?;
    let keys = Durable::<Keys>::new(&cluster, "keys", 8)?;
    if node.index() > 0 {
        let pool = node.shared::<SimStore<Tables>>().pool(4);
        pool.set_costs(setup.costs());
        node.expose(pool.clone());
        let mut settings = Settings::default();
        settings.cache_bytes = 100_000;
        settings.messages_at_once = setup.places;
        keys.serve(Keys(node.shared()), Arc::new(pool), settings).await?;
    }
    node.expose(keys);
    std::future::pending().await
}
