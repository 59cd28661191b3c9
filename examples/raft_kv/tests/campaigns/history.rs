//! Records the clients' operations and the answers, and checks whether they are linearizable: whether a single store
//! that executes one operation after the other could have given the same answers.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use porcupine_rs::{CheckResult, Model, Operation};

/// The checker's time limit.
const CHECKING: Duration = Duration::from_secs(20);

/// The model of one key.
#[derive(Debug, Clone)]
pub(crate) struct Store;

#[derive(Debug, Clone)]
pub(crate) enum Said {
    Read(Option<Bytes>),
    /// The new value, and the previous one if the store reported it.
    Written(Option<Bytes>, Option<Option<Bytes>>),
}

impl Model for Store {
    type State = Option<Bytes>;
    type Op = (String, Said);
    type Metadata = ();

    fn partition_operations(history: &[Operation<Self>]) -> Vec<Vec<Operation<Self>>> {
        let mut keys: BTreeMap<&str, Vec<Operation<Self>>> = BTreeMap::new();
        history.iter().for_each(|operation| keys.entry(&operation.op.0).or_default().push(operation.clone()));
        keys.into_values().collect()
    }

    fn init() -> Self::State {
        None
    }

    fn step(state: &Self::State, (_key, said): &Self::Op) -> (bool, Self::State) {
        match said {
            Said::Read(value) => (value == state, state.clone()),
            Said::Written(value, before) => (before.as_ref().is_none_or(|before| before == state), value.clone()),
        }
    }
}

/// All operations in one world.
#[derive(Debug, Default)]
pub(crate) struct History(Mutex<Vec<Operation<Store>>>);

impl History {
    /// `returned` is `None` if the outcome is unknown, so that the operation may still take effect later.
    pub(crate) fn note(&self, client: usize, (called, returned): (Duration, Option<Duration>), key: &str, said: Said) {
        let nanos = |at: Duration| i64::try_from(at.as_nanos()).expect("a simulated time");
        let operation = Operation {
            client_id: u32::try_from(client).ok(),
            call_time: nanos(called),
            return_time: returned.map_or(i64::MAX, nanos),
            op: (key.to_owned(), said),
            metadata: None,
        };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(operation);
    }

    /// How many operations have been answered.
    pub(crate) fn answered(&self) -> usize {
        let operations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        operations.iter().filter(|operation| operation.return_time < i64::MAX).count()
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let operations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match porcupine_rs::check_operations_timeout(&operations, CHECKING) {
            CheckResult::Ok => Ok(()),
            CheckResult::Illegal => Err("no order of what was asked explains what was answered".to_owned()),
            CheckResult::Unknown => Err(format!("{} operations are too many to be checked", operations.len())),
        }
    }
}
