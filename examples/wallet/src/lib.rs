//! The rules of a wallet: deposits, transfers, holds that expire, and payouts. `docs/durable/first-service.md` shows how
//! to run it. `routes.rs` has its HTTP routes, and `server.rs` its start.
//!
//! `POST /accounts/NAME` takes a request such as `{"transfer": {"to": "rent", "amount": 50}}` or
//! `{"hold": {"amount": 200, "seconds": 10}}`. `GET /accounts/NAME` shows the account, and with `?unless=REVISION` it
//! waits for a change. For several nodes on one machine, give each its own `--http ADDRESS`.
//!
//! With `--provider URL`, the request `{"payout": {"reference": "rent", "amount": 100}}` posts an `idempotency_key` and
//! the `amount` there. The answer 200 means paid, and 402 gives the money back. After about twelve minutes without
//! either, the payout is in doubt, and an operator must settle it.

pub mod payouts;
mod provider;
mod routes;
pub mod server;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use cluster_durable::{Channel, Entity, HandlerError, Turn};
use serde::{Deserialize, Serialize};

use payouts::{Pay, Payouts, Step};

/// The name of the group.
pub const GROUP: &str = "accounts";

/// Its number of shards, which the store keeps until `cluster-durable move` changes it.
pub const SHARDS: u32 = 32;

/// The state of one key.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// What can be spent, in cents.
    pub balance: u64,
    /// What is set aside, by the hold's number.
    pub holds: BTreeMap<u64, Hold>,
    /// What is on its way out, by the customer's reference.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub payouts: BTreeMap<String, u32>,
    /// Numbers are never reused, so an old timer cannot release a new hold.
    #[serde(default)]
    last_hold: u64,
}

/// Money that is set aside until a time.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    amount: u32,
    expiry: SystemTime,
}

/// A request, or a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Command {
    Deposit {
        amount: u32,
    },
    Transfer {
        to: String,
        amount: u32,
    },
    Hold {
        amount: u32,
        seconds: u32,
    },
    Capture {
        hold: u64,
        to: String,
    },
    Release {
        hold: u64,
    },
    Payout {
        reference: String,
        amount: u32,
    },
    /// Only a payout sends this. No client can, because the routes refuse it.
    Settle {
        reference: String,
        is_paid: bool,
    },
}

/// The reply. Refusals are replies too, so a repeat gets the same one.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "outcome")]
#[expect(missing_docs, reason = "the names say it")]
pub enum Outcome {
    Done { balance: u64 },
    Held { hold: u64 },
    InsufficientFunds,
    NoSuchHold,
    ReferenceInUse,
    NoSuchPayout,
}

/// The handler.
#[derive(Debug)]
pub struct Wallet;

impl Entity for Wallet {
    const CHANNEL: Channel = Channel(10);
    type State = Account;
    type Request = Command;
    type Reply = Outcome;

    async fn handle(
        &self,
        turn: &mut Turn<Self>,
        account: &mut Account,
        command: Command,
    ) -> Result<Outcome, HandlerError> {
        match command {
            Command::Deposit { amount } => account.balance += u64::from(amount),
            Command::Transfer { to, .. } | Command::Capture { to, .. } if !(1..=1024).contains(&to.len()) => {
                return Err(HandlerError::rejected("`to` must have 1 to 1024 bytes"));
            }
            Command::Payout { reference, .. }
                if reference.contains('/') || turn.key().len() + reference.len() >= 1024 =>
            {
                return Err(HandlerError::rejected(
                    "`reference` must have no slash, and under 1024 bytes with the account's name",
                ));
            }
            Command::Payout { reference, .. } if account.payouts.contains_key(&reference) => {
                return Ok(Outcome::ReferenceInUse);
            }
            Command::Transfer { amount, .. } | Command::Hold { amount, .. } | Command::Payout { amount, .. }
                if u64::from(amount) > account.balance =>
            {
                return Ok(Outcome::InsufficientFunds);
            }
            Command::Transfer { to, amount } => {
                account.balance -= u64::from(amount);
                turn.send(to, Command::Deposit { amount });
            }
            Command::Hold { amount, seconds } => {
                account.balance -= u64::from(amount);
                account.last_hold += 1;
                let hold = account.last_hold;
                let expiry = turn.now() + Duration::from_secs(seconds.into());
                account.holds.insert(hold, Hold { amount, expiry });
                turn.send_at(turn.key().to_owned(), Command::Release { hold }, expiry);
                return Ok(Outcome::Held { hold });
            }
            // After an outage, a request can come before the timer.
            Command::Capture { hold, .. } if account.holds.get(&hold).is_some_and(|hold| hold.expiry <= turn.now()) => {
                return Ok(Outcome::NoSuchHold);
            }
            Command::Capture { hold, to } => {
                let Some(Hold { amount, .. }) = account.holds.remove(&hold) else { return Ok(Outcome::NoSuchHold) };
                turn.send(to, Command::Deposit { amount });
            }
            Command::Release { hold } => {
                let Some(Hold { amount, .. }) = account.holds.remove(&hold) else { return Ok(Outcome::NoSuchHold) };
                account.balance += u64::from(amount);
            }
            Command::Payout { reference, amount } => {
                account.balance -= u64::from(amount);
                account.payouts.insert(reference.clone(), amount);
                let pay = Pay { account: turn.key().to_owned(), reference, amount };
                turn.send_to::<Payouts>(pay.key(), Step::Pay(pay));
            }
            Command::Settle { reference, is_paid } => {
                let Some(amount) = account.payouts.remove(&reference) else { return Ok(Outcome::NoSuchPayout) };
                account.balance += if is_paid { 0 } else { u64::from(amount) };
            }
        }
        Ok(Outcome::Done { balance: account.balance })
    }
}
