//! Typed requests and messages between members.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{
    Channel, Cluster, Context, Encoding, HandlerError, OrderKey, Router, TypedMessage, TypedRequest,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Deposit {
    account: String,
    cents: u64,
}

impl TypedMessage for Deposit {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;

    fn order_key(&self) -> Option<OrderKey> {
        Some(OrderKey::of(&self.account))
    }
}

#[derive(Serialize, Deserialize)]
struct Balance {
    account: String,
}

impl TypedRequest for Balance {
    const CHANNEL: Channel = Channel(2);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u64;

    fn order_key(&self) -> Option<OrderKey> {
        Some(OrderKey::of(&self.account))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let accounts = Arc::new(Mutex::new(BTreeMap::<String, u64>::new()));
    let deposits = Arc::clone(&accounts);
    let router = Router::builder()
        .on(move |_from: Context, deposit: Deposit| {
            let outcome = match deposit.cents {
                0 => Err(HandlerError::rejected("nothing to deposit")),
                cents => {
                    *deposits.lock().unwrap().entry(deposit.account).or_default() += cents;
                    Ok(())
                }
            };
            async move { outcome }
        })
        .answer(move |_from: Context, asked: Balance| {
            let cents = accounts.lock().unwrap().get(&asked.account).copied().unwrap_or_default();
            async move { Ok(cents) }
        })
        .build()?;

    let authority = Cluster::local_authority("demo")?;
    let bank = Cluster::local("bank", &authority).router(router).start().await?;
    let shop = Cluster::local("shop", &authority).start().await?;
    shop.join([bank.local_addr()]).await?;
    shop.wait_for(2).await;

    for cents in [250, 0] {
        let ticket = shop.tell(bank.node(), &Deposit { account: "ann".into(), cents }).await?;
        println!("{cents} cents: {}", ticket.receipt().await);
    }

    let asked = Balance { account: "ann".into() };
    let balance = shop.ask(bank.node(), &asked, Duration::from_secs(2)).await?;
    assert_eq!(balance, 250);

    shop.shutdown(Duration::from_secs(5)).await;
    bank.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
