//! Each row of the guide's table of changes, rolled out and back on two servers while clients keep writing.
//!
//! A room keeps its last posts, and passes older ones to its archive by a timer. So a post is a request, a reply, a
//! part of two states and a pending message. The audit compares every stored field with what the clients were told.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn, UnknownFields};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Added, Coupon, ask_older_owner, assert_waits_for, call};
use crate::fleet::{Copies, Fleet, LATENCY, MS, S, SHARDS, Texts, append};
use crate::wrapper::Abilities;

const ROOMS: [&str; 5] = ["a", "b", "c", "d", "e"];
const SERVERS: usize = 2;

/// A release is its type of a post.
trait Post: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const VERSION: u32 = 1;
    const SERVES_COPIES: bool = false;

    /// What the handler does with a new post.
    fn accept(&mut self, _: &mut Turn<Rooms<Self>>) {}

    /// What the handler does with each post of a state that it changes.
    fn convert(&mut self) {}
}

#[derive(Serialize, Deserialize)]
enum Command<P> {
    Post(P),
    Archive(P),
}

struct Rooms<P>(PhantomData<P>);

impl<P: Post> Entity for Rooms<P> {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    const VERSION: u32 = P::VERSION;
    type State = Vec<P>;
    type Request = Command<P>;
    type Reply = P;

    async fn handle(&self, turn: &mut Turn<Self>, posts: &mut Vec<P>, command: Command<P>) -> Result<P, HandlerError> {
        let post = match command {
            Command::Archive(post) => post,
            Command::Post(mut post) => {
                post.accept(turn);
                if posts.len() == 3 {
                    let archive = format!("{}/archive", turn.key());
                    turn.send_at(archive, Command::Archive(posts.remove(0)), turn.now() + 3 * S);
                }
                post
            }
        };
        posts.push(post.clone());
        posts.iter_mut().for_each(P::convert);
        Ok(post)
    }
}

/// Clients see every field of every release.
impl Post for Value {}

struct Service {
    fleet: Fleet,
    rooms: Durable<Rooms<Value>>,
    copies: Durable<Copies>,
    last_node: usize,
    /// What clients post, apart from its number.
    template: Value,
    acknowledged: BTreeMap<&'static str, Vec<Value>>,
}

impl Service {
    fn new<P: Post>() -> Self {
        let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
        let cluster = fleet.world.cluster(0).clone();
        let rooms = fleet.world.block_on(async { Durable::new(&cluster, "texts", SHARDS) }).unwrap();
        let copies = fleet.world.block_on(async { Durable::new(&cluster, "copies", SHARDS) }).unwrap();
        let template = json!({ "kind": "Text" });
        let mut service = Self { fleet, rooms, copies, last_node: 0, template, acknowledged: BTreeMap::new() };
        service.roll_to::<P>();
        service
    }

    fn start<P: Post>(&mut self) {
        self.last_node += 1;
        let Fleet { world, store, .. } = &mut self.fleet;
        world.start(self.last_node, &[0]);
        let cluster = world.cluster(self.last_node).clone();
        let store = Abilities::All.of(store.pool(4));
        let served = world.block_on(async {
            if P::SERVES_COPIES {
                Durable::new(&cluster, "copies", SHARDS)?.serve(Copies, store.clone(), Settings::default()).await?;
            }
            Durable::new(&cluster, "texts", SHARDS)?.serve(Rooms::<P>(PhantomData), store, Settings::default()).await
        });
        served.unwrap();
    }

    fn roll_to<P: Post>(&mut self) {
        self.replace_servers(Self::start::<P>);
    }

    /// Replaces one server after the other. No request may fail.
    fn replace_servers(&mut self, start: fn(&mut Self)) {
        let done = CancellationToken::new();
        let clients = ROOMS.map(|room| {
            let first = self.acknowledged.entry(room).or_default().len();
            self.fleet.spawn(|_| post_until(done.clone(), self.rooms.clone(), room, self.template.clone(), first))
        });
        for _ in 0..SERVERS {
            start(self);
            self.fleet.world.run_for(4 * S);
            if self.last_node > SERVERS {
                self.fleet.world.leave(self.last_node - SERVERS);
            }
            self.fleet.world.run_for(2 * S);
        }
        done.cancel();
        for (room, client) in ROOMS.into_iter().zip(clients) {
            let replies = self.fleet.world.block_on(client).unwrap();
            assert!(replies.len() > 3, "each rollout passes some of its own posts on");
            self.acknowledged.entry(room).or_default().extend(replies);
        }
    }

    /// No message may be left waiting.
    fn audit(&mut self) {
        self.fleet.drain_to(0, 70 * S);
        for (room, acknowledged) in &self.acknowledged {
            let mut stored = Vec::new();
            for key in [*room, &format!("{room}/archive")] {
                let shown = call(&mut self.fleet, self.last_node, "state", &[("key", key)]).unwrap();
                stored.extend(shown["state"].as_array().unwrap().clone());
            }
            stored.sort_by_key(|post| post["number"].as_u64());
            assert_eq!(stored, *acknowledged);
        }
    }

    #[track_caller]
    fn assert_some_but_not_all(&self, test: fn(&Value) -> bool) {
        assert!(self.acknowledged.values().all(|posts| posts.iter().any(test) && !posts.iter().all(test)));
    }
}

async fn post_until(
    done: CancellationToken,
    rooms: Durable<Rooms<Value>>,
    room: &str,
    mut post: Value,
    first: usize,
) -> Vec<Value> {
    let mut replies = Vec::new();
    let mut pace = tokio::time::interval(500 * MS);
    while done.run_until_cancelled(pace.tick()).await.is_some() {
        post["number"] = json!(first + replies.len());
        let reply = rooms.ask(room, Command::Post(post.clone()), 30 * S).await.unwrap();
        assert!(post.as_object().unwrap().iter().all(|(name, value)| reply[name] == *value), "{post} became {reply}");
        replies.push(reply);
    }
    replies
}

#[derive(Clone, Serialize, Deserialize)]
enum Kind {
    Text,
}

#[derive(Clone, Serialize, Deserialize)]
enum MoreKinds {
    Text,
    Poll { answers: u32 },
}

#[derive(Clone, Serialize, Deserialize)]
struct First<K = Kind> {
    number: u32,
    kind: K,
}

impl Post for First {}

impl Post for First<MoreKinds> {}

/// Clients set `reply_to`, and the handler sets `euros` if it charges.
#[derive(Clone, Serialize, Deserialize)]
struct WithFields<const CHARGES: bool> {
    number: u32,
    kind: Kind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reply_to: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    euros: Option<u32>,
}

impl<const CHARGES: bool> Post for WithFields<CHARGES> {
    fn accept(&mut self, _: &mut Turn<Rooms<Self>>) {
        self.euros = CHARGES.then_some(self.number + 1);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_field_that_is_released_before_its_use_loses_nothing_in_a_rollout_and_back() {
    let mut service = Service::new::<First>();
    service.roll_to::<WithFields<false>>();
    service.roll_to::<First>();
    service.roll_to::<WithFields<false>>();
    service.template["reply_to"] = json!(7);
    service.roll_to::<WithFields<true>>();
    service.roll_to::<WithFields<false>>();
    service.assert_some_but_not_all(|post| post["euros"].is_u64());
    service.audit();
}

#[test]
fn a_carried_field_is_used_at_once_and_loses_nothing_in_a_rollout_and_back() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Carrying {
        number: u32,
        kind: Kind,
        #[serde(flatten)]
        unknown: UnknownFields,
    }
    impl Post for Carrying {}

    let mut service = Service::new::<Carrying>();
    service.roll_to::<WithFields<true>>();
    service.template["reply_to"] = json!(7);
    service.roll_to::<WithFields<true>>();
    // A request that sets the field needs an owner that knows it.
    service.template = json!({ "kind": "Text" });
    service.roll_to::<Carrying>();
    service.assert_some_but_not_all(|post| post["euros"].is_u64());
    service.audit();
    service.roll_to::<WithFields<true>>();
    service.audit();
}

#[test]
fn a_request_waits_for_a_field_that_its_owner_only_carries_unless_its_sender_only_carries_it_too() {
    #[derive(Default, Serialize, Deserialize)]
    struct Carrying {
        #[serde(flatten)]
        unknown: UnknownFields,
    }
    impl Added for Carrying {}

    assert_waits_for("coupon", &ask_older_owner::<Carrying, _, 1>(Coupon { coupon: "spring".into() }));
    assert_eq!(ask_older_owner::<Carrying, _, 1>(Coupon::default()).unwrap(), 1);
    let passed_on = serde_json::from_value(json!({ "coupon": "spring" })).unwrap();
    assert_eq!(ask_older_owner::<Carrying, Carrying, 1>(passed_on).unwrap(), 1);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_variant_is_added_used_retired_and_removed_without_a_loss() {
    #[derive(Clone, Serialize, Deserialize)]
    struct EndingPolls(First<MoreKinds>);

    impl Post for EndingPolls {
        fn convert(&mut self) {
            self.0.kind = MoreKinds::Text;
        }
    }

    let mut service = Service::new::<First>();
    service.roll_to::<First<MoreKinds>>();
    service.roll_to::<First>();
    service.roll_to::<First<MoreKinds>>();
    service.template["kind"] = json!({ "Poll": { "answers": 3 } });
    service.roll_to::<First<MoreKinds>>();
    // A retired variant is no longer used, and stays in the type.
    service.template["kind"] = json!("Text");
    service.roll_to::<First<MoreKinds>>();
    service.audit();
    // Once no state and no timer has the variant, it can leave the type.
    service.roll_to::<EndingPolls>();
    service.acknowledged.values_mut().flatten().for_each(|post| post["kind"] = json!("Text"));
    service.roll_to::<First>();
    service.roll_to::<EndingPolls>();
    service.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_field_and_a_variant_are_renamed_and_back_without_a_loss() {
    #[derive(Clone, Serialize, Deserialize)]
    enum Style {
        #[serde(rename = "Text")]
        Plain,
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Renamed {
        number: u32,
        #[serde(rename = "kind")]
        style: Style,
    }
    impl Post for Renamed {}

    let mut service = Service::new::<First>();
    service.roll_to::<Renamed>();
    service.roll_to::<First>();
    service.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_messages_for_an_added_group_wait_through_a_rollback() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Billed(WithFields<false>);

    impl Post for Billed {
        const SERVES_COPIES: bool = true;

        fn accept(&mut self, turn: &mut Turn<Rooms<Self>>) {
            self.0.euros = Some(1);
            let bill = vec![append(&format!("{} ", self.0.number))];
            turn.send_to_at::<Copies>(turn.key().to_owned(), bill, turn.now() + 9 * S);
        }
    }

    let mut service = Service::new::<WithFields<false>>();
    service.roll_to::<Billed>();
    service.roll_to::<WithFields<false>>();
    service.fleet.world.run_for(15 * S);
    assert!(service.fleet.pending() > 0);
    service.roll_to::<Billed>();
    service.audit();
    for (room, posts) in &service.acknowledged {
        let billed = posts.iter().filter(|post| post["euros"] == 1).map(|post| format!("{} ", post["number"]));
        let bills = service.fleet.world.block_on(service.copies.read(room, None, S)).unwrap().state;
        assert_eq!(bills, String::from_iter(billed));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_raised_version_removes_one_field_and_supersedes_another_under_load() {
    #[derive(Clone, Serialize, Deserialize)]
    struct InCents {
        number: u32,
        kind: Kind,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        euros: Option<u32>,
        #[serde(default)]
        cents: u32,
    }

    impl Post for InCents {
        const VERSION: u32 = 2;

        fn accept(&mut self, _: &mut Turn<Rooms<Self>>) {
            self.cents = 100 * self.number + 50;
        }
    }

    let mut service = Service::new::<WithFields<true>>();
    service.template["reply_to"] = json!(7);
    service.roll_to::<WithFields<true>>();
    service.template = json!({ "kind": "Text" });
    service.roll_to::<InCents>();
    service.assert_some_but_not_all(|post| post["cents"].is_u64());
    for post in service.acknowledged.values_mut().flatten() {
        let fields = post.as_object_mut().unwrap();
        fields.remove("reply_to");
        fields.entry("cents").or_insert(json!(0));
    }
    service.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_raised_version_changes_the_type_and_the_meaning_of_a_field_under_load() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Price {
        Net(u32),
        Gross { cents: u32 },
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Taxed {
        number: u32,
        kind: Kind,
        euros: Option<Price>,
    }

    impl Post for Taxed {
        const VERSION: u32 = 2;

        fn accept(&mut self, _: &mut Turn<Rooms<Self>>) {
            self.euros = Some(Price::Gross { cents: self.number });
        }

        fn convert(&mut self) {
            if let Some(Price::Net(euros)) = self.euros {
                self.euros = Some(Price::Gross { cents: 120 * euros });
            }
        }
    }

    let mut service = Service::new::<WithFields<true>>();
    service.roll_to::<Taxed>();
    service.assert_some_but_not_all(|post| post["euros"].is_u64());
    for post in service.acknowledged.values_mut().flatten() {
        if let Some(euros) = post["euros"].as_u64() {
            post["euros"] = json!({ "cents": 120 * euros });
        }
    }
    service.audit();
}
