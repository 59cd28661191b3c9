//! What callers asked and were told, and whether one counter for each key could have answered so.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster_manager::Fate;
use porcupine_rs::{CheckResult, Model, Operation};

/// The words by which a test recognises that [`History::check`] has found a violation.
pub const NOT_LINEARIZABLE: &str = "no order of the requests explains the replies";

#[derive(Debug, Clone)]
struct Counter;

impl Model for Counter {
    type State = u64;
    /// The amount, and the reply if there was one.
    type Op = (u64, Option<u64>);
    type Metadata = ();

    fn init() -> u64 {
        0
    }

    fn step(value: &u64, (amount, reply): &Self::Op) -> (bool, u64) {
        (reply.is_none_or(|reply| reply == value + amount), value + amount)
    }
}

/// A request that adds to a counter, and is answered with the new value.
#[derive(Debug, Clone)]
pub struct Add {
    /// The counter's name.
    pub key: String,
    /// An amount of 0 only reads the counter.
    pub amount: u64,
}

#[derive(Debug)]
struct Call {
    add: Add,
    during: Range<i64>,
    outcome: Result<u64, Fate>,
    error: String,
}

/// The calls of one run, numbered in the order in which they began.
#[derive(Debug, Default)]
pub struct History {
    /// Orders events within one instant of virtual time, too.
    clock: i64,
    calls: Vec<Call>,
    /// The amounts that reached the database. Each addition has its own.
    pub written: BTreeSet<u64>,
}

impl History {
    /// The number that the next call will get.
    pub const fn next_number(&self) -> usize {
        self.calls.len()
    }

    /// Returns the call's number and its request. Its outcome stays unknown if the caller dies.
    pub fn begin(&mut self, key: String, is_read: bool) -> (usize, Add) {
        self.clock += 1;
        let add = Add { key, amount: if is_read { 0 } else { self.clock.unsigned_abs() } };
        let outcome = Err(Fate::MaybeDelivered);
        self.calls.push(Call { add: add.clone(), during: self.clock..i64::MAX, outcome, error: String::new() });
        (self.calls.len() - 1, add)
    }

    /// Records the reply to a call, or the fate and the text of its error.
    pub fn end(&mut self, number: usize, outcome: Result<u64, (Fate, String)>) {
        self.clock += 1;
        let call = &mut self.calls[number];
        match &outcome {
            Ok(_) => call.during.end = self.clock,
            Err((_, error)) => call.error.clone_from(error),
        }
        call.outcome = outcome.map_err(|(fate, _)| fate);
    }

    /// Describes the first of these calls that has no reply.
    pub fn first_failure(&self, numbers: Range<usize>) -> Option<String> {
        self.calls[numbers].iter().find(|call| call.outcome.is_err()).map(|call| format!("{call:?}"))
    }

    /// Checks that the calls of each key are linearizable.
    pub fn check(&self) -> Result<(), String> {
        // A call with an unknown outcome need not take effect. Leaving out those that never reached the database can
        // only make the check stricter, and spares the checker all their subsets.
        let counts = |call: &&Call| match call.outcome {
            Ok(_) => true,
            Err(fate) => fate == Fate::MaybeDelivered && self.written.contains(&call.add.amount),
        };
        let mut by_key = BTreeMap::<&str, Vec<Operation<Counter>>>::new();
        for call in self.calls.iter().filter(counts) {
            by_key.entry(&call.add.key).or_default().push(Operation {
                client_id: None,
                call_time: call.during.start,
                return_time: call.during.end,
                op: (call.add.amount, call.outcome.ok()),
                metadata: None,
            });
        }
        by_key.iter().try_for_each(|(key, calls)| {
            match porcupine_rs::check_operations_timeout(calls, Duration::from_secs(20)) {
                CheckResult::Ok => Ok(()),
                CheckResult::Illegal => Err(format!("key {key}: {NOT_LINEARIZABLE}")),
                CheckResult::Unknown => Err(format!("key {key}: {} calls are too many to check", calls.len())),
            }
        })
    }
}
