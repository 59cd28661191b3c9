//! What lies outside the machines: the store, and the record by which a run is judged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use cluster_manager::Fate;
use cluster_testkit::SimStore;

use super::model::{Application, HOT_TAKES};

pub(super) const HOT_KEY: &str = "a hot shard answers most of what it can";
pub(super) const GOODPUT: &str = "ordinary requests are answered";
pub(super) const CYCLES: &str = "a cycle costs only the request that closes it";
pub(super) const STATE: &str = "state moves along";

/// One shard in the store.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) token: u64,
    /// As its owners have counted them.
    pub(super) count: u64,
    pub(super) deposits: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ordinary,
    Hot,
    Crossing,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    /// By the deposit's number.
    pub(super) deposits: Vec<Result<(), Fate>>,
    /// When each request was first made, and whether it was answered.
    pub(super) requests: Vec<(Kind, Duration, bool)>,
    pub(super) loaded: BTreeSet<u32>,
    pub(super) loaded_without_state: Vec<u32>,
    /// The nodes on which every load fails.
    pub(super) broken: BTreeSet<usize>,
}

pub(super) struct Ledger {
    pub(super) app: Application,
    pub(super) store: SimStore<BTreeMap<u32, Row>>,
    record: Mutex<Record>,
}

impl Ledger {
    pub(super) fn new(app: Application) -> Self {
        Self { app, store: SimStore::new(BTreeMap::new(), app.latency, app.workers as usize), record: Mutex::default() }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let record = self.record();
        let mut findings = self.store.inspect(|rows| audit(rows, &record.deposits));
        if self.app.is_planned && !record.loaded_without_state.is_empty() {
            findings.push(format!("{STATE}: not that of {:?}", record.loaded_without_state));
        }
        let measured = self.app.measured();
        for (kind, invariant) in [(Kind::Ordinary, GOODPUT), (Kind::Hot, HOT_KEY), (Kind::Crossing, CYCLES)] {
            let made =
                Vec::from_iter(record.requests.iter().filter(|(of, at, _)| *of == kind && measured.contains(at)));
            let answered = made.iter().filter(|(.., is_answered)| *is_answered).count();
            let least = match kind {
                Kind::Ordinary => made.len() * 95 / 100,
                Kind::Hot => {
                    made.len().min((0.8 * (measured.end - measured.start).div_duration_f64(HOT_TAKES)) as usize)
                }
                Kind::Crossing => made.len() / 2,
            };
            if answered < least {
                findings.push(format!("{invariant}: {answered} of {} in {measured:?}", made.len()));
            }
        }
        if findings.is_empty() { Ok(()) } else { Err(format!("{} in {:?}", findings.join("; "), self.app)) }
    }
}

/// Compares the store with what owners had in memory, and with what callers were told.
fn audit(rows: &BTreeMap<u32, Row>, outcomes: &[Result<(), Fate>]) -> Vec<String> {
    let mut findings = Vec::new();
    let mut applied = vec![0; outcomes.len()];
    for (shard, row) in rows {
        if row.count != row.deposits.len() as u64 {
            findings.push(format!("shard {shard} has counted {} of {} deposits", row.count, row.deposits.len()));
        }
        for number in &row.deposits {
            applied[*number] += 1;
        }
    }
    for (number, (outcome, times)) in outcomes.iter().zip(applied).enumerate() {
        if !matches!((outcome, times), (Ok(()), 1) | (Err(Fate::NotSent), 0) | (Err(Fate::MaybeDelivered), 0 | 1)) {
            findings.push(format!("deposit {number} ended as {outcome:?}, and was applied {times} times"));
        }
    }
    findings
}
