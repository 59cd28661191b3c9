//! Rewrites the row of a message whose run has failed or has never ended: exponential backoff with jitter, and
//! detection of poison messages.
//!
//! A run that ends its process leaves no trace. So a new owner *marks* a message as running, and commits that, before
//! it runs one that its predecessor may have died of. Whoever finds the mark knows that the run has not ended.
//!
//! The retry state replaces the 64-bit revision in the message's record, which nothing else reads. These bits are
//! stored, so their layout must not change:
//!
//! | Bits     | Field     | Meaning                                                                  |
//! |----------|-----------|--------------------------------------------------------------------------|
//! | 63 to 62 | tag       | `01` is unmarked, `10` is paused after a crash, and `11` is running.     |
//! | 61 to 40 | waits     | The failures in which the message could not be given to its handler.     |
//! | 39 to 32 | crashes   | The marked runs in a row that have not ended, including the current one. |
//! | 31 to 0  | first due | When the message was first due, in seconds since 1970.                   |
//!
//! The numbers saturate. A sender's revision is below 2<sup>53</sup>, so the tag `00` means that there is no retry
//! state. A paused message that has not failed yet has the start of its pause in the last field.
//!
//! A *plain* message is one that is no timer. It is due by the store's clock, `Now::plain`, and a timer by the wall
//! clock, `Now::timers`. Both are milliseconds since 1970. `messages::delivery` commits the rows that are made here.

use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::types::Seed;

use super::lanes::Lane;
use crate::encoding::format::millis;
use crate::encoding::record::Record;
use crate::store::{Message, Now};

/// The pause after a failure doubles between these.
const PAUSE_MIN: Duration = Duration::from_millis(250);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause after a crash triples between these. The first lets the process start again.
const CRASH_PAUSE_MIN: Duration = Duration::from_secs(10);
pub(crate) const CRASH_PAUSE_MAX: Duration = Duration::from_secs(600);

/// The bits of the tag, followed by its values.
const TAG_MASK: u64 = 3 << 62;
const RUNNING: u64 = 3 << 62;
const PAUSED: u64 = 2 << 62;
const UNMARKED: u64 = 1 << 62;

/// The largest value of each field is also its mask.
const WAITS_MAX: u64 = (1 << 22) - 1;
const WAITS_SHIFT: u32 = 40;
const CRASHES_MAX: u32 = 255;
const CRASHES_SHIFT: u32 = 32;
const FIRST_DUE_MAX: u64 = (1 << 32) - 1;

/// The tag of a message that is suspected of crashes, with the count of its marked runs in a row that have not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// A run has begun, and is included in the count.
    Running(u32),
    /// A later owner has found the message marked as running, and makes it wait.
    Paused(u32),
}

impl Mark {
    pub(crate) fn of(message: &Message) -> Option<Self> {
        let revision = Record::revision_of(&message.body);
        let crashes = (revision >> CRASHES_SHIFT) as u32 & CRASHES_MAX;
        match revision & TAG_MASK {
            RUNNING => Some(Self::Running(crashes)),
            PAUSED => Some(Self::Paused(crashes)),
            _ => None,
        }
    }
}

fn waits(message: &Message) -> u64 {
    let revision = Record::revision_of(&message.body);
    if revision < UNMARKED { 0 } else { revision >> WAITS_SHIFT & WAITS_MAX }
}

/// When the message was first due, in milliseconds since 1970. Its position tells that only until it has failed
/// or been held.
pub(crate) fn first_due(message: &Message) -> u64 {
    let revision = Record::revision_of(&message.body);
    let has_moved = message.failures > 0 || Lane::holding(&message.key, &message.position).is_some();
    if revision >= UNMARKED && has_moved { 1_000 * (revision & FIRST_DUE_MAX) } else { message.position.due }
}

/// The message as it is stored in its lane's queue.
pub(crate) fn held(message: &Message, lane: Lane) -> Message {
    let mut held = with_state(message, UNMARKED, 0, 0);
    held.position.due = lane.last_due();
    held
}

/// Whether the row can move a millisecond back. A held one must stay in its queue, where its id keeps it first.
fn may_move_back(Message { key, position, .. }: &Message) -> bool {
    position.due > Lane::holding(key, position).map_or(0, Lane::first_due)
}

/// The number of the attempt that the handler is told, counted from 1. Waits are no attempts.
pub(crate) fn attempt(message: &Message) -> u32 {
    message.failures.saturating_sub(waits(message) as u32).saturating_add(1)
}

/// Copies a message with a new retry state. A damaged record stays as it is.
fn with_state(message: &Message, tag: u64, crashes: u32, waits: u64) -> Message {
    let counts = waits.min(WAITS_MAX) << WAITS_SHIFT | u64::from(crashes.min(CRASHES_MAX)) << CRASHES_SHIFT;
    with_revision(message, tag | counts | FIRST_DUE_MAX.min(first_due(message) / 1_000))
}

fn with_revision(message: &Message, revision: u64) -> Message {
    let body = Record::read(&message.body).map(|record| Record { revision, ..record }.to_bytes());
    Message { body: body.unwrap_or_else(|_damaged| message.body.clone()), ..message.clone() }
}

/// The message as it is stored while it runs.
pub(crate) fn marked(message: &Message) -> Message {
    let runs = match Mark::of(message) {
        Some(Mark::Paused(crashes)) => crashes.saturating_add(1),
        // A reload or a planned move has cut the run short, which is no crash.
        Some(Mark::Running(runs)) => runs,
        None => 1,
    };
    in_place(with_state(message, RUNNING, runs, waits(message)))
}

/// The message after a shutdown has cut the last of its marked `runs` short. The crashes before that run still count.
pub(crate) fn unmarked(message: &Message, runs: u32) -> Message {
    let crashes = runs.saturating_sub(1);
    let mut message = with_state(message, if crashes == 0 { UNMARKED } else { PAUSED }, crashes, waits(message));
    // A timer goes back to where it was before its mark, and a plain message stays ahead of its successors.
    message.position.due -= u64::from(may_move_back(&message));
    message
}

/// The message after its first marked run has never ended. It has not failed, and keeps its place.
pub(crate) fn suspected(message: &Message, now: Now) -> Message {
    let since = FIRST_DUE_MAX.min(now.plain.div_ceil(1_000));
    in_place(with_revision(message, PAUSED | 1 << CRASHES_SHIFT | since))
}

/// What is left of the pause of a [`suspected`] message, which goes on across its owners.
pub(crate) fn pause_left(message: &Message, now: Now) -> Duration {
    let since = 1_000 * (Record::revision_of(&message.body) & FIRST_DUE_MAX);
    crash_pause(message, 1).saturating_sub(Duration::from_millis(now.plain.saturating_sub(since)))
}

/// A commit cannot overwrite a row, so the row moves by a millisecond: a plain message stays ahead of its successors, and
/// a timer does not become early.
fn in_place(mut message: Message) -> Message {
    let due = message.position.due;
    message.position.due = if message.position.is_plain() && may_move_back(&message) { due - 1 } else { due + 1 };
    message
}

/// Postpones a message that this node could not give to its handler, such as one from a newer program.
pub(crate) fn after_wait(message: &Message, now: Now) -> Message {
    after_failure(&with_state(message, UNMARKED, 0, waits(message) + 1), now)
}

/// Postpones a message whose run has ended, which clears its crashes. The jitter takes up to a fifth off the pause, so
/// that `PAUSE_MAX` holds.
pub(crate) fn after_failure(message: &Message, now: Now) -> Message {
    let pause = Doubling::new(PAUSE_MIN, PAUSE_MAX).nth(message.failures);
    postponed(
        with_state(message, UNMARKED, 0, waits(message)),
        now,
        pause.mul_f64(1.0 - jitter(message, message.failures) / 5.0),
    )
}

/// Postpones a message whose run has never ended.
pub(crate) fn after_crash(message: &Message, crashes: u32, now: Now) -> Message {
    postponed(with_state(message, PAUSED, crashes, waits(message)), now, crash_pause(message, crashes))
}

/// The jitter adds up to half of the pause, which separates a poison message from those that only ran beside it.
pub(crate) fn crash_pause(message: &Message, crashes: u32) -> Duration {
    // The clamp only keeps the power from overflowing.
    let pause = CRASH_PAUSE_MAX.min(CRASH_PAUSE_MIN * 3_u32.pow(crashes.clamp(1, 8) - 1));
    // The first crash is no failure. Two messages that drew the same jitter again would crash together again.
    let draw = message.failures.max(crashes.saturating_sub(1));
    pause.mul_f64(1.0 + jitter(message, draw) / 2.0)
}

fn postponed(mut message: Message, now: Now, pause: Duration) -> Message {
    // A plain message may have been dated by a sender's clock that was ahead. A timer must not become early.
    let earliest = if message.position.is_plain() { now.plain } else { now.timers.max(message.position.due) };
    message.position.due = earliest + millis(pause);
    message.failures = message.failures.saturating_add(1);
    message
}

/// A fraction from 0 to 1 that depends only on the message's id and the number of the draw.
fn jitter(message: &Message, draw: u32) -> f64 {
    let hash = blake3::hash(&message.position.id);
    Seed::new(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("it has 32 bytes"))).fraction(draw.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::message_id::{PLAIN_MESSAGE, TIMER, numbered};
    use crate::store::Position;

    fn message(kind: u8, turn: u64) -> Message {
        let position = Position { shard: 0, due: 1_000, id: numbered(kind, 0, 1, turn, 0).into() };
        Message {
            position,
            key: "k".into(),
            failures: 0,
            body: Record { version: 2, revision: turn, value: b"v" }.to_bytes(),
        }
    }

    #[test]
    fn crashes_in_a_row_triple_the_pause_and_a_run_that_ends_clears_them() {
        let mut stored = message(PLAIN_MESSAGE, 7);
        assert_eq!(Mark::of(&stored), None);
        for (crashes, pause) in (1..).zip([10_000, 30_000, 90_000, 270_000, 600_000, 600_000]) {
            let running = marked(&stored);
            assert_eq!(Mark::of(&running), Some(Mark::Running(crashes)));
            stored = after_crash(&running, crashes, Now::at(0));
            assert!((pause..=pause * 3 / 2).contains(&stored.position.due) && stored.failures == crashes, "{stored:?}");
        }
        let failed = after_failure(&stored, Now::at(0));
        let record = Record::read(&failed.body).unwrap();
        assert_eq!((Mark::of(&failed), record.version, record.value), (None, 2, &b"v"[..]));
    }

    #[test]
    fn a_wait_lengthens_the_pause_but_is_no_attempt_whatever_marks_follow() {
        let now = Now::at(0);
        let waited = after_wait(&after_wait(&after_failure(&message(TIMER, 1 << 52), now), now), now);
        assert_eq!((waited.failures, attempt(&waited)), (3, 2));
        assert_eq!(attempt(&after_failure(&marked(&after_crash(&marked(&waited), 1, now)), now)), 4);
    }

    #[test]
    fn a_message_keeps_the_second_in_which_it_was_first_due() {
        let (mut stored, now) = (message(TIMER, 1 << 52), Now::at(90_000));
        stored.position.due = 7_500;
        assert_eq!([first_due(&stored), first_due(&marked(&stored))], [7_500, 7_501]);
        let stored = marked(&after_crash(&marked(&after_failure(&after_wait(&stored, now), now)), 300, now));
        assert_eq!(first_due(&stored), 7_000);
        // Running, with one wait, 255 crashes and the seventh second.
        assert_eq!(hex::encode(&stored.body[4..12]), "c00001ff00000007");
    }

    #[test]
    fn a_mark_moves_its_row_without_losing_a_messages_place_or_making_a_timer_early() {
        assert_eq!([PLAIN_MESSAGE, TIMER].map(|kind| marked(&message(kind, 1)).position.due), [999, 1_001]);
    }

    #[test]
    fn repeats_are_spread_and_come_at_least_once_a_minute_on_their_own_clock() {
        let now = Now { timers: 0, plain: 500_000 };
        let due = |kind, turn| after_failure(&Message { failures: 99, ..message(kind, turn) }, now).position.due;
        let seconds =
            std::collections::BTreeSet::from_iter((0..500).map(|turn| (due(PLAIN_MESSAGE, turn) - 1) / 1_000));
        assert_eq!(Vec::from_iter(seconds), Vec::from_iter(548..560));
        assert!((49_000..=61_000).contains(&due(TIMER, 1)));
    }
}
