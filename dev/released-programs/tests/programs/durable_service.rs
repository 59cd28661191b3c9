//! A first durable service. It serves until it is stopped, so it is only compiled.

use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(u32),
    Transfer { to: String, amount: u32 },
}

struct Bank;

impl Entity for Bank {
    const CHANNEL: Channel = Channel(10);
    type State = Account;
    type Request = Command;
    /// The new balance, or `None` if the money does not suffice.
    type Reply = Option<u64>;

    async fn handle(
        &self,
        turn: &mut Turn<Self>,
        account: &mut Account,
        command: Command,
    ) -> Result<Option<u64>, HandlerError> {
        match command {
            Command::Deposit(amount) => account.balance += u64::from(amount),
            Command::Transfer { to, amount } => {
                let Some(rest) = account.balance.checked_sub(amount.into()) else { return Ok(None) };
                account.balance = rest;
                turn.send(to, Command::Deposit(amount));
            }
        }
        Ok(Some(account.balance))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    cluster_admin::init_logging()?;
    let (node, store) = cluster_durable::start().await?;
    let accounts = Durable::<Bank>::new(node.cluster(), "accounts", 32)?;
    accounts.serve(Bank, store, Settings::default()).await?;

    // It fails if the database is down, which should not end the process.
    let balance = accounts.ask("savings", Command::Deposit(5), Duration::from_secs(30)).await;
    println!("{balance:?}");
    Ok(node.run().await?)
}
