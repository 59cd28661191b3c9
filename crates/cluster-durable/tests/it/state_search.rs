//! A search by state, for values that no key of the type could have.

use cluster_durable::{Durable, Entity, Turn};
use cluster_manager::{Channel, HandlerError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fleet::{Fleet, LATENCY, S, SHARDS};
use crate::wrapper::Abilities;

#[derive(Default, Serialize, Deserialize)]
enum Payout {
    #[default]
    New,
    InDoubt,
    Paid {
        amount: u32,
        #[serde(default)]
        fee: u32,
    },
    /// It is shown in hexadecimal, which the type does not read.
    Signed(u128),
}

struct Payouts;

impl Entity for Payouts {
    const CHANNEL: Channel = Channel(300);
    type State = Payout;
    type Request = Payout;
    type Reply = ();

    async fn handle(&self, _: &mut Turn<Self>, state: &mut Payout, next: Payout) -> Result<(), HandlerError> {
        *state = next;
        Ok(())
    }
}

#[test]
fn a_value_that_is_no_state_is_named_as_a_misfit_and_still_found() {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    fleet.world.start(1, &[0]);
    let (cluster, store) = (fleet.world.cluster(1).clone(), Abilities::All.of(fleet.store.pool(4)));
    fleet.world.block_on(async {
        let payouts = Durable::new(&cluster, "payouts", SHARDS).unwrap();
        payouts.serve(Payouts, store, fleet.settings.clone()).await.unwrap();
        for (key, state) in
            [("a", Payout::InDoubt), ("b", Payout::Paid { amount: 5, fee: 0 }), ("c", Payout::Signed(1))]
        {
            payouts.ask(key, state, 30 * S).await.unwrap();
        }
    });
    let mut search = |state: Value, limit| fleet.call(1, "keys", &[("state", &state.to_string()), ("limit", limit)]);
    for (state, cause) in [
        (json!("in_doubt"), "InDoubt"),
        (json!(5), "expected"),
        (json!({ "Paid": { "amount": "5", "fee": 0 } }), "expected u32"),
        (json!({ "Paid": { "amount": 5 } }), r#""fee":0"#),
        (json!({ "Paid": { "amount": 5, "fees": 0 } }), r#""fee":0"#),
    ] {
        let answer = search(state, "100").unwrap();
        assert!(answer["misfit"].as_str().is_some_and(|why| why.contains(cause)), "{cause}: {answer}");
    }
    assert_eq!(search(json!("InDoubt"), "100").unwrap()["keys"], json!(["a"]));
    assert_eq!(
        search(json!({ "Paid": { "fee": 0, "amount": 6 } }), "100").unwrap(),
        json!({ "keys": [], "next": null })
    );
    let signed = json!({ "Signed": format!("{:032x}", 1) });
    assert_eq!(search(signed.clone(), "100").unwrap()["keys"], json!(["c"]));
    assert_eq!(search(signed, "1").unwrap()["next"], "a");
}
