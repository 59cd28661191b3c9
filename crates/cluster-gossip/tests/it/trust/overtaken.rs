//! True statements that arrive in the wrong order.

use std::time::Duration;

use cluster_gossip::Output;
use cluster_gossip::internal::wire::{Entry, Request, Update};
use cluster_types::State;

use super::{held, sealed, tell};
use crate::hand::{alive, node, raised, state};

/// The member has refuted a suspicion while its hello was on the way, and a third node's list came first.
#[test]
fn a_claim_by_the_subject_that_was_overtaken_does_not_lower_its_incarnation() {
    for listed in [State::Alive, State::Suspect] {
        let mut hand = sealed();
        let later = raised(alive("y"), 1);
        tell(&mut hand, "a", Update::unproven(state(later.clone(), listed)));
        hand.link("y");
        tell(&mut hand, "y", Update::unproven(alive("y")));
        assert_eq!(held(&hand, "y"), Some((listed, later.incarnation)));
        let entry = Entry { update: Update::unproven(later), metadata: None, gone_for: Duration::ZERO };
        let push = Request::Push(vec![entry]).encode();
        let is_told = |output| match output {
            Output::Request { to, kind, body, .. } => to == node("y") && (kind, body) == push,
            _ => false,
        };
        assert!(hand.read().into_iter().any(is_told), "if the claim was made up, the member must refute it");
    }
}
