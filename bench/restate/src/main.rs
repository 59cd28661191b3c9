//! Serves deposits to a Restate server, on the address that is its one argument.

use restate_sdk::prelude::*;

struct Account;

#[object]
impl Account {
    #[handler]
    async fn deposit(&self, context: ObjectContext<'_>, amount: u32) -> Result<u64, TerminalError> {
        let before: Option<u64> = context.get("balance").await?;
        let balance = before.unwrap_or_default() + u64::from(amount);
        context.set("balance", balance);
        Ok(balance)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("give the address to listen on")?.parse()?;
    let endpoint = Endpoint::builder().bind(Account).build();
    HttpServer::new(endpoint).listen_and_serve(address).await;
    Ok(())
}
