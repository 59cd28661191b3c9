//! When the state file is written, and with which members.

use cluster_gossip::SharedNodeRegistry;
use cluster_pool::transport::RuntimeSpawner;
use cluster_testkit::mocks::{MockNodeRegistry, alive_member};
use cluster_types::internal::sync::Mutex;
use cluster_types::{EventKind, Member};

use super::*;
use crate::machine::storage::MockStorage;

/// The cache of node `a`, between a registry and a disk that are mocks.
struct Fixture {
    _cache: PeerCache,
    events: SharedNodeRegistry,
    members: Arc<Mutex<Vec<Member>>>,
    writes: mpsc::Receiver<Vec<u8>>,
}

impl Fixture {
    /// Returns after the first write.
    async fn start() -> Self {
        let mut fixture = Self::with_disk_full_until(Instant::now());
        assert_eq!(fixture.next_write().await.unwrap(), "");
        fixture
    }

    fn with_disk_full_until(has_room_at: Instant) -> Self {
        let own: NodeId = "a".parse().unwrap();
        let (events, members) = (SharedNodeRegistry::new(own.clone()), Arc::new(Mutex::new(vec![alive_member("a")])));
        let (mut registry, subscription, listed) = (MockNodeRegistry::new(), events.subscribe(), Arc::clone(&members));
        registry.expect_subscribe().once().return_once(|| subscription);
        registry.expect_list_members().returning(move || listed.lock().clone());

        let (mut storage, (written, writes)) = (MockStorage::new(), mpsc::channel(8));
        storage.expect_remove_unfinished().returning(|_| Ok(0));
        storage.expect_read().returning(|_| Err(io::ErrorKind::NotFound.into()));
        storage.expect_replace().returning(move |_, bytes| {
            written.try_send(bytes).unwrap();
            if Instant::now() < has_room_at { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        });

        let file = Some("state".into());
        let names = ("c".parse().unwrap(), own, ([127, 0, 0, 1], 1).into());
        let spawner = RuntimeSpawner::current();
        let cache = PeerCache::start(file, Arc::new(storage), names, 100 * RETRY_MAX, registry, &spawner).unwrap();
        Self { _cache: cache, events, members, writes }
    }

    /// Makes `b` the only other member, without an event.
    fn set_b(&self, state: State) -> Arc<Member> {
        let mut member = alive_member("b");
        member.claim.state = state;
        *self.members.lock() = vec![alive_member("a"), member.clone()];
        Arc::new(member)
    }

    fn publish(&self, kind: EventKind) {
        self.events.note(cluster_types::Instant::ORIGIN, kind);
    }

    /// The members in the next attempt to write, if there is one within ten minutes.
    async fn next_write(&mut self) -> Option<String> {
        let bytes = tokio::time::timeout(10 * RETRY_MAX, self.writes.recv()).await.ok()?.unwrap();
        let file: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        let words = |peer: &serde_json::Value| {
            format!("{}{}", peer["node"].as_str().unwrap(), if peer["left"] == true { " has left" } else { "" })
        };
        Some(Vec::from_iter(file["peers"].as_array().unwrap().iter().map(words)).join(", "))
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_stays_in_the_file_when_it_fails_leaves_or_returns() {
    let mut fixture = Fixture::start().await;
    for (state, expected) in [(State::Failed, "b"), (State::Left, "b has left"), (State::Alive, "b")] {
        fixture.publish(EventKind::Updated(fixture.set_b(state)));
        assert_eq!(fixture.next_write().await.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_within_a_second_make_one_write_of_the_last_state() {
    let mut fixture = Fixture::start().await;
    let began = Instant::now();
    fixture.publish(EventKind::Joined(fixture.set_b(State::Alive)));
    tokio::time::advance(INTERVAL / 2).await;
    fixture.publish(EventKind::Left(fixture.set_b(State::Left)));
    assert_eq!(fixture.next_write().await.unwrap(), "b has left");
    assert!(began.elapsed() >= INTERVAL);
    assert_eq!(fixture.next_write().await, None);
}

#[tokio::test(start_paused = true)]
async fn events_about_no_member_cause_a_write_only_if_some_were_missed() {
    let mut fixture = Fixture::start().await;
    fixture.set_b(State::Alive);
    fixture.publish(EventKind::Merged { members: 2 });
    assert_eq!(fixture.next_write().await, None);
    (0..10_000).for_each(|members| fixture.publish(EventKind::Merged { members }));
    assert_eq!(fixture.next_write().await.unwrap(), "b");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_failed_is_tried_again_though_nothing_changes() {
    let mut fixture = Fixture::with_disk_full_until(Instant::now() + Duration::from_secs(200));
    fixture.next_write().await.unwrap();
    for expected in [1, 2, 4, 8, 16, 32, 60, 60, 60] {
        let failed_at = Instant::now();
        fixture.next_write().await.unwrap();
        assert_eq!(failed_at.elapsed().as_secs(), expected, "twice as long each time, up to a minute");
    }
    assert_eq!(fixture.next_write().await, None, "the last attempt found room");
}
