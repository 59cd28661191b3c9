//! Comparing views: what it costs when they are equal, and that they are equal afterwards if they were not.

use cluster_gossip::internal::wire::{Answer, Request};
use cluster_gossip::{ForgetError, Output, PeerInfo, Swim, SwimConfig};
use cluster_types::{Claim, Instant, Metadata, NodeId, Seed, State};
use proptest::prelude::*;

use crate::hand::{BOOT_MS, alive, node, raised, state};

/// A core named `own` that has learnt these claims from `other`, to which it is linked, and from another member as
/// well.
fn core(own: &str, other: &str, claims: &[Claim]) -> Swim {
    let cluster = "test".parse().expect("a name");
    let now = Instant::ORIGIN;
    let mut swim = Swim::new(SwimConfig::lan(), &cluster, alive(own), Metadata::default(), BOOT_MS, Seed::new(5), now);
    swim.handle_link_up(now, PeerInfo::from(&alive(other)));
    for claim in std::iter::once(&alive(other)).chain(claims) {
        let entry = cluster_gossip::internal::wire::Entry {
            update: cluster_gossip::internal::wire::Update::unproven(claim.clone()),
            metadata: None,
            gone_for: std::time::Duration::ZERO,
        };
        let (kind, body) = Request::Push(vec![entry]).encode();
        swim.handle_request(now, &info(other), kind, &body);
        swim.handle_request(now, &info("somebody"), kind, &body);
    }
    while swim.poll_output().is_some() {}
    swim
}

fn info(name: &str) -> PeerInfo {
    PeerInfo::from(&alive(name))
}

/// Lets `one` compare with `other` until it sends no more requests. Returns the kinds and lengths of all messages.
fn compare(one: &mut Swim, other: &mut Swim, at_s: u64) -> Vec<(u16, usize)> {
    let now = Instant::after_origin(std::time::Duration::from_secs(at_s));
    let mut over = Vec::new();
    one.handle_timeout(now);
    for _ in 0..20 {
        let mut requests = Vec::new();
        while let Some(output) = one.poll_output() {
            if let Output::Request { token, kind, body, .. } = output {
                requests.push((token, kind, body));
            }
        }
        if requests.is_empty() {
            return over;
        }
        for (token, kind, body) in requests {
            over.push((kind, body.len()));
            let answer = other.handle_request(now, &info("one"), kind, &body).expect("an answer");
            over.push((answer.0, answer.1.len()));
            one.handle_answer(now, token, Ok(answer));
        }
        while other.poll_output().is_some() {}
    }
    panic!("they never end: {over:?}");
}

fn held(swim: &Swim, name: &NodeId) -> Option<Claim> {
    swim.member(name).map(|member| member.claim.clone())
}

fn claims(count: usize) -> Vec<Claim> {
    (0..count).map(|i| alive(&format!("p{i:03}"))).collect()
}

#[test]
fn equal_views_cost_less_than_256_bytes() {
    for count in [0, 10, 300] {
        let (mut one, mut other) = (core("one", "two", &claims(count)), core("two", "one", &claims(count)));
        let over = compare(&mut one, &mut other, 1);
        assert_eq!(over.len(), 2, "one question, one answer: {over:?}");
        let bytes: usize = over.iter().map(|(_, len)| len).sum();
        assert!(bytes <= 256, "{bytes}");
    }
}

/// The list may come from a member that was isolated and took all others for dead.
#[test]
fn a_verdict_in_a_list_is_a_suspicion_at_first() {
    let (left, mut right) = (claims(5), claims(5));
    right[2] = state(right[2].clone(), State::Failed);
    let (mut one, mut other) = (core("one", "two", &left), core("two", "one", &right));
    compare(&mut one, &mut other, 1);
    assert_eq!(held(&one, &right[2].node).unwrap().state, State::Suspect);
    // It is not refuted, and there is no other member whose vote could be waited for.
    let failed_at = (2..60).find(|at_s| {
        compare(&mut one, &mut other, *at_s);
        held(&one, &right[2].node).unwrap().state == State::Failed
    });
    // The suspicion of the first second is P old at the comparison of the eighth, and the next timers run at the ninth.
    assert_eq!(failed_at, Some(9));
}

/// Three members of three hundred differ: the buckets are compared, and only members in differing buckets are sent.
#[test]
fn a_small_difference_between_large_views_costs_little() {
    let (mut left, mut right) = (claims(300), claims(300));
    left[7] = raised(left[7].clone(), 3);
    right[90] = state(right[90].clone(), State::Left);
    right.remove(250);
    let (mut one, mut other) = (core("one", "two", &left), core("two", "one", &right));
    let over = compare(&mut one, &mut other, 1);
    let bytes: usize = over.iter().map(|(_, len)| len).sum();
    let whole = Answer::Entries(
        claims(300)
            .into_iter()
            .map(|claim| cluster_gossip::internal::wire::Entry {
                update: cluster_gossip::internal::wire::Update::unproven(claim),
                metadata: None,
                gone_for: std::time::Duration::ZERO,
            })
            .collect(),
    );
    let whole = whole.encode().1.len();
    assert!(bytes < whole / 3, "{bytes} of {whole}: {over:?}");
    for claim in claims(300) {
        assert_eq!(held(&one, &claim.node), held(&other, &claim.node));
    }
    assert_eq!(held(&other, &left[7].node), Some(left[7].clone()));
    assert_eq!(held(&one, &node("p090")).unwrap().state, State::Left);
    assert!(held(&other, &node("p250")).is_some());
    assert_eq!(compare(&mut one, &mut other, 100).len(), 2, "and now they are equal");
}

/// Whichever of the two forgot a member, and whichever asks: afterwards both have forgotten it.
#[test]
fn comparing_views_spreads_the_removal_of_a_forgotten_member() {
    let now = Instant::after_origin(std::time::Duration::from_secs(1));
    for (count, asker_knows, end) in
        [(10, true, State::Failed), (10, false, State::Left), (300, true, State::Left), (300, false, State::Failed)]
    {
        let mut all = claims(count);
        let gone = all[3].node.clone();
        all[3] = state(all[3].clone(), end);
        let (mut one, mut other) = (core("one", "two", &all), core("two", "one", &all));
        let knows = if asker_knows { &mut one } else { &mut other };
        let unwilling = |node: &NodeId, state| ForgetError::StillThere { node: node.clone(), state };
        assert_eq!(knows.forget(now, &all[4].node), Err(unwilling(&all[4].node, State::Alive)));
        assert_eq!(knows.forget(now, &gone), Ok(()));
        assert_eq!(knows.forget(now, &gone), Err(ForgetError::Unknown { node: gone.clone() }));
        compare(&mut one, &mut other, 2);
        assert_eq!([&one, &other].map(|swim| held(swim, &gone)), [None, None], "{count} {asker_knows}");
        assert_eq!(compare(&mut one, &mut other, 100).len(), 2, "and there is nothing more to say");
        // It returns as another process, or was never gone.
        let back = raised(alive(gone.as_str()), 1 << 12);
        let mut third = core("three", "one", std::slice::from_ref(&back));
        compare(&mut third, &mut one, 200);
        assert_eq!(held(&one, &gone), Some(back));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// However two views differ, after one comparison both have the greater claim about every member.
    #[test]
    fn views_are_equal_after_a_comparison(
        count in prop::sample::select(vec![3usize, 30, 31, 32, 33, 34, 80]),
        changes in prop::collection::vec((0usize..80, any::<bool>(), 0usize..4, 0u64..3, any::<bool>()), 0..30),
    ) {
        let (mut left, mut right) = (claims(count), claims(count));
        for (i, on_left, to, raise, gone) in changes {
            let side = if on_left { &mut left } else { &mut right };
            if side.is_empty() {
                continue;
            }
            let i = i % side.len();
            // Suspicions need not be equal in both views, and verdicts are not believed at once.
            let to = [State::Alive, State::Left, State::Left, State::Alive][to];
            side[i] = state(raised(side[i].clone(), raise), to);
            if gone {
                side.remove(i);
            }
        }
        let (mut one, mut other) = (core("one", "two", &left), core("two", "one", &right));
        compare(&mut one, &mut other, 1);
        for claim in claims(count) {
            prop_assert_eq!(held(&one, &claim.node), held(&other, &claim.node), "{}", claim.node);
        }
        prop_assert_eq!(compare(&mut one, &mut other, 100).len(), 2);
    }
}

#[test]
fn a_node_with_one_peer_compares_twice_as_often() {
    for (peers, expected) in [(&["a"][..], 11_250..=18_750), (&["a", "b"], 22_500..=37_500)] {
        let syncs = crate::hand::Hand::settled(peers).record(200_000, peers).syncs();
        assert!(syncs.len() > 3 && syncs.windows(2).all(|at| expected.contains(&(at[1] - at[0]))), "{syncs:?}");
    }
}
