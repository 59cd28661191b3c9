//! The runbooks for backups and moves, on wallets that are started as the guide starts them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use outside_tools::postgres::Postgres;
use outside_tools::processes::Signal;
use outside_tools::skip_without;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::wallets::Wallets;
use super::{deposit, transfer};
use crate::admin::get;
use crate::agent::{TIMEOUT, has, within};

const CUSTOMERS: u32 = 4;
const ROUNDS_MAX: u32 = 1_000;
const FUNDS: u32 = 100_000;

/// Pays each distinct request once, unless it is down.
#[derive(Default)]
struct Provider {
    is_down: AtomicBool,
    paid: Mutex<BTreeSet<String>>,
}

impl Provider {
    /// It answers until the set is dropped.
    async fn start(wallets: &mut Wallets) -> (Arc<Self>, JoinSet<std::io::Result<()>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        wallets.set("WALLET_PROVIDER", &format!("http://{}/", listener.local_addr().unwrap()));
        let provider = Arc::new(Self::default());
        let served = Arc::clone(&provider);
        let routes = axum::Router::new().fallback(move |request: String| std::future::ready(served.pay(request)));
        (provider, JoinSet::from_iter([axum::serve(listener, routes).into_future()]))
    }

    fn pay(&self, request: String) -> StatusCode {
        if self.is_down.load(Ordering::Relaxed) {
            return StatusCode::INTERNAL_SERVER_ERROR;
        }
        self.paid.lock().unwrap().insert(request);
        StatusCode::OK
    }

    fn payments(&self) -> u32 {
        self.paid.lock().unwrap().len() as u32
    }
}

fn payout(reference: &str, amount: u32) -> Value {
    json!({ "payout": { "reference": reference, "amount": amount } })
}

/// Without a server, the wallet has no variable but the provider, and the shell learns its store from the page.
async fn start(wallets: &mut Wallets, server: Option<&Postgres>) {
    if let Some(server) = server {
        wallets.use_postgres(&(server.url() + "&schema=shop"));
        wallets.init();
    }
    wallets.start(&["a"]).await;
    if server.is_none() {
        wallets.follow("The program `cluster-durable`", 0).await.unwrap();
    }
}

fn until_no_message_is_left(wallets: &Wallets) {
    within(TIMEOUT, || match wallets.shell("cluster-durable groups")? {
        listed if listed.matches(" 0 messages").count() == 2 => Ok(()),
        listed => Err(listed),
    });
}

async fn back_up_and_restore(server: Option<&Postgres>) {
    let Some(mut wallets) = Wallets::as_in_guide() else { return };
    start(&mut wallets, server).await;
    let first = wallets.apply("ann", "before", &deposit(100));
    wallets.apply("ann", "hold", &json!({ "hold": { "amount": 30, "seconds": 4 } }));
    has(wallets.follow("Backup and restore", 0).await.unwrap(), "accounts: 32 shards, 1 states").unwrap();
    wallets.follow("Backup and restore", 2).await.unwrap();
    wallets.apply("ann", "after", &deposit(5));
    within(TIMEOUT, || has(wallets.balance("ann").to_string(), "105"));

    wallets.follow("Backup and restore", 1).await.unwrap();
    within(TIMEOUT, || has(wallets.balance("ann").to_string(), "100"));
    assert_eq!(wallets.apply("ann", "before", &deposit(100)), first, "an id from before the backup is remembered");
    assert_eq!(wallets.apply("ann", "after", &deposit(5))["balance"], 105, "a later one is applied anew");
}

#[tokio::test]
async fn a_backup_of_a_running_sqlite_brings_back_states_ids_and_timers() {
    back_up_and_restore(None).await;
}

#[tokio::test]
async fn a_backup_of_a_running_postgres_brings_back_states_ids_and_timers() {
    skip_without!(POSTGRES);
    back_up_and_restore(Some(&Postgres::new().await.unwrap())).await;
}

/// Gives the next customer 3, and pays out 7.
fn spend(wallets: &Wallets, customer: u32, round: u32) {
    let next = (customer + 1) % CUSTOMERS;
    wallets.apply(&customer.to_string(), &format!("transfer {round}"), &transfer(&next.to_string(), 3));
    wallets.apply(&customer.to_string(), &format!("payout {round}"), &payout(&round.to_string(), 7));
}

/// Returns how many rounds each customer has made.
fn back_up_under_load(wallets: &Wallets) -> Vec<u32> {
    let all_rounds = &AtomicU32::new(0);
    let is_done = &AtomicBool::new(false);
    let shop = |customer| {
        wallets.apply(&format!("{customer}"), "funds", &deposit(FUNDS));
        let mut rounds = 0;
        while rounds < ROUNDS_MAX && !is_done.load(Ordering::Relaxed) {
            spend(wallets, customer, rounds);
            rounds += 1;
            all_rounds.fetch_add(1, Ordering::Relaxed);
        }
        rounds
    };
    std::thread::scope(|scope| {
        let customers = Vec::from_iter((0..CUSTOMERS).map(|customer| scope.spawn(move || shop(customer))));
        within(TIMEOUT, || {
            (all_rounds.load(Ordering::Relaxed) >= 40).then_some(()).ok_or_else(|| "no load".to_owned())
        });
        // The backup that counts has caught money on its way from one group to the other.
        within(TIMEOUT, || {
            let said = wallets.shell("rm -f wallet.backup; cluster-durable backup wallet.backup").unwrap();
            if said.contains(" 0 messages") { Err(said) } else { Ok(()) }
        });
        is_done.store(true, Ordering::Relaxed);
        customers.into_iter().map(|customer| customer.join().unwrap()).collect()
    })
}

/// After the restore, the customers repeat all their requests. Whatever the backup has torn apart then shows in a balance.
async fn audit_backup_under_load(server: Option<&Postgres>) {
    let Some(mut wallets) = Wallets::as_in_guide() else { return };
    let (provider, _task) = Provider::start(&mut wallets).await;
    start(&mut wallets, server).await;
    let rounds = back_up_under_load(&wallets);
    wallets.follow("Backup and restore", 1).await.unwrap();
    for (customer, rounds) in (0..).zip(&rounds) {
        (0..*rounds).for_each(|round| spend(&wallets, customer, round));
    }
    until_no_message_is_left(&wallets);
    for (customer, own) in rounds.iter().enumerate() {
        let received = 3 * rounds[(customer + rounds.len() - 1) % rounds.len()];
        let account = wallets.account(&customer.to_string()).unwrap();
        assert!(account["balance"] == FUNDS - 10 * own + received && account["payouts"].is_null(), "{account}");
    }
    assert_eq!(provider.payments(), rounds.iter().sum::<u32>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backup_of_sqlite_under_load_passes_the_audit() {
    audit_backup_under_load(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backup_of_postgres_under_load_passes_the_audit() {
    skip_without!(POSTGRES);
    audit_backup_under_load(Some(&Postgres::new().await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pending_payouts_move_along_and_a_replica_with_the_old_url_waits() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let Some(mut wallets) = Wallets::as_in_guide() else { return };
    let (provider, _task) = Provider::start(&mut wallets).await;
    start(&mut wallets, None).await;
    wallets.apply("ann", "1", &deposit(100));
    wallets.apply("ann", "2", &payout("paid", 10));
    until_no_message_is_left(&wallets);
    provider.is_down.store(true, Ordering::Relaxed);
    wallets.apply("ann", "3", &payout("pending", 10));
    wallets.apply("ann", "4", &payout("pending too", 10));
    wallets.stop().await;
    provider.is_down.store(false, Ordering::Relaxed);

    wallets.set("NEW_URL", &server.url()).shell("cluster-durable move --to \"$NEW_URL\"").unwrap();
    wallets.follow("Undoing a move", 0).await.unwrap();
    wallets.follow("Moving a store", 0).await.unwrap();
    wallets.apply("ann", "5", &payout("paid", 10));
    until_no_message_is_left(&wallets);
    assert_eq!((wallets.balance("ann"), provider.payments()), (70, 3));

    wallets.set("WALLET_SHARDS", "128").follow("Moving a store", 1).await.unwrap();
    assert_eq!(wallets.balance("ann"), 70);

    wallets.set("DATABASE_URL", "sqlite:durable.db").set("WALLET_SHARDS", "32");
    has(wallets.follow("Undoing a move", 0).await.unwrap_err(), "has been served").unwrap();
    wallets.follow("Deleting the old rows", 0).await.unwrap();
    let old = wallets.launch("old").await;
    assert_eq!(get(&old, "/readyz").0, 503);
    within(TIMEOUT, || has(wallets.logs(), "it has moved to another store"));
}

#[tokio::test]
async fn an_owner_that_is_paused_during_a_move_spends_nothing_afterwards() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let Some(mut old) = Wallets::as_in_guide() else { return };
    let Some(mut new) = Wallets::as_in_guide() else { return };
    start(&mut old, Some(&server)).await;
    old.apply("ann", "1", &deposit(500));
    old.processes.signal("a", Signal::STOP).unwrap();
    old.shell(&format!("cluster-durable move --to sqlite:{}/durable.db", new.processes.dir().display())).unwrap();
    new.start(&["b"]).await;
    assert_eq!(new.apply("ann", "2", &transfer("bob", 500))["balance"], 0);

    old.processes.signal("a", Signal::CONT).unwrap();
    has(old.try_apply("ann", "3", &transfer("cy", 500)).unwrap_err(), "HTTP/1.0 50").unwrap();
    has(old.logs(), "the group has been moved").unwrap();
    has(old.shell("cluster-durable groups").unwrap(), "1 states, 2 rows of remembered ids, 0 messages").unwrap();
}
