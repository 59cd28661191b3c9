//! Reports what a stream shows about its host after the stream has stopped counting as load.
//!
//! A stream may stay open for hours, so its [`TrackedCall`] ends early, before the outcome is known. A later report is
//! given to the table as a call that begins and ends at once.

use std::sync::Arc;

use cluster_types::internal::sync::Mutex;

use super::TrackedCall;
use crate::client::ConnectionManager;
use crate::client::driver::Driver;
use crate::client::health::CallOutcome;
use crate::client::retry_budget::RetryAccount;
use crate::client::table::{Aim, HostId, OpenCall};

/// Reports the outcome of a call that is no longer tracked. It does not keep the client open.
#[derive(Debug)]
pub struct LateOutcome {
    driver: Arc<Driver>,
    host: HostId,
    aim: Aim,
    /// The host's state when the call began.
    start: Option<OpenCall>,
    account: Arc<Mutex<RetryAccount>>,
}

/// A way to report on a call of this client after it has been finished.
#[must_use]
pub fn late_outcome(client: &ConnectionManager, call: &TrackedCall) -> LateOutcome {
    let account = Arc::clone(&client.0.inner.account);
    LateOutcome { driver: Arc::clone(&call.driver), host: call.host, aim: call.aim, start: call.start, account }
}

impl LateOutcome {
    /// Judges the host by this outcome. A stream may first succeed, and then fail.
    pub fn judge_host(&self, outcome: CallOutcome) {
        if outcome == CallOutcome::Inconclusive {
            return;
        }
        let mut call = TrackedCall::begin(Arc::clone(&self.driver), self.host, self.aim);
        // A failure may be read long after it has happened. With the call's real start, the table ignores it if the
        // host has been judged for that fault, or another process answers there.
        if outcome != CallOutcome::Succeeded {
            call.start = call.start.and(self.start);
        }
        call.finish(outcome);
    }

    /// Counts the call as failed in the metrics, although its operation has returned successfully.
    pub fn count_failure(&self) {
        self.account.lock().metrics.failed += 1;
    }
}
