//! The laws of the merge rule.

use super::*;
use crate::Features;
use proptest::prelude::*;

fn claim(incarnation: u64, state: State, meta_version: u32, addr: &str) -> Claim {
    Claim {
        node: "n".parse().unwrap(),
        life: Life::new(1, 1),
        incarnation: Incarnation::from_raw(incarnation),
        state,
        meta_version,
        addr: addr.parse().unwrap(),
        facts: Facts::NONE,
    }
}

const A: &str = "10.0.0.1:1";

/// The complete table of states at lower, equal and higher incarnation: 5 x 5 x 3 cells.
#[test]
fn test_state_transition_precedence() {
    let mut table = String::new();
    for known in State::ALL {
        for heard in State::ALL {
            let wins = |incarnation| claim(incarnation, heard, 0, A).supersedes(&claim(5, known, 0, A));
            let cell = [4, 5, 6].map(|i| if wins(i) { "wins" } else { "-" }).join("/");
            table += &format!("{known:>7} <- {heard:<7} lower/equal/higher: {cell}\n");
            // An independent statement of the merge rule, not derived from the implementation.
            let rank = |s: State| "alive suspect away failed left".find(s.as_str()).unwrap();
            assert_eq!(cell, format!("-/{}/wins", if rank(heard) > rank(known) { "wins" } else { "-" }));
        }
    }
    insta::assert_snapshot!(table);
}

#[test]
fn test_higher_incarnation_wins() {
    assert!(claim(6, State::Alive, 0, A).supersedes(&claim(5, State::Left, 9, A)));
}

#[test]
fn test_lower_incarnation_ignored() {
    assert!(!claim(4, State::Left, 9, A).supersedes(&claim(5, State::Alive, 0, A)));
}

#[test]
fn test_failed_state_not_overwritten_by_alive() {
    assert!(!claim(5, State::Alive, 0, A).supersedes(&claim(5, State::Failed, 0, A)));
}

#[test]
fn ties_are_broken_by_metadata_then_address_then_life() {
    assert!(claim(5, State::Alive, 2, A).supersedes(&claim(5, State::Alive, 1, "10.0.0.9:1")));
    assert!(claim(5, State::Alive, 1, "10.0.0.2:1").supersedes(&claim(5, State::Alive, 1, A)));
    assert!(claim(5, State::Alive, 1, "10.0.0.1:2").supersedes(&claim(5, State::Alive, 1, A)));
    assert!(claim(5, State::Alive, 1, "[::1]:1").supersedes(&claim(5, State::Alive, 1, "127.0.0.1:1")));
    let newer = Claim { life: Life::new(2, 1), ..claim(5, State::Alive, 1, A) };
    assert!(newer.supersedes(&claim(5, State::Alive, 1, A)));
    assert!(Claim { facts: facts(1), ..newer.clone() }.supersedes(&newer), "more is known of it");
}

fn facts(fabric: u32) -> Facts {
    Facts::of(Features::from_bits(fabric, 0))
}

fn any_claim() -> impl Strategy<Value = Claim> {
    let parts = (0u64..4, 0usize..4, 0u32..3, 0u8..3, 0u16..2, 0u32..2, 0u32..2);
    parts.prop_map(|(inc, state, meta, host, port, life, known)| Claim {
        life: Life::new(1, life),
        facts: facts(known),
        ..claim(inc, State::ALL[state], meta, &format!("10.0.0.{host}:{}", port + 1))
    })
}

fn merge(a: &Claim, b: &Claim) -> Claim {
    if b.supersedes(a) { b.clone() } else { a.clone() }
}

proptest! {
    #[test]
    fn merge_is_commutative_associative_idempotent(a in any_claim(), b in any_claim(), c in any_claim()) {
        prop_assert_eq!(merge(&a, &b), merge(&b, &a));
        prop_assert_eq!(merge(&merge(&a, &b), &c), merge(&a, &merge(&b, &c)));
        prop_assert_eq!(merge(&a, &a), a);
    }

    #[test]
    fn any_order_of_updates_ends_in_the_same_state(
        (heard, shuffled) in prop::collection::vec(any_claim(), 1..20)
            .prop_flat_map(|v| (Just(v.clone()), Just(v).prop_shuffle())),
    ) {
        let fold = |claims: &[Claim]| claims[1..].iter().fold(claims[0].clone(), |known, c| merge(&known, c));
        prop_assert_eq!(fold(&heard), fold(&shuffled));
    }
}

#[test]
fn the_living_are_the_alive_and_the_suspect() {
    assert_eq!(State::ALL.map(State::is_live), [true, true, false, false, false]);
    assert_eq!(State::ALL.map(State::keeps_its_place), [true, true, true, false, false]);
    assert_eq!(State::ALL.map(State::is_self_declared), [true, false, true, false, true]);
}

#[test]
fn metadata_lists_its_pairs_by_key_and_keeps_the_last_value() {
    let pairs = [("b", "1"), ("a", "2"), ("b", "3")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    let metadata = Metadata::new(pairs).unwrap();
    assert_eq!(metadata.iter().collect::<Vec<_>>(), [("a", "2"), ("b", "3")]);
    assert!(!metadata.is_empty() && Metadata::default().is_empty());
}

#[test]
fn a_metadata_change_keeps_untouched_keys() {
    let own = |text: &str| text.to_owned();
    let before = Metadata::new([(own("role"), own("follower")), (own("zone"), own("a"))]).unwrap();
    let after = before.with([(own("role"), Some(own("leader"))), (own("load"), None), (own("id"), Some(own("7")))]);
    assert_eq!(after.unwrap().iter().collect::<Vec<_>>(), [("id", "7"), ("role", "leader"), ("zone", "a")]);
    assert_eq!(before.with([(own("role"), None)]).unwrap().iter().collect::<Vec<_>>(), [("zone", "a")]);
    assert_eq!(before.with([(String::new(), Some(own("x")))]), Err(MetadataError::EmptyKey));
}

#[test]
fn metadata_is_bounded() {
    let pair = |k: &str, v: String| Metadata::new([(k.to_owned(), v)]);
    assert_eq!(pair("", "x".into()), Err(MetadataError::EmptyKey));
    assert_eq!(pair("k", "v".repeat(65_536)), Err(MetadataError::TooLong { len: 65_537 }));
    let fits = pair("k", "v".repeat(65_535)).unwrap();
    assert_eq!(fits.value("k").map(str::len), Some(65_535));
    assert_eq!(fits.value("other"), None);
}
