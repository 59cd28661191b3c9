//! Customers who repeat each request until it is answered, and keep their own books.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use cluster_manager::types::{Rng, Seed};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};
use wallet::{Account, Command, Outcome};

use crate::fleet::{Backends, Fleet};
use crate::http::Http;
use crate::{Failure, until};

const CUSTOMERS: u64 = 32;
const ACCOUNTS: u64 = 200;

/// With this, they leave the processor to the nodes.
const THINKING: Duration = Duration::from_millis(100);

pub(crate) struct Customers {
    http: Http,
    backends: Backends,
    count: u64,
    /// Keeps the accounts apart from those of an earlier run on the same database.
    run: u64,
    /// What each account must have in the end, from the replies alone.
    books: RefCell<Vec<i64>>,
    requests: Cell<u64>,
    tally: RefCell<Tally>,
    are_done: Cell<bool>,
}

#[derive(Default)]
struct Tally {
    answered: u64,
    retries: u64,
    first_failure: Option<String>,
    slowest: Duration,
}

impl Customers {
    pub(crate) fn new(fleet: &Fleet) -> Self {
        Self::of(&fleet.backends, CUSTOMERS, fleet.cluster.life().get())
    }

    pub(crate) fn of(backends: &Backends, count: u64, run: u64) -> Self {
        Self {
            http: Http::new(),
            backends: Backends::clone(backends),
            count,
            run,
            books: RefCell::new(vec![0; ACCOUNTS as usize]),
            requests: Cell::new(0),
            tally: RefCell::default(),
            are_done: Cell::new(false),
        }
    }

    /// For a balancer that chooses a node for each connection.
    pub(crate) fn without_keep_alive(self) -> Self {
        Self { http: Http::without_keep_alive(), ..self }
    }

    /// Keeps up the load until `events` has ended, and then audits the accounts.
    pub(crate) async fn endure(&self, events: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        println!("{:<28} {:>9} {:>8} {:>9}  shards", "", "answered", "retries", "slowest");
        let events = async {
            events.await?;
            self.are_done.set(true);
            Ok(())
        };
        let load = try_join_all((0..self.count).map(|n| self.shop(Seed::new(self.run).derive("customer", n).stream())));
        tokio::try_join!(events, load)?;
        // Transfers may still be on their way, and holds have to expire.
        let cents = until(async || self.audit().await).await.map_err(|error| format!("the audit failed {error}"))?;
        let requests = self.requests.get();
        println!(
            "audit passed: after {requests} requests, all {ACCOUNTS} accounts match the callers' records ({cents} cents)"
        );
        Ok(())
    }

    /// Prints what has happened since the last row.
    pub(crate) fn report(&self, event: &str, shards: &str) {
        let Tally { answered, retries, slowest, .. } = self.tally.take();
        println!("{event:<28} {answered:>9} {retries:>8} {:>6} ms  {shards}", slowest.as_millis());
    }

    /// The same, and fails if a request has failed.
    pub(crate) fn report_unharmed(&self, event: &str, shards: &str) -> Result<(), Failure> {
        let failure = self.tally.borrow().first_failure.clone();
        self.report(event, shards);
        failure.map_or(Ok(()), |failure| Err(format!("{event}: a request has failed: {failure}").into()))
    }

    pub(crate) async fn answers_in(&self, span: Duration) -> u64 {
        let before = self.tally.borrow().answered;
        sleep(span).await;
        self.tally.borrow().answered - before
    }

    fn name(&self, account: usize) -> String {
        format!("{:x}-{account}", self.run)
    }

    fn url(&self, account: usize, draw: u64) -> Result<String, Failure> {
        let backends = self.backends.borrow();
        let backend = backends.values().nth(draw as usize % backends.len().max(1)).ok_or("no node runs")?;
        Ok(format!("{backend}/accounts/{}", self.name(account)))
    }

    async fn shop(&self, mut draws: Rng) -> Result<(), Failure> {
        while !self.are_done.get() {
            sleep(THINKING).await;
            // A fifth of all requests go to one account.
            let own = draws.below(ACCOUNTS * 5 / 4).saturating_sub(ACCOUNTS / 4) as usize;
            let other = draws.below(ACCOUNTS) as usize;
            let to = self.name(other);
            let amount = 1 + draws.below(10_000) as u32;
            let command = match draws.below(8) {
                0 => Command::Deposit { amount },
                1..6 => Command::Transfer { to, amount },
                _ => {
                    match self.apply(own, &Command::Hold { amount, seconds: draws.below(3) as u32 }, &mut draws).await?
                    {
                        Outcome::Held { hold } if draws.below(2) == 0 => Command::Capture { hold, to },
                        _ => continue,
                    }
                }
            };
            if let Outcome::Done { .. } = self.apply(own, &command, &mut draws).await? {
                let mut books = self.books.borrow_mut();
                if matches!(command, Command::Deposit { .. }) {
                    books[own] += i64::from(amount);
                } else {
                    books[own] -= i64::from(amount);
                    books[other] += i64::from(amount);
                }
            }
        }
        Ok(())
    }

    async fn apply(&self, account: usize, command: &Command, draws: &mut Rng) -> Result<Outcome, Failure> {
        let id = self.requests.replace(self.requests.get() + 1).to_string();
        let sends_twice = draws.below(10) == 0;
        let began = Instant::now();
        let mut attempt = async || {
            let reply = self.http.post(&self.url(account, draws.next_u64())?, &id, command).await;
            if let Err(error) = &reply {
                let mut tally = self.tally.borrow_mut();
                tally.retries += 1;
                tally.first_failure.get_or_insert_with(|| format!("{error:?}"));
            }
            reply
        };
        let reply = until(&mut attempt).await?;
        if sends_twice && until(attempt).await? != reply {
            return Err(format!("the repeat of {command:?} got another reply than {reply:?}").into());
        }
        let mut tally = self.tally.borrow_mut();
        tally.answered += 1;
        tally.slowest = tally.slowest.max(began.elapsed());
        Ok(serde_json::from_slice(&reply)?)
    }

    async fn audit(&self) -> Result<i64, Failure> {
        let books = self.books.borrow().clone();
        for (account, expected) in books.iter().enumerate() {
            let found: Account = serde_json::from_slice(&self.http.get(&self.url(account, 0)?).await?)?;
            if found.balance as i64 != *expected || !found.holds.is_empty() {
                return Err(
                    format!("{} should have {expected} and no holds, but is {found:?}", self.name(account)).into()
                );
            }
        }
        Ok(books.iter().sum())
    }
}
