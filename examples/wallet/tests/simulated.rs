//! The wallet on three simulated machines, through a crash, a pause and a store that loses replies.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, Settings};
use cluster_testkit::{SimNode, SimStore, Simulation, StoreFault};
use tokio::time::sleep;
use wallet::{Command, GROUP, Outcome, SHARDS, Wallet};

type Failure = Box<dyn Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);

struct Audited;

async fn machine(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start_alone(node.builder())?;
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    settings.waits_for_store = true;
    let store = node.shared::<SimStore<Tables>>().pool(4);
    let accounts = Durable::new(&cluster, GROUP, SHARDS)?;
    accounts.serve(Wallet, Arc::new(store.clone()), settings).await?;
    if node.index() == 0 {
        customer(&accounts, &store).await?;
        node.expose(Arc::new(Audited));
    }
    std::future::pending().await
}

async fn customer(accounts: &Durable<Wallet>, store: &SimStore<Tables>) -> Result<(), Failure> {
    let ask = |command| accounts.ask("payer", command, TIMEOUT);
    ask(Command::Deposit { amount: 100 }).await?;
    let Outcome::Held { hold } = ask(Command::Hold { amount: 0, seconds: 0 }).await? else { panic!("no hold") };
    assert_eq!(ask(Command::Capture { hold, to: "payee".into() }).await?, Outcome::NoSuchHold, "even before its timer");
    let Outcome::Held { hold } = ask(Command::Hold { amount: 40, seconds: 15 }).await? else { panic!("no hold") };
    assert_eq!(ask(Command::Hold { amount: 61, seconds: 15 }).await?, Outcome::InsufficientFunds);
    for round in 0..60 {
        store.set_fault((round > 40).then_some(StoreFault::LostReplies { one_in: 3 }));
        ask(Command::Transfer { to: "payee".into(), amount: 1 }).await?;
        sleep(S / 2).await;
    }
    store.set_fault(None);
    while store.inspect(Tables::pending_messages) > 0 {
        sleep(S).await;
    }
    assert_eq!(ask(Command::Capture { hold, to: "payee".into() }).await?, Outcome::NoSuchHold);
    assert_eq!(accounts.read("payer", None, TIMEOUT).await?.state.balance, 40);
    assert_eq!(accounts.read("payee", None, TIMEOUT).await?.state.balance, 60);
    Ok(())
}

#[test]
fn each_transfer_arrives_once_and_the_hold_expires() {
    Simulation::new(3)
        .at_least(3)
        .sharing(|| SimStore::new(Tables::default(), Duration::from_millis(10), 8))
        .system(machine)
        .restart(12 * S..15 * S, 1)
        .pause(25 * S..35 * S, 2)
        .then_quiet(40 * S)
        .finally("the customer has checked", |node| node.index() > 0 || node.exposed::<Arc<Audited>>().is_some())
        .seeds(0..2)
        .run();
}
