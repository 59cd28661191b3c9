//! Deduplication at the receiver: which of one sender's numbered messages have arrived, and their outcomes. There is
//! one log for each lane of a sender, and it outlives the link. If the sender repeats a message on the next link, it is
//! recognised, and the sender learns the outcome that it missed.
//!
//! Numbers only rise, so the highest one identifies duplicates. A message at or below it was delivered, unless it is
//! listed as waiting or undelivered. An outcome is a `CloseCode`, of which `DONE` means delivered.
//!
//! # The order of calls
//!
//! The router's lanes call [`DeliveryLog::is_new`] for each message, in the order of the numbers. That records nothing
//! about a new message, so one of these must follow before the next:
//!
//! - To run its handler at once, call [`DeliveryLog::handle`], and then [`Handling::ended`]. The log does not know the
//!   number until then, so this suits only a lane whose successor waits for the handler.
//! - To put it into the inbox, call [`DeliveryLog::enter`] before, and [`PendingDelivery::arrived`] once it is there.
//!   The inbox settles it later. If `handle` has been called already, [`Handling::pass_on`] leaves that to the inbox.
//! - To queue it for a handler that may outlive the lane, call `enter` and `arrived` at once, and then `handle`. A
//!   repetition on the next lane is then recognised while the handler runs.
//! - To refuse it, call [`DeliveryLog::settle`], or `handle` and `ended` to give a reason.
//!
//! To report, a lane calls [`DeliveryLog::begin_lane`] once. It then waits in [`DeliveryLog::has_outcomes`], and writes
//! what [`DeliveryLog::report`] returns. `report` does not check that its caller is the latest lane.
//!
//! # Details
//!
//! A detail must be recorded before its message is settled, because the sender takes the outcome as final. There are
//! two ways, each with its own bound on memory:
//!
//! - `ended` never waits. It drops the detail if `DETAILS_MAX` is reached or the log is abandoned.
//! - While the keyed lane reports, its replies wait for room in [`DeliveryLog::explain_when_next`], and are then
//!   settled with [`Handling::explained`]. None is dropped there, even if the log is abandoned.
//!
//! Only `report` wakes those who wait for room, so the caller must end the wait if no report comes. The keyed lane does
//! so when it stops reporting or the reply's deadline is near, and calls `ended` instead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use cluster_transport::CloseCode;
use cluster_types::internal::sync::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::message::{Checksum, Detail};
use crate::wire;

/// How many outcomes other than a normal delivery are remembered. A sender repeats only what it has in flight, by
/// default 256 messages of a priority, but up to 32,768 items with keys. A repetition that is older than what is
/// remembered gets `FAILED`, which says that it may have been delivered.
const UNDELIVERED_MAX: usize = 1_024;

/// Bytes of unreported reasons and replies, beyond which `explain` drops further ones. Their outcomes are kept.
const DETAILS_MAX: usize = 32 << 20;

/// The bytes of short replies that fill a report. A report may have one long reply in addition.
const REPORT_LEN: usize = 64 << 10;

/// Whether a reply would fill a report by itself. Long replies wait apart from short ones, and do not hold them up.
pub(crate) const fn is_long_detail(detail: &[u8]) -> bool {
    detail.len() > REPORT_LEN
}

#[derive(Debug, Default)]
struct State {
    /// The highest number accepted so far.
    highest: u64,
    /// The accepted messages that still wait for the application.
    waiting: BTreeSet<u64>,
    /// Those of them that their callers may withdraw, which dropping the sender does.
    withdrawable: BTreeMap<u64, oneshot::Sender<()>>,
    /// The outcomes of messages that were not delivered.
    undelivered: BTreeMap<u64, CloseCode>,
    /// Some outcomes up to this number have been forgotten.
    forgotten: u64,
    /// The outcomes to report.
    settled: VecDeque<(u64, CloseCode)>,
    /// The frames with their reasons and replies.
    details: BytesMut,
    /// The bytes of short replies (index 0) and of long ones (index 1) that `explain_when_next` has added to `details`.
    staged: [usize; 2],
    /// The number of lanes so far. The latest one reports the outcomes.
    lanes: u64,
    /// The sender seems gone, so no replies are kept for its next lane.
    is_abandoned: bool,
}

impl State {
    fn take_details(&mut self) -> BytesMut {
        self.staged = [0; 2];
        std::mem::take(&mut self.details)
    }

    fn settle(&mut self, number: u64, code: CloseCode) {
        self.highest = self.highest.max(number);
        self.waiting.remove(&number);
        self.withdrawable.remove(&number);
        if code != CloseCode::DONE {
            self.undelivered.insert(number, code);
            if self.undelivered.len() > UNDELIVERED_MAX
                && let Some((number, _)) = self.undelivered.pop_first()
            {
                self.forgotten = self.forgotten.max(number);
            }
        }
        self.settled.push_back((number, code));
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeliveryLog {
    state: Mutex<State>,
    /// Notified when there are outcomes to report, or another lane takes over.
    changed: Notify,
    /// Notified when a lane has taken outcomes to report.
    reported: Notify,
}

impl DeliveryLog {
    /// Returns whether a message that has arrived is new. If it is not, its sender is told the outcome again, as soon
    /// as it is known.
    pub(crate) fn is_new(&self, number: u64) -> bool {
        let mut state = self.state.lock();
        if number > state.highest {
            return true;
        }
        cluster_sites::reachable!(crate::sites::RECOGNISED);
        if !state.waiting.contains(&number) {
            // For the oldest messages, it is no longer known whether they were delivered.
            let otherwise = if number <= state.forgotten { CloseCode::FAILED } else { CloseCode::DONE };
            let code = state.undelivered.get(&number).copied().unwrap_or(otherwise);
            state.settled.push_back((number, code));
            drop(state);
            self.changed.notify_waiters();
        }
        false
    }

    /// Begins a lane for these messages, and returns its generation. From now on only this lane reports outcomes.
    pub(crate) fn begin_lane(&self) -> u64 {
        let mut state = self.state.lock();
        state.lanes += 1;
        state.is_abandoned = false;
        let lane = state.lanes;
        drop(state);
        self.changed.notify_waiters();
        lane
    }

    /// Notes that the sender's process seems to have ended. Until another lane begins, `explain` drops details, because
    /// none may come to report them. Outcomes are still kept, and a lane that is running goes on reporting.
    pub(crate) fn abandon(&self) {
        self.state.lock().is_abandoned = true;
    }

    /// Frees the unreported details if the log is abandoned. It is called whenever a lane ends, and after `abandon` if
    /// none is running.
    pub(crate) fn end_lanes(&self) {
        let mut state = self.state.lock();
        if state.is_abandoned {
            drop(state.take_details());
        }
    }

    /// Accepts a message, which is now on its way to the application. If the guard is dropped before the message has
    /// [arrived](PendingDelivery::arrived), the application has not seen it, and the sender may repeat it.
    pub(crate) fn enter(&self, number: u64) -> PendingDelivery<'_> {
        let mut state = self.state.lock();
        state.highest = number;
        state.waiting.insert(number);
        PendingDelivery { deliveries: self, number, is_there: false }
    }

    /// The result is ready once the sender has [withdrawn](Self::withdraw) the request, on this lane or a later one.
    pub(crate) fn withdrawal(&self, number: u64) -> oneshot::Receiver<()> {
        let (sender, withdrawn) = oneshot::channel();
        self.state.lock().withdrawable.insert(number, sender);
        withdrawn
    }

    /// Does nothing if the request has an outcome already, or has never arrived.
    pub(crate) fn withdraw(&self, number: u64) {
        let _wakes_it = self.state.lock().withdrawable.remove(&number);
    }

    /// Marks the start of a handler. If the guard is dropped before the handler has [ended](Handling::ended), it is
    /// unknown what the handler did.
    pub(crate) const fn handle(&self, number: u64) -> Handling<'_> {
        Handling { deliveries: self, number, code: CloseCode::FAILED }
    }

    /// Records the outcome of a message, which is then reported to its sender.
    pub(crate) fn settle(&self, number: u64, code: CloseCode) {
        self.state.lock().settle(number, code);
        self.changed.notify_waiters();
    }

    /// Waits until this lane has outcomes to report; `false` if another lane reports them now.
    pub(crate) async fn has_outcomes(&self, lane: u64) -> bool {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            {
                let state = self.state.lock();
                if state.lanes != lane {
                    return false;
                }
                if !state.settled.is_empty() {
                    return true;
                }
            }
            changed.await;
        }
    }

    /// Records the reason or the reply for a message that is about to be settled.
    pub(crate) fn explain(&self, number: u64, code: CloseCode, detail: &[u8], checksum: Option<Checksum>) {
        let State { details, is_abandoned, .. } = &mut *self.state.lock();
        // They pile up only while there is no lane to report them.
        if details.len() < DETAILS_MAX && !*is_abandoned {
            wire::keyed::detail(details, number, code, detail, checksum);
        }
    }

    /// Like [`explain`](Self::explain), but drops nothing: it waits until the next report has room for it.
    pub(crate) async fn explain_when_next(
        &self,
        number: u64,
        code: CloseCode,
        detail: &[u8],
        checksum: Option<Checksum>,
    ) {
        let class = usize::from(is_long_detail(detail));
        let stage = |state: &mut State| {
            state.staged[class] += detail.len();
            wire::keyed::detail(&mut state.details, number, code, detail, checksum);
        };
        self.when(|state| state.staged[class] < REPORT_LEN, stage).await;
    }

    /// The keyed lane waits here before each frame, so a sender that reads no reports cannot make the log grow.
    pub(crate) async fn unreported_below(&self, max: usize) {
        self.when(|state| state.settled.len() < max, |_| {}).await;
    }

    /// Waits until `has_room` holds, and makes the change under the same lock.
    async fn when(&self, has_room: impl Fn(&State) -> bool, change: impl FnOnce(&mut State)) {
        loop {
            // `notify_waiters` reaches this from its creation on, so a report after the check is not missed.
            let reported = self.reported.notified();
            {
                let mut state = self.state.lock();
                if has_room(&state) {
                    return change(&mut state);
                }
            }
            reported.await;
        }
    }

    /// Takes up to `max` outcomes to report. Returns their number, and the frames to write. `max` must not exceed 64,
    /// which is what one frame can describe. The frames have all details recorded so far, and then the outcomes. A
    /// detail is not kept: if the report is lost, a repeated message gets only its code. A request that gets `DONE`
    /// without its reply fails with `PeerError::LinkLost`, which says that it may have run.
    pub(crate) fn report(&self, max: usize) -> (usize, Bytes) {
        // The outcomes first, so that none is taken without its detail.
        let settled = self.take(max);
        let mut frames = self.state.lock().take_details();
        frames.extend_from_slice(&wire::settled(&settled));
        self.reported.notify_waiters();
        (settled.len(), frames.freeze())
    }

    fn take(&self, max: usize) -> Vec<(u64, CloseCode)> {
        let settled = &mut self.state.lock().settled;
        let count = settled.len().min(max);
        settled.drain(..count).collect()
    }
}

/// A message on its way to the application.
#[derive(Debug)]
pub(crate) struct PendingDelivery<'a> {
    deliveries: &'a DeliveryLog,
    number: u64,
    /// Whether the message has reached the inbox or the queue of its key.
    is_there: bool,
}

impl PendingDelivery<'_> {
    /// Keeps the message listed as waiting until it is settled.
    pub(crate) fn arrived(mut self) {
        self.is_there = true;
    }
}

impl Drop for PendingDelivery<'_> {
    fn drop(&mut self) {
        if !self.is_there {
            let mut state = self.deliveries.state.lock();
            state.waiting.remove(&self.number);
            // The number becomes new again, so that the sender's repetition is accepted. Lower numbers count as seen,
            // so a lane must not enter a further message while it holds this guard.
            if state.highest == self.number {
                state.highest -= 1;
            }
        }
    }
}

/// A message that is being handled. Dropping this settles it, as failed unless `ended` or `explained` has set a code.
#[derive(Debug)]
pub(crate) struct Handling<'a> {
    deliveries: &'a DeliveryLog,
    number: u64,
    code: CloseCode,
}

impl Handling<'_> {
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Leaves the outcome to the inbox, which has the message now.
    pub(crate) const fn pass_on(self) {
        std::mem::forget(self);
    }

    /// Settles a message whose detail [`DeliveryLog::explain_when_next`] has recorded.
    pub(crate) fn explained(mut self, code: CloseCode) {
        self.code = code;
    }

    /// Settles the message with the detail's code, and records the detail. Without a detail, the message was taken.
    pub(crate) fn ended(mut self, detail: Detail) {
        self.code = CloseCode::DONE;
        if let Some((code, detail, checksum)) = detail.as_deref() {
            self.deliveries.explain(self.number, *code, detail, *checksum);
            self.code = *code;
        }
    }
}

impl Drop for Handling<'_> {
    fn drop(&mut self) {
        self.deliveries.settle(self.number, self.code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_message_is_recognised_and_its_outcome_is_resent_once_known() {
        let deliveries = DeliveryLog::default();
        assert!(deliveries.is_new(5), "numbers begin anywhere");
        deliveries.settle(5, CloseCode::DONE);
        deliveries.settle(6, CloseCode::FAILED);
        deliveries.enter(7).arrived();
        assert_eq!(deliveries.take(10), [(5, CloseCode::DONE), (6, CloseCode::FAILED)]);
        // The link ends, and the messages are repeated.
        assert_eq!([5, 6, 7, 8].map(|number| deliveries.is_new(number)), [false, false, false, true]);
        assert_eq!(
            deliveries.take(10),
            [(5, CloseCode::DONE), (6, CloseCode::FAILED)],
            "the application has not taken it yet"
        );
        deliveries.settle(7, CloseCode::DONE);
        assert_eq!(deliveries.take(10), [(7, CloseCode::DONE)]);
        // There was no room for it, so its sender may try again.
        drop(deliveries.enter(8));
        assert!(deliveries.is_new(8));
        // Its handler ended with the runtime that it ran on.
        drop(deliveries.handle(8));
        assert!(!deliveries.is_new(8));
        assert_eq!(deliveries.take(1), [(8, CloseCode::FAILED)]);
    }

    #[tokio::test]
    async fn the_last_lane_tells() {
        let deliveries = DeliveryLog::default();
        let first = deliveries.begin_lane();
        let (told, second) = tokio::join!(deliveries.has_outcomes(first), async { deliveries.begin_lane() });
        assert!(!told, "another one has begun");
        let (told, ()) = tokio::join!(deliveries.has_outcomes(second), async { deliveries.settle(1, CloseCode::DONE) });
        assert!(told && !deliveries.has_outcomes(first).await);
    }

    #[test]
    fn replies_are_kept_for_a_broken_link_until_they_have_32_mib() {
        let log = DeliveryLog::default();
        let is_kept = |len| {
            let before = log.state.lock().details.len();
            log.explain(1, CloseCode::DONE, &vec![0; len], None);
            log.state.lock().details.len() > before
        };
        assert_eq!([(32 << 20) - 100, 100, 1].map(is_kept), [true, true, false]);
    }
}
