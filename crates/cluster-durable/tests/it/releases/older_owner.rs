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

#[test]
fn a_request_waits_for_a_field_below_skip_serializing_if() {
    assert_waits_for("price", &ask_older_owner::<older::Show, _, 1>(show(json!({ "template": { "price": 900 } }))));
}

#[test]
fn an_operator_releases_a_message_that_waits_after_a_rollback() {
    let (log, _guard) = Log::capture();
    let mut rollout = Rollout::new();
    rollout.release::<Coupon, 1>();
    rollout.add("", None).unwrap();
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
    assert_eq!(rollout.read(), (2, String::new()));
}
