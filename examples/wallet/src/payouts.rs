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

/// With their growing pauses, they last for about a quarter of an hour.
pub const ATTEMPTS_MAX: u32 = 20;

/// The answer of a provider: whether it has paid or declined. After an error, that is not known.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>>;

/// The outside system.
pub trait Provider: Send + Sync {
    /// Pays at most once for each key, and gives each repeat the first answer.
    fn pay<'a>(&'a self, idempotency_key: &'a str, amount: u32) -> Answer<'a>;
}

/// The state of one payout.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The provider has not answered yet.
    #[default]
    Open,
    /// The money has left.
    Paid,
    /// The money has gone back to its account.
    Declined,
    /// The provider has never answered. The money stays set aside until somebody has asked it.
    InDoubt,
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

/// The handler.
pub struct Payouts(pub Box<dyn Provider>);

impl Entity for Payouts {
    const CHANNEL: Channel = Channel(11);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(8);
    type State = Phase;
    type Request = Pay;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, phase: &mut Phase, pay: Pay) -> Result<(), HandlerError> {
        let is_paid = match phase {
            Phase::Open if turn.attempt() > ATTEMPTS_MAX => {
                *phase = Phase::InDoubt;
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
