//! What an older release does to the fields of a newer one, in structs that do not carry them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use cluster_durable::{Channel, Durable, Entity, HandlerError, Turn};
use cluster_manager::layers::LayerError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Added, Coupon, Nothing, Rollout, ask_older_owner, assert_waits_for, call};
use crate::fleet::{Fleet, LATENCY, S, SHARDS, Texts};
use crate::node::Log;
use crate::wrapper::Abilities;

#[derive(Serialize, Deserialize)]
enum Command<Show> {
    Set(Box<Show>),
    Count,
    Reseat,
    Approve,
    Pay,
    /// Passes the first seat on to another key.
    Archive,
    /// Passes the whole state on to another key, and deletes it.
    Close,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The newer release has a `price` or a `by` in each type.
macro_rules! release {
    ($name:ident $(, $price:ident, $by:ident)?) => {
        mod $name {
            use super::*;

            #[derive(Debug, Default, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Seat {
                pub(super) id: u32,
                pub(super) holder: Option<String>,
                pub(super) until: u32,
                $(pub(super) $price: u32,)?
            }

            #[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
            pub(super) enum Refund {
                Asked { cents: u32, $($by: Option<String>)? },
                Approved { cents: u32, $($by: Option<String>)? },
                Paid { cents: u32, $($by: Option<u64>)? },
            }

            #[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Show {
                pub(super) count: u32,
                pub(super) seats: Vec<Seat>,
                pub(super) refund: Option<Refund>,
                #[serde(skip_serializing_if = "is_default")]
                pub(super) template: Seat,
                pub(super) refunds: HashSet<Refund>,
                pub(super) visits: HashMap<Seat, u32>,
            }

            impl Added for Show {}

            pub(super) struct Shows;

            impl Entity for Shows {
                const CHANNEL: Channel = Texts::<1>::CHANNEL;
                type State = Show;
                type Request = Command<Show>;
                type Reply = ();

                async fn handle(
                    &self,
                    turn: &mut Turn<Self>,
                    show: &mut Show,
                    command: Command<Show>,
                ) -> Result<(), HandlerError> {
                    match command {
                        Command::Set(new) => *show = *new,
                        Command::Count => show.count += 1,
                        Command::Reseat => {
                            show.seats[1].holder = show.seats[0].holder.take();
                            show.seats[1].until = std::mem::take(&mut show.seats[0].until);
                        }
                        Command::Approve => show.refund = Some(Refund::Approved { cents: 500, $($by: None)? }),
                        Command::Pay => show.refund = Some(Refund::Paid { cents: 500, $($by: None)? }),
                        Command::Archive => {
                            let archive = Show { seats: vec![show.seats.remove(0)], ..Show::default() };
                            turn.send("archive", Command::Set(archive.into()));
                        }
                        Command::Close => {
                            turn.send("archive", Command::Set(show.clone().into()));
                            turn.delete();
                        }
                    }
                    Ok(())
                }
            }
        }
    };
}

release! { older }
release! { newer, price, by }

use newer::{Refund, Seat, Show};

fn show(fields: Value) -> Show {
    serde_json::from_value(fields).unwrap()
}

/// The newer release stores a state, and the older one runs a command. Returns what the newer one then reads, and what
/// the older one's health says about dropped fields.
fn after_rollback(stored: &Show, command: Command<Show>) -> (Show, Option<String>) {
    after_rollback_of(stored, vec![("k", command)])
}

/// The same with a command for each key. It reads the key `k`.
fn after_rollback_of(stored: &Show, commands: Vec<(&str, Command<Show>)>) -> (Show, Option<String>) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let cluster = fleet.world.cluster(0).clone();
    let shows = fleet.world.block_on(async { Durable::<newer::Shows>::new(&cluster, "texts", SHARDS) }).unwrap();
    fleet.start_with(1, newer::Shows, SHARDS).unwrap();
    for (key, _) in &commands {
        fleet.world.block_on(shows.ask(key, Command::Set(stored.clone().into()), TIMEOUT)).unwrap();
    }
    fleet.start_with(2, older::Shows, SHARDS).unwrap();
    fleet.world.leave(1);
    fleet.world.run_for(9 * S);
    for (key, command) in commands {
        fleet.world.block_on(shows.ask(key, command, TIMEOUT)).unwrap();
    }
    (fleet.world.block_on(shows.read("k", None, TIMEOUT)).unwrap().state, fleet.problem(2, "durable_field_dropped"))
}

#[test]
fn two_seats_that_change_in_place_keep_their_own_prices() {
    let stored =
        json!({ "seats": [{ "id": 1, "price": 900, "holder": "ann", "until": 5 }, { "id": 2, "price": 100 }] });
    let right = json!({ "seats": [{ "id": 1, "price": 900 }, { "id": 2, "price": 100, "holder": "ann", "until": 5 }] });
    assert_eq!(after_rollback(&show(stored), Command::Reseat), (show(right), None));
}

#[test]
fn no_approver_and_no_payer_appears_whom_nobody_wrote() {
    let asked = show(json!({ "refund": { "Asked": { "cents": 500, "by": "ann" } } }));
    assert_eq!(after_rollback(&asked, Command::Approve).0.refund, Some(Refund::Approved { cents: 500, by: None }));
    assert_eq!(after_rollback(&asked, Command::Pay).0.refund, Some(Refund::Paid { cents: 500, by: None }));
}

#[track_caller]
fn assert_outlasts_a_count(stored: Show) {
    assert_eq!(after_rollback(&stored, Command::Count), (Show { count: 1, ..stored }, None));
}

#[test]
fn an_unrelated_change_leaves_the_fields_below_skip_serializing_if() {
    assert_outlasts_a_count(show(json!({ "template": { "price": 900 } })));
}

#[test]
fn an_unrelated_change_leaves_the_fields_in_a_set() {
    let both = |cents: u32| [Refund::Asked { cents, by: Some(cents.to_string()) }, Refund::Paid { cents, by: Some(7) }];
    assert_outlasts_a_count(Show { refunds: (0..20).flat_map(both).collect(), ..Show::default() });
}

#[test]
fn an_unrelated_change_leaves_the_fields_in_keys() {
    let visits = (1..20).map(|id| (Seat { id, price: 100 * id, ..Seat::default() }, id)).collect();
    assert_outlasts_a_count(Show { visits, ..Show::default() });
}

#[test]
fn a_request_waits_for_a_field_below_skip_serializing_if() {
    assert_waits_for("price", &ask_older_owner::<older::Show, _, 1>(show(json!({ "template": { "price": 900 } }))));
}

#[test]
fn a_field_that_is_dropped_on_its_way_into_a_message_is_reported() {
    for command in [Command::Archive, Command::Close] {
        let (log, _guard) = Log::capture();
        let problem = after_rollback(&show(json!({ "seats": [{ "id": 1, "price": 900 }] })), command).1.unwrap();
        assert!(problem.contains(r#"the key "k" loses the fields ["price"]"#), "{problem}");
        assert!(log.text().lines().any(|line| line.contains("WARN") && line.contains("price")), "{}", log.text());
    }
    let unused = show(json!({ "seats": [{ "id": 1, "price": 0 }] }));
    assert_eq!(after_rollback(&unused, Command::Archive).1, None);
}

#[test]
fn the_log_names_each_key_that_loses_a_field() {
    let (log, _guard) = Log::capture();
    let keys = ["first-show", "second-show", "third-show"];
    after_rollback_of(
        &show(json!({ "seats": [{ "id": 1, "price": 900 }] })),
        keys.map(|key| (key, Command::Archive)).into(),
    );
    for key in keys {
        assert!(log.text().lines().any(|line| line.contains(key) && line.contains("loses the fields")), "{key}");
    }
}

#[test]
fn an_operator_releases_a_message_that_waits_after_a_rollback() {
    let (log, _guard) = Log::capture();
    let mut rollout = Rollout::new();
    rollout.release::<Coupon, 1>();
    rollout.add("spring", None).unwrap();
    rollout.add("late", Some(15 * S)).unwrap();
    rollout.add("later", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 1>();
    let fleet = &mut rollout.fleet;
    fleet.world.run_for(10 * S);
    let listed = call(fleet, 2, "messages", &[]).unwrap()["messages"][0].take();
    let flagged = |word| [("key", "k"), ("id", listed["id"].as_str().unwrap()), ("unknown_fields", word)];

    let plain = call(fleet, 2, "retry", &flagged("")[..2]);
    assert!(matches!(&plain, Err(LayerError::Conflict(why)) if why.contains("\"coupon\"")), "{plain:?}");
    assert!(matches!(call(fleet, 2, "retry", &flagged("yes")), Err(LayerError::Invalid(_))));
    assert!(matches!(call(fleet, 2, "drop", &flagged("ignore")), Err(LayerError::Invalid(_))));
    assert_eq!(call(fleet, 2, "retry", &flagged("ignore")).unwrap()["message"]["request"], listed["request"]);
    assert!(matches!(call(fleet, 2, "retry", &flagged("ignore")), Err(LayerError::NotFound(_))));

    assert!(listed["last_error"].as_str().unwrap().contains("--ignore-unknown-fields"), "{listed}");
    assert!(log.text().contains("applied without its unknown fields"));
    fleet.world.run_for(70 * S);
    assert_eq!(fleet.pending(), 1, "the other message still waits");
    assert_eq!(rollout.read(), (2, "spring".into()), "the state keeps its own unknown field");
}
