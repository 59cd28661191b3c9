//! The accounts and payouts that every stored file from 0.7.0 on holds, and a replica of this version that audits them.
//!
//! `ann` deposited 500 under the id `first`, and transferred 30 to `bob`. She held 200 for an hour and 100 for 136 years, and asked
//! for three payouts. `fees`, of 60, is in doubt and has a named timer as its reminder. The call for `rent`, of 20, has failed. The
//! call for `gas`, of 10, was still running.
//!
//! All clocks were set to 2024, so that the tests do not depend on the date. The wallet's cluster had another name than that of
//! the tests, which therefore dial no stored address.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_durable::store::{self, Arbiter, Selection, Store};
use cluster_durable::{Durable, Settings};
use cluster_manager::Cluster;
use tokio::time::{sleep, timeout};
use wallet::payouts::{self, Answer, Payouts, Phase, Provider, Step};
use wallet::{Command, GROUP, Outcome, SHARDS, Wallet};

use crate::TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Pays whatever it is asked, and records each call.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Vec<String>>>);

impl Provider for Ledger {
    fn pay<'a>(&'a self, idempotency_key: &'a str, amount: u32) -> Answer<'a> {
        self.0.lock().unwrap().push(format!("{amount} for {idempotency_key}"));
        Box::pin(async { Ok(true) })
    }
}

struct Replica {
    cluster: Cluster,
    accounts: Durable<Wallet>,
    payouts: Durable<Payouts>,
    ledger: Ledger,
}

impl Replica {
    async fn start(store: &Arc<dyn Store>, shards: u32) -> Self {
        let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
        let accounts = Durable::new(&cluster, GROUP, shards).unwrap();
        let payouts = Durable::new(&cluster, payouts::GROUP, payouts::SHARDS).unwrap();
        let ledger = Ledger::default();
        let mut settings = Settings::default();
        settings.arbiter = Some(Arbiter::Store);
        settings.waits_for_store = true;
        accounts.serve(Wallet, Arc::clone(store), settings.clone()).await.unwrap();
        let handler = Payouts(Box::new(ledger.clone()));
        payouts.serve(handler, Arc::clone(store), settings).await.unwrap();
        Self { cluster, accounts, payouts, ledger }
    }
}

/// The key of each message and timer of a group, sorted.
async fn waiting(store: &dyn Store, name: &str, only_failing: bool) -> Vec<String> {
    let (group, _) = store.find(name).await.unwrap().expect("the group is open");
    let mut selection = Selection::default();
    (selection.limit, selection.only_failing) = (100, only_failing);
    let messages = store.messages(group, &selection).await.unwrap().messages;
    let mut keys = Vec::from_iter(messages.into_iter().map(|message| message.key));
    keys.sort();
    keys
}

/// Serves a store, and checks that each state, id, message and timer is there and counts once.
pub(crate) async fn assert_whole(url: &str) {
    assert_whole_in(url, SHARDS).await;
}

/// As [`assert_whole`], for accounts in this number of shards.
pub(super) async fn assert_whole_in(url: &str, shards: u32) {
    let store = store::connect(url).await.unwrap();
    let waiting_in = async |name| waiting(&*store, name, false).await;
    assert_eq!(waiting_in(GROUP).await, ["ann", "ann"]);
    assert_eq!(waiting_in(payouts::GROUP).await, ["ann/fees", "ann/gas", "ann/rent"]);
    assert_eq!(waiting(&*store, payouts::GROUP, true).await, ["ann/fees", "ann/rent"]);

    let Replica { cluster, accounts, payouts, ledger } = Replica::start(&store, shards).await;
    // This is refused unless the payout is in doubt, and it cancels the reminder by its name.
    assert_eq!(payouts.ask("ann/fees", Step::Settle { is_paid: false }, TIMEOUT).await.unwrap(), Phase::Declined);
    let delivered = async {
        while !waiting_in(payouts::GROUP).await.is_empty() || waiting_in(GROUP).await != ["ann"] {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, delivered).await.expect("only the timer of the long hold stays");

    let repeated = accounts.ask_with_id("ann", Some("first"), Command::Deposit { amount: 500 }, TIMEOUT).await;
    assert_eq!(repeated.unwrap(), Outcome::Done { balance: 500 });
    let ann = accounts.read("ann", None, TIMEOUT).await.unwrap().state;
    assert_eq!(ann.balance, 500 - 30 - 100 - 20 - 10);
    assert_eq!((Vec::from_iter(ann.holds.into_keys()), ann.payouts.len()), (vec![2], 0));
    assert_eq!(accounts.read("bob", None, TIMEOUT).await.unwrap().state.balance, 30);
    let mut calls = ledger.0.lock().unwrap().clone();
    calls.sort();
    assert_eq!(calls, ["10 for ann/gas", "20 for ann/rent"]);
    cluster.shutdown(TIMEOUT).await;
}

/// Checks that a replica serves neither group, and gives a reason that begins with these words.
pub(super) async fn assert_closed(url: &str, reason: &str) {
    let store = store::connect(url).await.unwrap();
    let replica = Replica::start(&store, SHARDS).await;
    let health = replica.cluster.health().await;
    let problems = health.problems().join("\n");
    for name in [GROUP, payouts::GROUP] {
        assert!(problems.contains(&format!("the group {name:?} is closed, because {reason}")), "{problems}");
        assert_eq!(store.find(name).await.unwrap(), None);
    }
    assert!(!health.is_ready());
    replica.cluster.shutdown(TIMEOUT).await;
}
