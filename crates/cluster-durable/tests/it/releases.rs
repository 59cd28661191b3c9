//! Releases of a program that add fields and variants, or raise its version.

mod hidden_fields;
mod older_owner;
mod under_load;
mod unread_lists;

use std::marker::PhantomData;
use std::time::Duration;

use cluster_durable::store::{self, Arbiter, Commit, Store as _};
use cluster_durable::{Channel, Durable, DurableError, Entity, HandlerError, Settings, Turn};
use cluster_manager::internal::layers::{LayerError, LayerRequest, Layers};
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::fleet::{Fleet, LATENCY, S, SHARDS, Texts, append};
use crate::lists::statement_in;
use crate::node::Node;
use crate::wrapper::Abilities;

/// Calls an operator's route for the group `texts`, on a node that may serve other groups too.
fn call(fleet: &mut Fleet, node: usize, route: &str, parameters: &[(&str, &str)]) -> Result<Value, LayerError> {
    let layer = Layers::of(fleet.world.cluster(node)).all().into_iter().find(|layer| layer.group() == "texts").unwrap();
    let parameters = parameters.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    let request = LayerRequest { may_change: ["retry", "drop"].contains(&route), route: route.into(), parameters };
    fleet.world.block_on(layer.answer(request))
}

/// What a release adds to the state and to a request.
trait Added: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    fn apply(&mut self, _request: &Self) {}
    fn fill_for_timer(&mut self) {}
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Nothing {}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Coupon {
    #[serde(default)]
    coupon: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct WriteOnly {
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Note {
    #[serde(default)]
    note: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RetiredCoupon {
    #[serde(skip_deserializing, skip_serializing_if = "String::is_empty")]
    coupon: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Gift {
    gift: WriteOnly,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RetiredGift {
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    gift: Option<WriteOnly>,
}

#[derive(Debug, Default, Serialize)]
struct Panicky;

impl<'de> Deserialize<'de> for Panicky {
    fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("no decoder")
    }
}

impl Added for Nothing {}

impl Added for Gift {}

impl Added for RetiredGift {}

impl Added for Panicky {}

impl Added for Note {}

impl Added for RetiredCoupon {}

impl<A: Added, B: Added> Added for (A, B) {}

impl Added for WriteOnly {
    fn fill_for_timer(&mut self) {
        self.note = Some("from a handler".into());
    }
}

impl Added for Coupon {
    fn apply(&mut self, request: &Self) {
        self.coupon += &request.coupon;
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Order<A> {
    count: u32,
    /// Makes a request a timer.
    delay: Option<Duration>,
    details: A,
}

struct Orders<A, const VERSION: u32 = 1>(PhantomData<A>);

impl<A: Added, const VERSION: u32> Entity for Orders<A, VERSION> {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    const VERSION: u32 = VERSION;
    type State = Order<A>;
    type Request = Order<A>;
    type Reply = u32;

    async fn handle(
        &self,
        turn: &mut Turn<Self>,
        order: &mut Order<A>,
        mut more: Order<A>,
    ) -> Result<u32, HandlerError> {
        match more.delay.take() {
            Some(delay) => {
                more.details.fill_for_timer();
                turn.send_at(turn.key().to_owned(), more, turn.now() + delay);
            }
            None => {
                order.count += more.count * turn.attempt();
                order.details.apply(&more.details);
            }
        }
        Ok(order.count)
    }
}

/// The callers have the second release.
struct Rollout {
    fleet: Fleet,
    orders: Durable<Orders<Coupon>>,
    node: usize,
}

impl Rollout {
    fn new() -> Self {
        let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
        let cluster = fleet.world.cluster(0).clone();
        let orders = fleet.world.block_on(async { Durable::new(&cluster, "texts", SHARDS) }).unwrap();
        Self { fleet, orders, node: 0 }
    }

    fn release<A: Added, const VERSION: u32>(&mut self) {
        self.node += 1;
        self.fleet.start_with(self.node, Orders::<A, VERSION>(PhantomData), SHARDS).unwrap();
        self.fleet.world.run_for(9 * S);
        if self.node > 1 {
            self.fleet.world.leave(self.node - 1);
            self.fleet.world.run_for(3 * S);
        }
    }

    /// Makes the callers a server of the second release, which has no shards.
    fn serve_beside(&mut self) {
        let mut settings = Settings::default();
        settings.weight = 0;
        let store = Abilities::All.of(self.fleet.store.pool(4));
        self.fleet.world.block_on(self.orders.serve(Orders(PhantomData), store, settings)).unwrap();
    }

    /// It has only the time of a few calls to the store.
    fn add(&mut self, coupon: &str, delay: Option<Duration>) -> Result<u32, DurableError> {
        let order = Order { count: 1, delay, details: Coupon { coupon: coupon.into() } };
        self.fleet.world.block_on(self.orders.ask("k", order, 20 * LATENCY))
    }

    fn read(&mut self) -> (u32, String) {
        let order = self.fleet.world.block_on(self.orders.read("k", None, S)).unwrap().state;
        (order.count, order.details.coupon)
    }
}

#[test]
fn an_added_field_outlasts_a_rollback_and_holds_its_entity_back_once_it_is_used() {
    let mut rollout = Rollout::new();
    rollout.release::<Coupon, 1>();
    rollout.add("", None).unwrap();
    rollout.release::<Nothing, 1>();
    assert_eq!(rollout.add("", None).unwrap(), 2);
    rollout.release::<Coupon, 1>();
    rollout.add("spring", None).unwrap();
    rollout.add("", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 1>();
    assert_waits_for("coupon", &rollout.add("", None));
    rollout.fleet.world.run_for(5 * S);
    assert!(rollout.fleet.problem(4, "durable_message_fails").unwrap().contains("state's field \"coupon\""));
    assert!(rollout.fleet.health(4).is_ready());
    assert_eq!(rollout.read(), (3, "spring".into()));
    rollout.release::<Coupon, 1>();
    rollout.fleet.drain_to(0, 60 * S);
    assert_eq!(rollout.read(), (4, "spring".into()), "the timer has waited without using up an attempt");
}

#[test]
fn a_request_waits_for_a_field_that_only_its_caller_knows() {
    let mut rollout = Rollout::new();
    rollout.release::<Nothing, 1>();
    assert_eq!(rollout.add("", None).unwrap(), 1);
    assert_waits_for("coupon", &rollout.add("spring", None));
    assert_waits_for("coupon", &rollout.add("late", Some(S)));
    assert!(rollout.fleet.problem(1, "durable_key_fails").unwrap().contains("\"coupon\""));
    rollout.release::<Coupon, 1>();
    rollout.add("spring", None).unwrap();
    assert_eq!(rollout.read(), (2, "spring".into()));
}

#[test]
fn an_older_owner_leaves_a_request_and_a_timer_that_use_a_new_field_to_a_newer_one() {
    let mut rollout = Rollout::new();
    rollout.serve_beside();
    rollout.release::<Coupon, 1>();
    rollout.add("late", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 1>();
    let refused = rollout.add("now", None);
    assert!(matches!(&refused, Err(DurableError::Unavailable(words)) if words.contains("\"coupon\"")), "{refused:?}");
    rollout.fleet.world.run_for(5 * S);
    assert!(rollout.fleet.problem(2, "durable_message_fails").unwrap().contains("finish the rollout"));
    rollout.release::<Coupon, 1>();
    rollout.fleet.drain_to(0, 60 * S);
    assert_eq!(rollout.read(), (1, "late".into()), "it has waited without using up an attempt");
}

#[test]
fn a_field_that_a_program_writes_but_never_reads_holds_up_no_request_and_no_timer() {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let (cluster, store) = (fleet.world.cluster(0).clone(), Abilities::All.of(fleet.store.pool(4)));
    let orders = fleet.world.block_on(async { Durable::<Orders<WriteOnly>>::new(&cluster, "texts", SHARDS) }).unwrap();
    fleet.world.block_on(orders.serve(Orders(PhantomData), store, Settings::default())).unwrap();
    fleet.world.run_for(9 * S);
    let order = |delay| Order { count: 1, delay, details: WriteOnly { note: Some("from a caller".into()) } };
    assert_eq!(fleet.world.block_on(orders.ask("k", order(None), S)).unwrap(), 1);
    for _ in 0..2 {
        fleet.world.block_on(orders.ask_with_id("k", Some("id"), order(Some(S)), S)).unwrap();
    }
    fleet.world.run_for(5 * S);
    assert_eq!(fleet.world.block_on(orders.read("k", None, S)).unwrap().state.count, 2);
    assert_eq!(fleet.problem(0, "durable_key_fails"), None);
    assert_eq!(fleet.stats(0).requests_failed, 0);
}

/// A server without a share asks the owner, which has the release `Old`. Only a request that fails may show in its health.
fn ask_older_owner<Old: Added, New: Added, const VERSION: u32>(details: New) -> Result<u32, DurableError> {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let (cluster, store) = (fleet.world.cluster(0).clone(), Abilities::All.of(fleet.store.pool(4)));
    let newer = async { Durable::<Orders<New, VERSION>>::new(&cluster, "texts", SHARDS) };
    let (orders, mut settings) = (fleet.world.block_on(newer).unwrap(), Settings::default());
    settings.weight = 0;
    fleet.world.block_on(orders.serve(Orders(PhantomData), store, settings)).unwrap();
    fleet.start_with(1, Orders::<Old, VERSION>(PhantomData), SHARDS).unwrap();
    fleet.world.run_for(9 * S);
    let outcome = fleet.world.block_on(orders.ask("k", Order { count: 1, delay: None, details }, S));
    let problem = fleet.problem(1, "durable_key_fails");
    assert_eq!(problem.is_some(), outcome.is_err(), "{problem:?} after {outcome:?}");
    outcome
}

fn unread() -> WriteOnly {
    WriteOnly { note: Some("unread".into()) }
}

#[track_caller]
fn assert_waits_for(field: &str, outcome: &Result<u32, DurableError>) {
    let field = format!("{field:?}");
    assert!(matches!(outcome, Err(DurableError::Unavailable(words)) if words.contains(&field)), "{outcome:?}");
}

#[test]
fn a_field_that_is_never_read_does_not_carry_a_new_one_past_an_older_owner() {
    let add =
        |coupon: &str| ask_older_owner::<(WriteOnly, Nothing), _, 1>((unread(), Coupon { coupon: coupon.into() }));
    assert_waits_for("coupon", &add("spring"));
    assert_eq!(add("").unwrap(), 1);
}

#[test]
fn a_new_field_waits_although_one_of_its_name_is_never_read() {
    assert_waits_for("note", &ask_older_owner::<(WriteOnly, Nothing), _, 1>((unread(), Note { note: "new".into() })));
}

#[test]
fn a_new_field_waits_under_version_0_too_and_one_that_is_never_read_does_not() {
    assert_waits_for("coupon", &ask_older_owner::<Nothing, _, 0>(Coupon { coupon: "spring".into() }));
    assert_eq!(ask_older_owner::<WriteOnly, _, 0>(unread()).unwrap(), 1);
}

#[test]
fn a_field_that_only_the_older_owner_still_reads_holds_nothing_up() {
    let details = (unread(), RetiredCoupon { coupon: "spring".into() });
    assert_eq!(ask_older_owner::<(WriteOnly, Coupon), _, 1>(details).unwrap(), 1);
}

#[test]
fn nothing_inside_a_field_that_is_never_read_holds_a_request_up() {
    let add = |coupon: &str| {
        let after_it = (unread(), Coupon { coupon: coupon.into() });
        ask_older_owner::<(Gift, (WriteOnly, Nothing)), _, 1>((RetiredGift { gift: Some(unread()) }, after_it))
    };
    assert_eq!(add("").unwrap(), 1);
    assert_waits_for("coupon", &add("spring"));
}

#[test]
fn a_decoder_that_panics_fails_the_request_and_not_its_caller() {
    let outcome = ask_older_owner::<Panicky, _, 1>(Panicky);
    assert!(matches!(&outcome, Err(DurableError::Failed(words)) if words.contains("no decoder")), "{outcome:?}");
}

#[test]
fn a_raised_version_removes_a_field_from_states_and_timers() {
    let mut rollout = Rollout::new();
    rollout.release::<Coupon, 1>();
    rollout.add("spring", None).unwrap();
    rollout.add("late", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 2>();
    rollout.fleet.drain_to(0, 5 * S);
    assert_eq!(rollout.read(), (2, String::new()));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_older_newcomer_reports_its_groups_later_version_and_stays_unready_if_it_may_wait() {
    for waits_for_store in [true, false] {
        let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
        fleet.settings.waits_for_store = waits_for_store;
        fleet.start_with(1, Texts::<2>, SHARDS).unwrap();
        fleet.ask("k", &[]).unwrap();
        fleet.start(2);
        fleet.world.run_for(15 * S);
        assert!(fleet.health(2).is_ready(), "nothing has been written yet");
        fleet.world.leave(2);
        fleet.world.run_for(3 * S);
        fleet.ask("k", &[append("x")]).unwrap();
        fleet.start(3);
        fleet.world.run_for(30 * S);
        let problem = fleet.problem(3, "durable_program_outdated").unwrap();
        assert!(problem.contains("version 2, and this program has version 1"), "{problem}");
        assert_eq!(fleet.health(3).is_ready(), !waits_for_store, "only a node that waits for its store stays unready");
        let serves =
            (0..50).any(|key| fleet.caller.owner(&key.to_string()).as_ref() == Some(fleet.world.cluster(3).node()));
        assert_eq!(serves, !waits_for_store);
    }
}

#[test]
fn a_single_row_of_a_later_version_keeps_no_newcomer_out() {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    fleet.settings.waits_for_store = true;
    let mut commit = Commit::default();
    commit.head.sequence = 1;
    commit.states.insert("k".into(), Some(b"\0\0\0\x09\0\0\0\0\0\0\0\x01\xa0"[..].into()));
    let group = fleet.world.block_on(fleet.store.open("texts", SHARDS, 0)).unwrap();
    fleet.world.block_on(fleet.store.commit(group, &[commit.into()])).unwrap();
    fleet.start(1);
    assert_eq!(fleet.ask("other", &[append("x")]).unwrap(), 1);
    assert!(fleet.ask("k", &[]).unwrap_err().to_string().contains("version 9") && fleet.health(1).is_ready());
}

#[tokio::test]
async fn the_manuals_statement_lets_a_waiting_node_of_the_older_version_begin() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let mut commit = Commit::default();
    (commit.head.sequence, commit.version) = (1, 2);
    store.commit(store.open("texts", SHARDS, 0).await.unwrap(), &[commit.into()]).await.unwrap();
    let mut settings = Settings::default();
    (settings.waits_for_store, settings.arbiter) = (true, Some(Arbiter::Store));
    let node = Node::start(store, settings).await;
    assert!(node.problem("durable_program_outdated").await.is_some());
    let statement = statement_in(include_str!("../../../../docs/durable/changing-types.md"));
    server.sql(&statement.replace("orders", "texts")).await.unwrap();
    assert_eq!((node.ask("k", &[append("x")]).await, node.problem("durable_program_outdated").await), (1, None));
}
