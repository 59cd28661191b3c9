//! Reports what has become of a stored message, once the store has committed that.
//!
//! A failure goes to health and the log. It also enters the scheduler's list of failing messages, from which operators
//! get the last error, and leaves that list when the message is applied. Nothing here affects when a message runs.

use std::time::Duration;

use cluster_manager::pool::internal::deadline_after;
use tokio::time::Instant;

use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::{Failure, Run, Successors, retries};
use crate::store::Message;

const CRASHED: &str = "was running when its process ended or lost the shard";

/// How one attempt at a message has ended. `delivery` decides that.
pub(super) enum Outcome {
    Applied,
    /// An earlier message of its sender has to run first.
    Held,
    /// The run has failed with this error, and the message is tried again later.
    Failed(String),
    /// An earlier run may have ended its process, so the message is postponed without a run.
    Crashed {
        pause_s: u64,
    },
}

pub(super) fn report(group: &GroupContext, Run { message, ticket, .. }: &Run, outcome: Outcome) {
    let Message { key, failures, .. } = message;
    let failure = match outcome {
        Outcome::Applied => {
            group.monitor.count_message();
            None
        }
        Outcome::Held => None,
        Outcome::Failed(reason) => {
            let successors = match group.scheduler.lock().successors(ticket.term, message) {
                Successors::None => "",
                Successors::Wait => "later messages of its sender wait for it; ",
                Successors::Overtake => "so many fail that later messages of its sender can overtake it; ",
            };
            let attempt = u64::from(*failures) + 1;
            let problem = format!(
                "a message for the key {key:?} failed in attempt {attempt}, and is tried again: {reason}; \
                 {successors}`cluster durable messages {} --failing` lists all that fail now",
                for_shell(&group.address.name)
            );
            group.monitor.report(Problem::MessageFails, &problem);
            Some(failure(group, message, retries::PAUSE_MAX, reason))
        }
        Outcome::Crashed { pause_s } => {
            report_crash(group, key, pause_s);
            Some(failure(group, message, Duration::from_secs(pause_s), format!("it {CRASHED}")))
        }
    };
    if failure.is_some() || *failures > 0 {
        group.scheduler.lock().update_failures(ticket.term, message, failure);
    }
}

fn for_shell(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

pub(super) fn report_crash(group: &GroupContext, key: &str, pause_s: u64) {
    let problem = format!(
        "a message for the key {key:?} {CRASHED}, and waits {pause_s} s: if that recurs, drop it, or look for a \
         handler that aborts, or runs out of stack or memory"
    );
    group.monitor.report(Problem::MessageCrashes(pause_s), &problem);
}

/// Makes the entry for the list, which expires some time after `next_by`. `pause` is the longest wait for the retry.
fn failure(group: &GroupContext, message: &Message, pause: Duration, error: String) -> Failure {
    let at = Instant::now();
    // `of` picks the clock by which this message is due, in milliseconds since 1970.
    let age = group.database.now().of(&message.position).saturating_sub(retries::first_due(message));
    let next_by = deadline_after(at, pause.saturating_add(group.address.entity.message_timeout));
    Failure { at, age: Duration::from_millis(age), next_by, error }
}
