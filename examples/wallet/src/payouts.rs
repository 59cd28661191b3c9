//! Payouts through an outside provider. They are a group of their own, so that a slow provider delays no account.

use std::pin::Pin;
use std::time::Duration;

use cluster_durable::{Channel, Entity, HandlerError, Turn};
use serde::{Deserialize, Serialize};

use crate::{Command, Wallet};

/// The name of the group.
pub const GROUP: &str = "payouts";

/// Its number of shards, which the store keeps until `cluster-durable move` changes it.
pub const SHARDS: u32 = 8;

/// With their growing pauses, they last for about twelve minutes.
pub const ATTEMPTS_MAX: u32 = 20;

/// The name of the timer that keeps a payout in doubt in sight.
const REMINDER: &str = "reminder";

/// The answer of a provider: whether it has paid or declined. After an error, that is not known.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>>;

/// The outside system.
pub trait Provider: Send + Sync {
    /// Pays at most once for each key, and gives each repeat the first answer.
    fn pay<'a>(&'a self, idempotency_key: &'a str, amount: u32) -> Answer<'a>;
}

/// The state of one payout.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The provider has not answered yet.
    #[default]
    Open,
    /// The money has left.
    Paid,
    /// The money has gone back to its account.
    Declined,
    /// The provider has never answered. The money stays set aside until an operator has asked it.
    InDoubt,
}

/// A request, or a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", expecting = "expected `settle` with `is_paid` as true or false")]
pub enum Step {
    /// An operator has asked the provider about a payout in doubt.
    Settle {
        /// What the provider's records say.
        is_paid: bool,
    },
    /// Fails until the payout is settled, so that health, the alerts and the list of failing messages show it.
    Remind(Pay),
    /// An account asks for a payment. Stores hold this message without a tag.
    #[serde(untagged)]
    Pay(Pay),
}

/// What an account asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Pay {
    pub account: String,
    pub reference: String,
    pub amount: u32,
}

impl Pay {
    /// The key of the payout, and its idempotency key. It comes from the customer, so it is the same after a restore.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}/{}", self.account, self.reference)
    }
}

/// The handler. It pays, reports a payout in doubt, and lets an operator settle that.
pub struct Payouts(pub Box<dyn Provider>);

impl Payouts {
    async fn pay(&self, turn: &mut Turn<Self>, phase: &mut Phase, pay: Pay) -> Result<(), HandlerError> {
        let is_paid = match phase {
            // From here on the provider gets no call, so what it tells an operator stays true.
            Phase::Open if turn.attempt() > ATTEMPTS_MAX => {
                *phase = Phase::InDoubt;
                turn.set_timer(REMINDER, Step::Remind(pay), turn.now());
                return Ok(());
            }
            Phase::Open => {
                let is_paid = self.0.pay(turn.key(), pay.amount).await.map_err(HandlerError::failed)?;
                *phase = if is_paid { Phase::Paid } else { Phase::Declined };
                is_paid
            }
            // The reference has been used before.
            Phase::Paid | Phase::Declined | Phase::InDoubt => false,
        };
        turn.send_to::<Wallet>(pay.account, Command::Settle { reference: pay.reference, is_paid });
        Ok(())
    }
}

impl Entity for Payouts {
    const CHANNEL: Channel = Channel(11);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(8);
    type State = Phase;
    type Request = Step;
    type Reply = Phase;

    async fn handle(&self, turn: &mut Turn<Self>, phase: &mut Phase, step: Step) -> Result<Phase, HandlerError> {
        match (*phase, step) {
            (_, Step::Pay(pay)) => self.pay(turn, phase, pay).await?,
            (_, Step::Remind(_)) => {
                return Err(HandlerError::failed("the payout is in doubt: ask the provider, and settle it"));
            }
            (Phase::InDoubt, Step::Settle { is_paid }) => {
                *phase = if is_paid { Phase::Paid } else { Phase::Declined };
                turn.cancel_timer(REMINDER);
                tell_account(turn, is_paid)?;
            }
            (_, Step::Settle { .. }) => return Err(HandlerError::rejected("this key has no payout in doubt")),
        }
        Ok(*phase)
    }

    fn operator_may_ask(step: &Step) -> bool {
        matches!(step, Step::Settle { .. })
    }
}

fn tell_account(turn: &mut Turn<Payouts>, is_paid: bool) -> Result<(), HandlerError> {
    let key = turn.key().to_owned();
    // An account's name may have a slash, but a reference has none.
    let (account, reference) = key.rsplit_once('/').ok_or_else(|| HandlerError::failed("the key names no account"))?;
    turn.send_to::<Wallet>(account, Command::Settle { reference: reference.into(), is_paid });
    Ok(())
}
