//! Tests of the state machine of a peer's connection: step by step, and under random sequences of events.
//!
//! The tests play the driver: they ask `next` for a step, with whether a link is wanted, and report its result. Time is
//! an argument, so nothing sleeps. The back-off and the breaker have the defaults of `PeerConfig`. The back-off doubles
//! from 100 ms to 30 s, and *equal jitter* picks each delay from the upper half of that, by a fixed seed. The breaker
//! opens after five failures in a row, or if half of the last 20 dials have failed, at first for 30 s.

use super::*;
use proptest::prelude::*;

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn lifecycle() -> Lifecycle {
    Lifecycle::new(&PeerConfig::default())
}

/// Two lives of the peer: before and after a restart. It matters only that they differ.
const FIRST: Life = Life::from_raw(1 << 20);
const SECOND: Life = Life::from_raw(2 << 20);

/// Fails this many attempts, each at the earliest time allowed.
fn fail(lifecycle: &mut Lifecycle, mut now: Instant, times: usize) -> Instant {
    for _ in 0..times {
        while let Next::Wait(until) = lifecycle.next(now, true) {
            now = until;
        }
        assert_eq!(lifecycle.state(), PeerState::Connecting);
        lifecycle.handle_failed(now, "no answer".into());
    }
    now
}

#[test]
fn nothing_is_dialled_until_something_is_wanted() {
    let mut lifecycle = lifecycle();
    assert_eq!((lifecycle.next(at(0), false), lifecycle.state()), (Next::Rest, PeerState::Idle));
    assert_eq!((lifecycle.next(at(1), true), lifecycle.state()), (Next::Dial, PeerState::Connecting));
    lifecycle.handle_connected(at(2), FIRST);
    assert_eq!((lifecycle.state(), lifecycle.life()), (PeerState::Connected, Some(FIRST)));
    assert_eq!(lifecycle.take_events(), [PeerEvent::Connected { life: FIRST }]);
}

#[test]
fn five_failures_open_the_breaker_and_a_sign_of_life_closes_it() {
    let mut lifecycle = lifecycle();
    let now = fail(&mut lifecycle, at(0), 5);
    let retry_in: Vec<Duration> = lifecycle
        .take_events()
        .into_iter()
        .filter_map(|e| if let PeerEvent::ConnectFailed { retry_in, .. } = e { Some(retry_in) } else { None })
        .collect();
    // Equal jitter of 100, 200, 400, 800 ms, then the breaker's 30 s.
    for (retry_in, nominal) in retry_in.iter().zip([100, 200, 400, 800]) {
        let nominal = Duration::from_millis(nominal);
        assert!((nominal / 2..=nominal).contains(retry_in), "{retry_in:?} for {nominal:?}");
    }
    assert_eq!(retry_in[4], Duration::from_secs(30));
    assert_eq!(lifecycle.breaker(), BreakerState::Open);
    let until = now + Duration::from_secs(30);
    let mut asked = now + Duration::from_secs(10);
    while let Next::Wait(next) = lifecycle.next(asked, true) {
        asked = next;
        if next == until {
            break;
        }
    }
    assert_eq!((asked, lifecycle.state()), (until, PeerState::BreakerOpen));
    lifecycle.handle_alive();
    assert_eq!(lifecycle.breaker(), BreakerState::Closed);
    assert_eq!(lifecycle.next(asked, true), Next::Dial);
}

#[test]
fn one_that_accepts_and_closes_is_not_dialled_in_a_loop() {
    let mut lifecycle = lifecycle();
    let mut now = at(0);
    let mut waited = Vec::new();
    for _ in 0..4 {
        if let Next::Wait(until) = lifecycle.next(now, true) {
            waited.push(until.since(now));
            now = until;
            assert_eq!(lifecycle.next(now, true), Next::Dial);
        }
        lifecycle.handle_connected(now, FIRST);
        lifecycle.handle_disconnected(now, "closed by the peer".into(), false);
    }
    assert!(waited.len() == 3 && waited.windows(2).all(|w| w[0] < w[1]), "{waited:?}");
    // An answer proves the link, so the back-off starts over.
    while let Next::Wait(until) = lifecycle.next(now, true) {
        now = until;
    }
    lifecycle.handle_connected(now, FIRST);
    lifecycle.handle_proof();
    lifecycle.handle_disconnected(now, "closed by the peer".into(), false);
    assert_eq!((lifecycle.failures(), lifecycle.next(now, true)), (0, Next::Dial));
}

#[test]
fn another_life_is_reported_once() {
    let mut lifecycle = lifecycle();
    for (life, told) in [(FIRST, None), (FIRST, None), (SECOND, Some((FIRST, SECOND))), (SECOND, None)] {
        lifecycle.next(at(0), true);
        lifecycle.handle_connected(at(0), life);
        lifecycle.handle_proof();
        lifecycle.handle_disconnected(at(0), "gone".into(), true);
        let restarted = lifecycle.take_events().into_iter().find_map(|e| match e {
            PeerEvent::Restarted { from, to } => Some((from, to)),
            _ => None,
        });
        assert_eq!(restarted, told);
    }
}

#[test]
fn events_after_closing_change_nothing() {
    let mut lifecycle = lifecycle();
    lifecycle.next(at(0), true);
    lifecycle.handle_close();
    assert_eq!(lifecycle.take_events(), [PeerEvent::Closed]);
    lifecycle.handle_close();
    lifecycle.handle_connected(at(1), FIRST);
    lifecycle.handle_failed(at(1), "late".into());
    lifecycle.handle_disconnected(at(1), "late".into(), false);
    assert_eq!((lifecycle.next(at(2), true), lifecycle.state()), (Next::Stop, PeerState::Closed));
    assert!(lifecycle.take_events().is_empty());
}

/// This side's own limits do not count as failures of the peer.
#[test]
fn a_dial_that_was_never_attempted_backs_off_without_affecting_the_breaker() {
    let mut lifecycle = lifecycle();
    let mut now = at(0);
    for _ in 0..10 {
        while let Next::Wait(until) = lifecycle.next(now, true) {
            now = until;
        }
        lifecycle.handle_deferred(now, "the pool is full".into());
    }
    assert_eq!((lifecycle.breaker(), lifecycle.failures()), (BreakerState::Closed, 10));
}

/// While a link is up or being dialled, nothing is dialled and nothing is forgotten, whatever the driver asks for.
#[test]
fn a_dial_while_connected_or_connecting_is_none() {
    let mut lifecycle = lifecycle();
    assert_eq!(lifecycle.next(at(0), true), Next::Dial);
    for wanted in [true, false] {
        assert_eq!((lifecycle.next(at(1), wanted), lifecycle.state()), (Next::Rest, PeerState::Connecting));
    }
    lifecycle.handle_connected(at(2), FIRST);
    for wanted in [true, false] {
        assert_eq!((lifecycle.next(at(60_000), wanted), lifecycle.life()), (Next::Rest, Some(FIRST)));
    }
    lifecycle.handle_failed(at(60_001), "of an attempt that was never made".into());
    lifecycle.handle_deferred(at(60_001), "nor this one".into());
    assert_eq!((lifecycle.life(), lifecycle.failures()), (Some(FIRST), 0));
    assert_eq!(lifecycle.take_events(), [PeerEvent::Connected { life: FIRST }]);
    // A link that comes up beside the current one replaces it, and both are reported in order.
    lifecycle.handle_connected(at(60_002), SECOND);
    let over = PeerEvent::Disconnected { reason: "another link took its place".into() };
    let restarted = PeerEvent::Restarted { from: FIRST, to: SECOND };
    assert_eq!(lifecycle.take_events(), [over, restarted, PeerEvent::Connected { life: SECOND }]);
}

/// The calls that the driver and the handles make on a `Lifecycle`, except `handle_abandoned`. They are generated in
/// any order, including those that the driver never uses.
#[derive(Debug, Clone, Copy)]
enum Step {
    Next { wanted: bool },
    Connected { life: Life },
    Proof,
    Failed,
    Deferred,
    Lost { orderly: bool },
    Rested,
    Alive,
    Close,
}

fn any_step() -> impl Strategy<Value = Step> {
    // Closing ends everything, so it is rare.
    prop_oneof![
        8 => any::<bool>().prop_map(|unwanted| Step::Next { wanted: !unwanted }),
        6 => prop_oneof![Just(FIRST), Just(SECOND)].prop_map(|life| Step::Connected { life }),
        1 => Just(Step::Proof),
        4 => Just(Step::Failed),
        1 => Just(Step::Deferred),
        3 => any::<bool>().prop_map(|orderly| Step::Lost { orderly }),
        1 => Just(Step::Rested),
        1 => Just(Step::Alive),
        1 => prop::bool::weighted(0.1).prop_map(|close| if close { Step::Close } else { Step::Proof }),
    ]
}

/// Asks for the next step and checks the answer.
fn next_is_right(lifecycle: &mut Lifecycle, now: Instant, wanted: bool) -> Result<(), TestCaseError> {
    let (before, ready_at, life) = (lifecycle.state(), lifecycle.retry_at(), lifecycle.life());
    let busy = matches!(before, PeerState::Connecting | PeerState::Connected);
    match lifecycle.next(now, wanted) {
        Next::Dial => {
            prop_assert!(wanted && !busy && before != PeerState::Closed, "a dial while {before}");
            prop_assert!(ready_at.is_none_or(|at| now >= at), "before its time");
            prop_assert_eq!(lifecycle.state(), PeerState::Connecting);
        }
        Next::Wait(until) => prop_assert!(until > now && !busy),
        Next::Rest => prop_assert!(busy || !wanted, "nothing is done while {before}, and it is wanted"),
        Next::Stop => prop_assert_eq!(before, PeerState::Closed),
    }
    prop_assert!(!busy || (lifecycle.state(), lifecycle.life()) == (before, life), "{before} was forgotten");
    Ok(())
}

proptest! {
    /// Under any sequence of events: a dial begins only if none is in flight and no link is up, and never too early;
    /// and each link reported as up is reported as over before the next.
    #[test]
    fn never_connecting_and_connected(steps in prop::collection::vec((any_step(), 0u64..5_000), 1..100)) {
        let mut lifecycle = lifecycle();
        let (mut now, mut up) = (at(0), false);
        for (step, after) in steps {
            now += Duration::from_millis(after);
            match step {
                Step::Next { wanted } => next_is_right(&mut lifecycle, now, wanted)?,
                Step::Connected { life } => lifecycle.handle_connected(now, life),
                Step::Proof => lifecycle.handle_proof(),
                Step::Failed => lifecycle.handle_failed(now, "no".into()),
                Step::Deferred => lifecycle.handle_deferred(now, "no room".into()),
                Step::Lost { orderly } => lifecycle.handle_disconnected(now, "over".into(), orderly),
                Step::Rested => lifecycle.handle_rested(),
                Step::Alive => lifecycle.handle_alive(),
                Step::Close => lifecycle.handle_close(),
            }
            for event in lifecycle.take_events() {
                match event {
                    PeerEvent::Connected { .. } => { prop_assert!(!up, "up twice"); up = true; }
                    PeerEvent::Disconnected { .. } => { prop_assert!(up, "over twice"); up = false; }
                    // A released link is not reported as over: the outcome of the next dial tells.
                    PeerEvent::ConnectFailed { .. } | PeerEvent::Restarted { .. } => up = false,
                    _ => {}
                }
            }
            prop_assert!(up || lifecycle.state() != PeerState::Connected, "a link that nobody was told of");
        }
    }
}

#[test]
fn states_have_words_of_their_own() {
    let words = [
        (PeerState::Idle, "idle"),
        (PeerState::BackingOff, "backing off"),
        (PeerState::BreakerOpen, "breaker open"),
        (PeerState::Connecting, "connecting"),
        (PeerState::Connected, "connected"),
        (PeerState::Closed, "closed"),
    ];
    words.iter().for_each(|(state, word)| assert_eq!(state.as_str(), *word));
}

#[test]
fn the_last_error_is_kept_until_a_link_proves_itself() {
    let mut lifecycle = lifecycle();
    assert_eq!((lifecycle.last_error(), lifecycle.failures(), lifecycle.retry_at()), (None, 0, None));
    let now = fail(&mut lifecycle, at(0), 1);
    assert_eq!((lifecycle.last_error(), lifecycle.failures()), (Some("no answer"), 1));
    // No attempt is made too early, and one is made on time.
    let Next::Wait(until) = lifecycle.next(now, true) else { panic!("it waits") };
    assert_eq!((lifecycle.retry_at(), lifecycle.state()), (Some(until), PeerState::BackingOff));
    assert_eq!(lifecycle.next(until, true), Next::Dial);
    lifecycle.handle_connected(until, FIRST);
    assert_eq!(lifecycle.last_error(), Some("no answer"), "a link alone proves nothing");
    lifecycle.handle_proof();
    assert_eq!((lifecycle.last_error(), lifecycle.failures()), (None, 0));
}

/// If a link is no longer wanted during the back-off, the peer waits to the end and then rests.
#[test]
fn an_unneeded_peer_goes_idle_when_its_backoff_ends() {
    let mut lifecycle = lifecycle();
    let now = fail(&mut lifecycle, at(0), 1);
    let Next::Wait(until) = lifecycle.next(now, true) else { panic!("it waits") };
    assert_eq!(lifecycle.next(now, false), Next::Wait(until));
    assert_eq!((lifecycle.next(until, false), lifecycle.state()), (Next::Rest, PeerState::Idle));
}

/// Releasing a link with nothing to send is no loss: no event is published, and the next dial is immediate.
#[test]
fn an_idle_link_is_neither_lost_nor_reported() {
    let mut lifecycle = lifecycle();
    assert_eq!(lifecycle.next(at(0), true), Next::Dial);
    lifecycle.handle_connected(at(1), FIRST);
    lifecycle.take_events();
    lifecycle.handle_rested();
    assert_eq!((lifecycle.state(), lifecycle.life()), (PeerState::Idle, None));
    assert_eq!(lifecycle.next(at(2), false), Next::Rest);
    assert_eq!(lifecycle.next(at(3), true), Next::Dial);
    lifecycle.handle_connected(at(4), FIRST);
    assert_eq!(lifecycle.take_events(), [], "the same life: it went on");
    lifecycle.handle_rested();
    assert_eq!(lifecycle.next(at(5), true), Next::Dial);
    lifecycle.handle_connected(at(6), SECOND);
    let restarted = PeerEvent::Restarted { from: FIRST, to: SECOND };
    assert_eq!(lifecycle.take_events(), [restarted, PeerEvent::Connected { life: SECOND }]);
}
