//! One voter that only calls, and servers that keep a text for each key.

use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{Store, Tables};
use cluster_durable::{Durable, DurableError, Entity, Settings, Turn};
use cluster_manager::health::Health;
use cluster_manager::shards::DurableStats;
use cluster_manager::{Channel, ClusterConfig, HandlerError, Roster};
use cluster_testkit::internal::name_of;
use cluster_testkit::{SimStore, StackConfig, StackWorld};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::wrapper::Abilities;

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const S: Duration = Duration::from_secs(1);
pub(crate) const LATENCY: Duration = Duration::from_millis(10);
pub(crate) const SHARDS: u32 = 4;

/// The files in `dev/stored/0.6.0` hold steps, so a variant keeps its name and its fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Step {
    Append(String),
    Grow(usize),
    Wait(Duration),
    /// Leaves a timer.
    Send(String, Vec<Self>, Duration),
    /// Leaves a plain message.
    Tell(String, Vec<Self>),
    /// Fails unless the text contains this.
    Require(String),
    Reject,
    Panic,
    Delete,
    Erase,
    /// Sets a timer with this name.
    Timer(String, Vec<Self>, Duration),
    Cancel(String),
    /// Leaves a message or a timer for a key of [`Copies`].
    Copy(String, Vec<Self>, Option<Duration>),
    /// Leaves a message for a key of [`Texts`].
    Original(String, Vec<Self>),
    All(Vec<Self>),
}

pub(crate) fn append(text: &str) -> Step {
    Step::Append(text.into())
}

pub(crate) fn tell(key: impl ToString, steps: &[Step]) -> Step {
    Step::Tell(key.to_string(), steps.to_vec())
}

pub(crate) struct Texts<const VERSION: u32 = 1>;

impl<const VERSION: u32> Entity for Texts<VERSION> {
    const CHANNEL: Channel = Channel(100);
    const VERSION: u32 = VERSION;
    type State = String;
    type Request = Vec<Step>;
    /// The length of the text.
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        apply(turn, text, steps).await
    }
}

/// A second group with the same rules.
pub(crate) struct Copies;

impl Entity for Copies {
    const CHANNEL: Channel = Channel(120);
    type State = String;
    type Request = Vec<Step>;
    type Reply = usize;

    async fn handle(&self, turn: &mut Turn<Self>, text: &mut String, steps: Vec<Step>) -> Result<usize, HandlerError> {
        apply(turn, text, steps).await
    }
}

async fn apply<E>(turn: &mut Turn<E>, text: &mut String, mut steps: Vec<Step>) -> Result<usize, HandlerError>
where
    E: Entity<Request = Vec<Step>>,
{
    steps.reverse();
    while let Some(step) = steps.pop() {
        match step {
            Step::Append(more) => text.push_str(&more),
            Step::Grow(len) => text.push_str(&"x".repeat(len)),
            Step::Wait(span) => tokio::time::sleep(span).await,
            Step::Send(key, steps, delay) => turn.send_at(key, steps, turn.now() + delay),
            Step::Tell(key, steps) => turn.send(key, steps),
            Step::Require(part) if text.contains(&part) => {}
            Step::Require(part) => return Err(HandlerError::failed(format!("no {part}"))),
            Step::Reject => return Err(HandlerError::rejected("not today")),
            Step::Panic => std::panic::resume_unwind(Box::new("as ordered")),
            Step::Delete => turn.delete(),
            Step::Erase => turn.erase(),
            Step::Timer(name, steps, delay) => turn.set_timer(name, steps, turn.now() + delay),
            Step::Cancel(name) => turn.cancel_timer(name),
            Step::Copy(key, steps, None) => turn.send_to::<Copies>(key, steps),
            Step::Copy(key, steps, Some(delay)) => turn.send_to_at::<Copies>(key, steps, turn.now() + delay),
            Step::Original(key, steps) => turn.send_to::<Texts>(key, steps),
            Step::All(more) => steps.extend(more.into_iter().rev()),
        }
    }
    Ok(text.len())
}

pub(crate) struct Fleet {
    pub(crate) world: StackWorld,
    pub(crate) store: SimStore<Tables>,
    pub(crate) caller: Durable<Texts>,
    pub(crate) settings: Settings,
    shards: u32,
    abilities: Abilities,
}

impl Fleet {
    /// Node 1 serves every key.
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(crate) fn with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::with_shards(SHARDS, change)
    }

    pub(crate) fn with_shards(shards: u32, change: impl FnOnce(&mut Settings)) -> Self {
        let mut fleet = Self::without_servers(shards, LATENCY, Abilities::All);
        change(&mut fleet.settings);
        fleet.served()
    }

    pub(crate) fn on(latency: Duration, abilities: Abilities) -> Self {
        Self::without_servers(SHARDS, latency, abilities).served()
    }

    pub(crate) fn served(mut self) -> Self {
        self.start(1);
        self.world.run_for(9 * S);
        self
    }

    pub(crate) fn without_servers(shards: u32, latency: Duration, abilities: Abilities) -> Self {
        let configure =
            |i: usize, config: &mut ClusterConfig| config.roster = (i == 0).then(|| Roster::new([name_of(0)]).unwrap());
        let config = StackConfig { configure_one: Some(Arc::new(configure)), lifelines: true, ..Default::default() };
        let mut world = StackWorld::new(config, 1);
        world.start_cluster(1);
        let cluster = world.cluster(0).clone();
        let caller = world.block_on(async { Durable::new(&cluster, "texts", shards) }).unwrap();
        let store = SimStore::new(Tables::default(), latency, 16);
        Self { world, store, caller, settings: Settings::default(), shards, abilities }
    }

    pub(crate) fn start(&mut self, i: usize) {
        self.start_with(i, Texts::<1>, self.shards).unwrap();
    }

    pub(crate) fn start_with(&mut self, i: usize, entity: impl Entity, shards: u32) -> Result<(), DurableError> {
        self.start_on(i, entity, shards, self.abilities.of(self.store.pool(4)))
    }

    pub(crate) fn start_on(
        &mut self,
        i: usize,
        entity: impl Entity,
        shards: u32,
        store: Arc<dyn Store>,
    ) -> Result<(), DurableError> {
        self.world.start(i, &[0]);
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(async {
            Durable::new(&cluster, "texts", shards)?.serve(entity, store, self.settings.clone()).await
        })
    }

    pub(crate) fn ask(&mut self, key: &str, steps: &[Step]) -> Result<usize, DurableError> {
        self.ask_with_id(key, None, steps)
    }

    pub(crate) fn ask_with_id(&mut self, key: &str, id: Option<&str>, steps: &[Step]) -> Result<usize, DurableError> {
        self.world.block_on(self.caller.ask_with_id(key, id, steps.to_vec(), 30 * S))
    }

    /// The request goes on while the world runs.
    pub(crate) fn begin(&mut self, key: &str, steps: &[Step]) -> oneshot::Receiver<Result<usize, DurableError>> {
        let key = key.to_owned();
        let steps = steps.to_vec();
        self.spawn(|caller| async move { caller.ask(&key, steps, 30 * S).await })
    }

    pub(crate) fn spawn<F>(&mut self, work: impl FnOnce(Durable<Texts>) -> F) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let work = work(self.caller.clone());
        self.world.spawn_on(0, async { drop(sender.send(work.await)) });
        receiver
    }

    pub(crate) fn text(&mut self, key: &str) -> String {
        self.world.block_on(self.caller.read(key, None, 30 * S)).unwrap().state
    }

    /// Takes any number of messages, over as many requests as they need.
    pub(crate) fn send_all(&mut self, messages: impl IntoIterator<Item = Step>, per_request: usize) {
        for some in Vec::from_iter(messages).chunks(per_request) {
            self.ask("sender", some).unwrap();
        }
    }

    pub(crate) fn pending(&self) -> usize {
        self.store.inspect(Tables::pending_messages)
    }

    /// Runs until at most this many messages are left, and returns how long that has taken.
    pub(crate) fn drain_to(&mut self, left: usize, limit: Duration) -> Duration {
        let began = self.world.now();
        while self.pending() > left {
            assert!(self.world.now().since(began) < limit, "{} messages are left after {limit:?}", self.pending());
            self.world.run_for(20 * MS);
        }
        self.world.now().since(began)
    }

    pub(crate) fn health(&mut self, i: usize) -> Health {
        let cluster = self.world.cluster(i).clone();
        self.world.block_on(cluster.health())
    }

    pub(crate) fn problem(&mut self, i: usize, kind: &str) -> Option<String> {
        self.health(i).diagnose().into_iter().find(|problem| problem.kind.as_str() == kind).map(|problem| problem.text)
    }

    pub(crate) fn stats(&mut self, i: usize) -> DurableStats {
        self.health(i).shard_stats[0].durable.clone().unwrap()
    }
}
