//! Numbered messages, of which a few fail once. Whatever happens to nodes and store, each arrives in its order, and the
//! others in their first attempt.
//! A lane leads from the key `from N` to `to N`, and through the second group, if any, to `end N`.

use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::Durable;
use cluster_durable::store::Tables;
use cluster_testkit::{Nemesis, SimStore};

use super::process::{Accounts, LONG, Way};

pub(super) const LANES: u64 = 2;
pub(super) const OVERTAKEN: &str = "a message was overtaken";
pub(super) const USED_ATTEMPT: &str = "a message has used an attempt without a fault of its own";

/// Whether the first attempt at this number fails.
pub(super) const fn stumbles(number: u64) -> bool {
    number % 32 == 5
}

/// Now and then, the store cannot read the rows of a receiver, while all else works.
pub(super) async fn damage_rows(nemesis: &Nemesis) {
    let store = nemesis.shared::<SimStore<Tables>>();
    let mut draws = nemesis.rng("unreadable rows");
    let set =
        |lane, is_unreadable| store.query(move |tables| tables.set_unreadable(&format!("to {lane}"), is_unreadable));
    while nemesis.now() < 45 * S {
        // The store's other faults may drop this change, or delay it by up to 8 s.
        let _ = set(draws.below(LANES), draws.below(2) == 0).await;
        nemesis.sleep(Duration::from_millis(128 << draws.below(4))).await;
    }
    nemesis.sleep(9 * S).await;
    for lane in 0..LANES {
        while set(lane, false).await.is_err() {}
    }
}

pub(super) async fn audit(accounts: &Durable<Accounts>, way: Way) -> Result<(), Failure> {
    let receivers = if way == Way::Direct { &["to"][..] } else { &["to", "end"] };
    for lane in 0..LANES {
        let sent = accounts.read(&format!("from {lane}"), None, LONG).await?.state.numbered;
        for key in receivers.iter().map(|name| format!("{name} {lane}")) {
            let account = accounts.read(&key, None, LONG).await?.state;
            if account.repeats > 0 {
                return Err(format!("{USED_ATTEMPT}, at the key {key:?}").into());
            }
            if account.received != Vec::from_iter(0..sent) {
                return Err(
                    format!("{OVERTAKEN} or lost: of {sent}, the key {key:?} got {:?}", account.received).into()
                );
            }
        }
    }
    Ok(())
}
