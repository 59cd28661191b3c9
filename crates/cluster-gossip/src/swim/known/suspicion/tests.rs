//! How votes are recorded, and how old they count as.

use super::*;

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A vote by the accuser with a silence of 1 s, counted from `sign_ms` on the accuser's clock.
fn vote(life: u32, sign_ms: u64, age: u64) -> Vote {
    let life = Life::new(1, life);
    Vote { accuser: accuser(), life, sign_ms, silence: ms(1_000), unanswered: ms(400), age: ms(age), ended: false }
}

fn accuser() -> NodeId {
    "a".parse().unwrap()
}

/// Delivers a vote that `sender` passes on.
fn heard(suspicion: &mut Suspicion, now: u64, sender: &str, vote: Vote) -> Heard {
    let record = VoteRecord::sent_by(&sender.parse().unwrap(), at(now), &vote, None);
    suspicion.enter(at(now), vote.accuser, record)
}

/// Since when the accuser has heard nothing, by this node's clock.
fn silent_since(suspicion: &Suspicion) -> Instant {
    suspicion.votes[&accuser()].silent_since()
}

#[test]
fn votes_are_entered_once_renewed_and_cleared() {
    let (a, b): (NodeId, NodeId) = (accuser(), "b".parse().unwrap());
    let mut suspicion = Suspicion::default();
    assert!(!suspicion.accuses(&a));
    assert_eq!(heard(&mut suspicion, 2_100, "a", vote(1, 1_000, 0)), Heard::New);
    assert_eq!(heard(&mut suspicion, 2_200, "a", vote(1, 1_000, 100)), Heard::Known, "the same word again");
    let sign = SignOfLife::own(Life::new(1, 2), at(1_500));
    assert_eq!(
        suspicion.enter(at(2_600), b.clone(), VoteRecord::own(at(2_600), sign, at(1_500), at(2_500))),
        Heard::New
    );
    assert!(suspicion.accuses(&a) && suspicion.accuses(&b));
    assert_eq!(suspicion.began, Some(at(2_100)), "the first of them");
    let (vote, _) = suspicion.vote_of(&b, at(4_000)).unwrap();
    assert_eq!((vote.silence, vote.unanswered, vote.age), (ms(1_100), ms(100), ms(1_400)));

    assert!(suspicion.renew(&b, at(4_000)));
    let (renewed, _) = suspicion.vote_of(&b, at(4_100)).unwrap();
    assert_eq!((renewed.silence, renewed.unanswered, renewed.age), (ms(0), ms(0), ms(100)));
    assert!(!suspicion.renew(&"c".parse().unwrap(), at(9_000)), "who accuses nobody has nothing to renew");

    suspicion.clear();
    assert!(!suspicion.accuses(&b) && suspicion.vote_of(&b, at(5_000)).is_none());
    assert_eq!(suspicion.began, None);
}

/// The accuser itself says how old its vote is. If others pass it on, it is as old as two of them say: a single one
/// could say anything.
#[test]
fn the_age_of_a_vote_is_what_its_accuser_or_two_forwarders_say() {
    // Takes (now, sender, stated age); returns since when the silence counts.
    let told = |by: &[(u64, &str, u64)]| {
        let mut suspicion = Suspicion::default();
        for (now, sender, age) in by {
            heard(&mut suspicion, *now, sender, vote(1, 1_000, *age));
        }
        silent_since(&suspicion)
    };
    assert_eq!(told(&[(5_000, "a", 3_000)]), at(1_000), "signed at 2,000, a second after the sign");
    assert_eq!(told(&[(5_000, "x", 3_000)]), at(4_000), "one teller: signed by now");
    assert_eq!(told(&[(5_000, "x", 3_000), (6_000, "x", 4_000)]), at(4_000), "the same again");
    assert_eq!(told(&[(5_000, "x", 3_000), (5_500, "y", 2_900)]), at(1_600), "the later of the two");
    assert_eq!(told(&[(5_000, "x", 4_900), (5_500, "y", 2_900), (5_600, "z", 3_100)]), at(1_500));
    assert_eq!(told(&[(5_000, "x", 3_000), (5_500, "a", 3_400)]), at(1_100), "the accuser itself");
    assert_eq!(told(&[(5_000, "a", 3_000), (5_500, "x", 5_400)]), at(1_000), "it knows best");
}

/// A node passes a vote on with the age that is certain, whatever ages it was told.
#[test]
fn a_vote_is_passed_on_as_old_as_it_surely_is() {
    let mut suspicion = Suspicion::default();
    heard(&mut suspicion, 5_000, "x", vote(1, 1_000, 3_000));
    let age = |suspicion: &Suspicion| suspicion.vote_of(&accuser(), at(7_000)).unwrap().0;
    assert_eq!((age(&suspicion).age, age(&suspicion).silence, age(&suspicion).sign_ms), (ms(2_000), ms(1_000), 1_000));
    heard(&mut suspicion, 5_000, "y", vote(1, 1_000, 2_500));
    assert_eq!(age(&suspicion).age, ms(4_500));
}

/// Signs are ordered by the accuser's own clock, whatever path the votes take.
#[test]
fn only_a_later_sign_is_news_and_a_former_one_nothing() {
    let mut suspicion = Suspicion::default();
    assert_eq!(heard(&mut suspicion, 9_000, "a", vote(1, 5_000, 7_000)), Heard::New);
    assert_eq!(heard(&mut suspicion, 9_000, "a", vote(1, 5_251, 6_900)), Heard::Renewed);
    assert_eq!(heard(&mut suspicion, 9_000, "a", vote(1, 5_000, 7_100)), Heard::Known);
    assert_eq!(silent_since(&suspicion), at(1_100), "it came too late");
    assert_eq!(heard(&mut suspicion, 9_000, "a", vote(2, 7, 5_000)), Heard::Renewed, "another process of it");
    assert_eq!(heard(&mut suspicion, 9_000, "a", vote(1, 9_000, 7_500)), Heard::Known, "a former one");
    assert_eq!(silent_since(&suspicion), at(3_000));
}

/// An accuser that hears its subject several times a second gossips this now and then, rather than never.
#[test]
fn many_small_steps_are_news_when_they_add_up() {
    let own: NodeId = "b".parse().unwrap();
    let mut suspicion = Suspicion::default();
    suspicion.enter(at(0), own.clone(), VoteRecord::own(at(0), SignOfLife::own(Life::new(1, 2), at(0)), at(0), at(0)));
    let renewed: Vec<bool> = [200, 400, 600].map(|ms| suspicion.renew(&own, at(ms))).to_vec();
    assert_eq!(renewed, [false, true, false]);
    heard(&mut suspicion, 1_000, "a", vote(1, 0, 0));
    let heard = [100, 200, 300, 400, 560].map(|sign| heard(&mut suspicion, 1_000, "a", vote(1, sign, 0)));
    use Heard::{Known, Renewed};
    assert_eq!(heard, [Known, Known, Renewed, Known, Renewed], "each by what was told last");
}

#[test]
fn an_accuser_that_stood_still_counts_less() {
    let own: NodeId = "b".parse().unwrap();
    let mut suspicion = Suspicion::default();
    heard(&mut suspicion, 5_000, "a", vote(1, 1_000, 3_000));
    let sign = SignOfLife::own(Life::new(1, 2), at(1_000));
    suspicion.enter(at(5_000), own.clone(), VoteRecord::own(at(5_000), sign, at(1_000), at(2_000)));
    suspicion.shift(&own, at(5_000), ms(300));
    let record = |of: &NodeId| suspicion.votes[of].clone();
    assert_eq!((record(&accuser()).silent_since(), record(&own).silent_since()), (at(1_000), at(1_300)));
    assert_eq!((record(&own).unanswered_since(), record(&own).sign.ms), (at(2_300), 1_300));
    suspicion.shift(&own, at(5_000), Duration::from_secs(60));
    let (vote, proof) = suspicion.vote_of(&own, at(5_000)).unwrap();
    assert_eq!((vote.unanswered, proof), (Duration::ZERO, None), "nothing begins in the future");
}
