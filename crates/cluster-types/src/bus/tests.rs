//! Snapshots and numbered events fit together, for fast and slow subscribers.

use super::*;

fn counter(capacity: usize) -> EventBus<u64, u64> {
    EventBus::new(0, capacity)
}

fn add(bus: &EventBus<u64, u64>, n: u64) {
    bus.publish(|sum| {
        *sum += n;
        Some(n)
    });
}

/// Everything a subscriber can read now, as one line of text.
fn drain(sub: &mut Subscription<u64, u64>) -> String {
    let mut lines = Vec::new();
    while let Ok(delivery) = sub.try_recv() {
        lines.push(match delivery {
            Delivery::Snapshot { seq, state } => format!("snapshot {state} at {seq}"),
            Delivery::Event { seq, event } => format!("+{event} as {seq}"),
            Delivery::Lagged { missed } => format!("lagged by {missed}"),
        });
    }
    lines.join(", ")
}

#[test]
fn the_kept_events_can_be_looked_through() {
    let bus = counter(3);
    (1..=5).for_each(|n| add(&bus, n));
    let odd: Vec<u64> = bus.recent(|n| n % 2 == 1).iter().map(|n| **n).collect();
    assert_eq!(odd, [3, 5], "the first two have left the ring");
}

#[test]
fn a_snapshot_comes_first_and_the_deltas_continue_it() {
    let bus = counter(8);
    add(&bus, 5);
    let mut sub = bus.subscribe();
    add(&bus, 2);
    assert_eq!(drain(&mut sub), "snapshot 5 at 1, +2 as 2", "the snapshot is of the moment of subscribing");
    add(&bus, 3);
    assert_eq!(drain(&mut sub), "+3 as 3");
    assert_eq!(bus.read(|sum| *sum), 10);
}

#[test]
fn a_slow_subscriber_learns_how_much_it_missed_and_resyncs() {
    let bus = counter(2);
    let (mut slow, mut fast) = (bus.subscribe(), bus.subscribe());
    drain(&mut slow);
    drain(&mut fast);
    for n in 1..=3 {
        add(&bus, n);
        assert_eq!(drain(&mut fast), format!("+{n} as {n}"));
    }
    assert_eq!(drain(&mut slow), "lagged by 3, snapshot 6 at 3");
    assert_eq!(bus.dropped(), 3);
    add(&bus, 4);
    assert_eq!(drain(&mut slow), "+4 as 4");
}

#[test]
fn a_full_ring_is_read_to_its_last_event_without_loss() {
    let bus = counter(2);
    let mut sub = bus.subscribe();
    drain(&mut sub);
    add(&bus, 1);
    add(&bus, 2);
    assert_eq!(drain(&mut sub), "+1 as 1, +2 as 2");
    assert_eq!(bus.dropped(), 0);
}

#[test]
fn a_change_without_events_is_not_a_delivery() {
    let bus = counter(2);
    let mut sub = bus.subscribe();
    drain(&mut sub);
    bus.publish(|sum| {
        *sum = 9;
        None
    });
    assert_eq!(sub.try_recv(), Err(Empty::Pending));
    assert_eq!(drain(&mut bus.subscribe()), "snapshot 9 at 0");
}

/// A publisher at full speed with several kinds of readers. Each reader sees consecutive numbers except where a lag
/// was reported, and ends with the publisher's sum.
#[test]
fn readers_on_other_threads_never_slow_or_confuse_the_publisher() {
    const EVENTS: u64 = 20_000;
    let bus = counter(64);
    let never_read = bus.subscribe();
    let sums: Vec<u64> = std::thread::scope(|scope| {
        let follow = |mut sub: Subscription<u64, u64>| {
            let (mut sum, mut last) = (0, None);
            loop {
                match sub.try_recv() {
                    Ok(Delivery::Snapshot { seq, state }) => (sum, last) = (state, Some(seq)),
                    Ok(Delivery::Event { seq, event }) => {
                        assert_eq!(Some(seq), last.map(|l| l + 1));
                        (sum, last) = (sum + *event, Some(seq));
                    }
                    Ok(Delivery::Lagged { missed }) => assert!(missed > 0),
                    Err(Empty::Pending) => std::thread::yield_now(),
                    Err(Empty::Closed) => return sum,
                }
            }
        };
        let readers: Vec<_> = (0..3).map(|_| bus.subscribe()).map(|sub| scope.spawn(move || follow(sub))).collect();
        (1..=EVENTS).for_each(|n| add(&bus, n));
        bus.close();
        readers.into_iter().map(|reader| reader.join().unwrap()).collect()
    });
    assert_eq!(sums, [EVENTS * (EVENTS + 1) / 2; 3]);
    drop(never_read);
}

/// Waking tasks is the expensive part of publishing. It happens for events, not for changes without events.
#[test]
fn only_an_event_wakes_the_parked() {
    let bus = counter(2);
    let mut sub = bus.subscribe();
    drain(&mut sub);
    let mut recv = parked(&mut sub);
    assert!(!recv.is_woken_by(|| bus.publish(|sum| {
        *sum += 1;
        None
    })));
    assert!(recv.is_woken_by(|| add(&bus, 1)));
}

type Receiving<'a> = dyn Future<Output = Option<Delivery<u64, u64>>> + 'a;

/// A `recv` that is waiting, with a flag that its waker sets.
struct Parked<'a> {
    recv: std::pin::Pin<Box<Receiving<'a>>>,
    woken: Arc<Flag>,
}

#[derive(Default)]
struct Flag(std::sync::atomic::AtomicBool);

impl std::task::Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, std::sync::atomic::Ordering::SeqCst);
    }
}

fn parked(sub: &mut Subscription<u64, u64>) -> Parked<'_> {
    Parked { recv: Box::pin(sub.recv()), woken: Arc::default() }
}

impl Parked<'_> {
    fn is_woken_by(&mut self, act: impl FnOnce()) -> bool {
        let waker = std::task::Waker::from(Arc::clone(&self.woken));
        let poll = self.recv.as_mut().poll(&mut std::task::Context::from_waker(&waker));
        assert!(poll.is_pending());
        act();
        self.woken.0.swap(false, std::sync::atomic::Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_parked_subscriber_is_woken_by_events_and_by_the_end() {
    let bus = counter(2);
    let mut sub = bus.subscribe();
    let reader = async {
        let mut seen = 0;
        while sub.recv().await.is_some() {
            seen += 1;
        }
        seen
    };
    let writer = async {
        tokio::task::yield_now().await;
        add(&bus, 1);
        tokio::task::yield_now().await;
        bus.close();
        add(&bus, 2);
    };
    let (seen, ()) = tokio::join!(reader, writer);
    assert_eq!(seen, 2, "the snapshot and one event; nothing after the end");
}
