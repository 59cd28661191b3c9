//! A second group, through which money passes. Two timers race to pass it on, and neither looks at the state: the first takes the
//! other back, so money is doubled if that runs all the same.

use std::time::Duration;

use cluster_durable::{Channel, Entity, HandlerError, Turn};
use cluster_manager::types::Seed;
use serde::{Deserialize, Serialize};

use super::process::{Accounts, KEYS, Order};

pub(super) const SHARDS: u32 = 5;

const TIMERS: [&str; 2] = ["one", "other"];

/// Each amount has a key of its own.
pub(super) struct Transit;

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Arrive(u64),
    Leave(u64),
    /// Passes a number on to the account with the same key.
    Relay(u64),
}

impl Entity for Transit {
    const CHANNEL: Channel = Channel(110);
    type State = u64;
    type Request = Step;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, held: &mut u64, step: Step) -> Result<(), HandlerError> {
        let (Step::Arrive(amount) | Step::Leave(amount) | Step::Relay(amount)) = step;
        let mut draws = Seed::new(!amount).stream();
        let delays = TIMERS.map(|_| Duration::from_millis((1 << draws.below(12)) - 1));
        let unix_ms = turn.now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
        match step {
            Step::Relay(number) => turn.send_to::<Accounts>(turn.key().to_owned(), Order::Number(number)),
            _ if Seed::new(unix_ms).below(0, 10) == 0 => return Err(HandlerError::failed("not this time")),
            Step::Arrive(_) => {
                *held = amount;
                for (name, delay) in TIMERS.into_iter().zip(delays) {
                    turn.set_timer(name, Step::Leave(amount), turn.now() + delay);
                }
            }
            Step::Leave(_) => {
                turn.send_to::<Accounts>(draws.below(KEYS).to_string(), Order::Receive(amount));
                match draws.below(2) {
                    0 => turn.erase(),
                    _ => TIMERS.into_iter().for_each(|name| turn.cancel_timer(name)),
                }
            }
        }
        Ok(())
    }
}
