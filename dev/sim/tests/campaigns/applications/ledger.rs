//! What became of the operations of one world. An operation succeeds when all messages and requests that it caused, on
//! whichever node, have had the right outcome within its timeout.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::model::Application;

pub(super) const OUTCOME: &str = "every item has its outcome";
const SUCCESS: &str = "every flow succeeds";
pub(super) const ORDER: &str = "items with one key keep their order";
pub(super) const STALLS: &str = "health lists what is stuck";

pub(super) struct Ledger {
    pub(super) app: Arc<Application>,
    /// Set by the first process, which boots as the world begins.
    origin: OnceLock<Instant>,
    operations: Mutex<Vec<Operation>>,
    /// The first violation of each invariant.
    violations: Mutex<BTreeMap<&'static str, String>>,
}

struct Operation {
    flow: usize,
    began: Duration,
    open_items: usize,
    error: Option<String>,
}

impl Ledger {
    pub(super) fn new(app: Arc<Application>) -> Self {
        Self { app, origin: OnceLock::new(), operations: Mutex::default(), violations: Mutex::default() }
    }

    pub(super) fn instant(&self, at: Duration) -> Instant {
        *self.origin.get_or_init(Instant::now) + at
    }

    pub(super) fn now(&self) -> Duration {
        self.instant(Duration::ZERO).elapsed()
    }

    pub(super) fn begin(&self, flow: usize) -> usize {
        let mut operations = self.operations.lock().unwrap();
        operations.push(Operation { flow, began: self.now(), open_items: 0, error: None });
        operations.len() - 1
    }

    pub(super) fn open_items(&self, operation: usize, count: usize) {
        self.operations.lock().unwrap()[operation].open_items += count;
    }

    /// Returns whether the operation has now succeeded.
    pub(super) fn close_item(&self, operation: usize, result: Result<(), String>) -> bool {
        let operation = &mut self.operations.lock().unwrap()[operation];
        let took = self.now() - operation.began;
        let late = (took > self.app.flows[operation.flow].timeout).then(|| format!("it took {took:?}"));
        operation.error = operation.error.take().or(result.err()).or(late);
        operation.open_items -= 1;
        operation.has_succeeded()
    }

    pub(super) fn violate(&self, invariant: &'static str, what: &str) {
        let describe = || format!("{invariant}: at {:?}, {what}", self.now());
        self.violations.lock().unwrap().entry(invariant).or_insert_with(describe);
    }

    pub(super) fn check(&self) -> Result<(), String> {
        (0..self.app.flows.len()).for_each(|flow| self.check_flow(flow));
        let violations: Vec<String> = self.violations.lock().unwrap().values().cloned().collect();
        if violations.is_empty() {
            return Ok(());
        }
        Err(format!("{}\n    in {:?}, {:?}", violations.join("\n    "), self.app.flows, self.app.hang))
    }

    /// Comparing goodput misses a thin flow, and a jam that a burst causes in the baseline too.
    fn check_flow(&self, flow: usize) {
        let from = if self.app.is_faultless() { Duration::ZERO } else { self.app.recovered_by() };
        let percent_max = if self.app.is_faultless() { 0 } else { 5 };
        // A shrunk run may end while operations still have time.
        let span = from..self.now().saturating_sub(self.app.flows[flow].timeout);
        let operations = self.operations.lock().unwrap();
        let judged = operations.iter().filter(|operation| operation.flow == flow && span.contains(&operation.began));
        let count = judged.clone().count();
        let failed: Vec<_> = judged.filter(|operation| !operation.has_succeeded()).collect();
        if failed.len() * 100 > count * percent_max {
            let why = failed[0].error.as_deref().unwrap_or("it never ended");
            let what = format!("{} of {count} in flow {flow} have failed since {from:?}: {why}", failed.len());
            self.violate(SUCCESS, &what);
        }
    }
}

impl Operation {
    const fn has_succeeded(&self) -> bool {
        self.open_items == 0 && self.error.is_none()
    }
}
