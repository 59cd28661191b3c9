//! The ledger of a world's traffic: what was sent, what arrived and how each item ended. The accounts of both sides
//! must agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Cluster, MessageError, NodeId, State};
use cluster_pool::peer::Priority;
use cluster_pool::{Fate, Outcome, Ticket};
use cluster_types::Life;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use super::counts::{Counts, Run};
use crate::world::{Undelivered, index_of};

/// The kinds of items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Message(Priority),
    Request,
    Stream,
    /// A caller requests a link; there is nothing to receive.
    Link,
}

/// The outcome for the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    NotSent,
    Maybe,
    Done,
}

impl From<&Outcome> for End {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::NotSent(_) => Self::NotSent,
            Outcome::MaybeDelivered(_) => Self::Maybe,
            Outcome::Delivered { .. } => Self::Done,
        }
    }
}

impl From<Fate> for End {
    fn from(fate: Fate) -> Self {
        match fate {
            Fate::NotSent => Self::NotSent,
            Fate::MaybeDelivered => Self::Maybe,
        }
    }
}

/// An item for a member that its sender saw alive, until it is delivered in time.
#[derive(Debug)]
struct Expected {
    to: usize,
    life: Life,
    sent: Instant,
    /// When its time is up, or when it has failed before.
    until: Instant,
    why: Option<String>,
}

#[derive(Debug)]
struct Entry {
    kind: Kind,
    from: Run,
    end: Option<End>,
    taken: u32,
}

/// Messages whose order is guaranteed: receiver, sender and priority.
type Lane = (Run, Run, Priority);

#[derive(Debug, Default)]
struct Book {
    entries: BTreeMap<u64, Entry>,
    expected: BTreeMap<u64, Expected>,
    order: BTreeMap<Lane, Vec<u64>>,
    wrong: Vec<String>,
}

/// Clones share the same ledger.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    book: Arc<Mutex<Book>>,
    /// What the nodes' own metrics must show.
    pub(super) counts: Counts,
}

impl Ledger {
    /// Records that something is about to be sent, and returns its number.
    pub(super) fn begin(&self, kind: Kind, from: Run) -> u64 {
        let mut book = self.book.lock();
        let number = book.entries.len() as u64 + 1;
        book.entries.insert(number, Entry { kind, from, end: None, taken: 0 });
        number
    }

    /// Records that the item must be delivered within this time, if its sender sees the receiver alive.
    pub(super) fn expect(&self, number: u64, sender: &Cluster, to: &NodeId, within: Duration) {
        let alive = sender.member(to.as_str()).filter(|member| member.state == State::Alive);
        if let (Some(member), Some(to)) = (alive, index_of(to)) {
            let sent = Instant::now();
            self.book
                .lock()
                .expected
                .insert(number, Expected { to, life: member.life, sent, until: sent + within, why: None });
        }
    }

    /// Records whether a message was queued.
    pub(super) fn note_queued(&self, number: u64, run: Run, queued: Result<Ticket, MessageError>) -> Option<Ticket> {
        match &queued {
            Ok(_) => self.counts.queued(run),
            Err(error) => {
                if matches!(error, MessageError::Rejected(_)) {
                    self.counts.rejected(run);
                }
                self.fail(number, error.fate().into(), error);
            }
        }
        queued.ok()
    }

    /// Records the outcome of a message.
    pub(super) fn note_outcome(&self, number: u64, run: Run, outcome: Outcome) {
        self.counts.ended(run, &outcome);
        self.fail(number, End::from(&outcome), &outcome);
    }

    /// Like [`end`](Self::end), with the reason.
    pub(super) fn fail(&self, number: u64, end: End, why: &dyn std::fmt::Display) {
        self.end(number, end);
        self.book.lock().expected.entry(number).and_modify(|expected| expected.why = Some(why.to_string()));
    }

    /// What was expected and not delivered in time. The judge knows what is an excuse.
    pub(super) fn undelivered(&self, origin: Instant) -> Vec<Undelivered> {
        let book = self.book.lock();
        let of = |(number, Expected { to, life, sent, until, why }): (&u64, &Expected)| {
            let Entry { kind, from, end, .. } = &book.entries[number];
            let how = why.clone().or(end.map(|end| format!("{end:?}")));
            let what = format!("{kind:?} number {number}: {}", how.as_deref().unwrap_or("it never ended"));
            Undelivered { from: from.0, to: *to, life: *life, sent: *sent - origin, failed: *until - origin, what }
        };
        book.expected.iter().map(of).collect()
    }

    /// Records the outcome that the sender learnt.
    pub(super) fn end(&self, number: u64, end: End) {
        let mut book = self.book.lock();
        match book.expected.get_mut(&number).filter(|expected| Instant::now() <= expected.until) {
            Some(_) if end == End::Done => drop(book.expected.remove(&number)),
            Some(expected) => expected.until = Instant::now(),
            None => {}
        }
        let former = book.entries.get_mut(&number).and_then(|entry| entry.end.replace(end));
        if let Some(former) = former {
            book.wrong.push(format!("number {number} ended twice: {former:?} and {end:?}"));
        }
    }

    /// Records a violation.
    pub(super) fn violation(&self, what: String) {
        self.book.lock().wrong.push(what);
    }

    /// Records that a handler received the item.
    pub(super) fn take(&self, number: u64, by: Run) {
        let mut book = self.book.lock();
        let Some(entry) = book.entries.get_mut(&number) else {
            return book.wrong.push(format!("number {number} arrived but was never sent"));
        };
        entry.taken += 1;
        let (kind, from) = (entry.kind, entry.from);
        if let Kind::Message(priority) = kind {
            book.order.entry((by, from, priority)).or_default().push(number);
        }
    }

    /// The number of items sent, and how many of them are known to have arrived.
    pub(super) fn sent_and_arrived(&self) -> (usize, usize) {
        let book = self.book.lock();
        (book.entries.len(), book.entries.values().filter(|entry| entry.end == Some(End::Done)).count())
    }

    /// Describes the contradictions. `ended` says which runs have ended: items they had in flight need no outcome.
    pub(super) fn balance(&self, ended: impl Fn(Run) -> bool) -> Vec<String> {
        let book = self.book.lock();
        let mut wrong = book.wrong.clone();
        for (number, Entry { kind, from, end, taken }) in &book.entries {
            let fits = match end {
                None => ended(*from) && *taken <= 1,
                Some(End::NotSent) => *taken == 0,
                Some(End::Maybe) => *taken <= 1,
                Some(End::Done) => *taken == 1,
            };
            if !fits {
                wrong.push(format!(
                    "{kind:?} number {number} of {from:?} was handled {taken} times and ended as {end:?}"
                ));
            }
        }
        for ((to, from, priority), numbers) in &book.order {
            if let Some(pair) = numbers.windows(2).find(|pair| pair[0] >= pair[1]) {
                wrong.push(format!("{from:?} to {to:?}, {priority:?}: {} was handled before {}", pair[0], pair[1]));
            }
        }
        wrong.truncate(WRONG_MAX);
        wrong
    }
}

/// Enough to see what is wrong.
const WRONG_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    const A: Run = (0, 1);
    const B: Run = (1, 1);
    const HIGH: Kind = Kind::Message(Priority::High);

    /// The number of contradictions, given the outcome of each item and how often it was handled.
    fn wrong(sent: &[(Option<End>, u32)]) -> usize {
        let ledger = Ledger::default();
        for (end, taken) in sent {
            let number = ledger.begin(HIGH, A);
            (0..*taken).for_each(|_| ledger.take(number, B));
            end.iter().for_each(|end| ledger.end(number, *end));
        }
        ledger.balance(|_| false).len()
    }

    #[test]
    fn each_end_fits_what_the_handlers_saw() {
        assert_eq!(
            wrong(&[(Some(End::Done), 1), (Some(End::NotSent), 0), (Some(End::Maybe), 0), (Some(End::Maybe), 1)]),
            0
        );
        for (end, taken) in [(End::Done, 0), (End::NotSent, 1)] {
            assert_eq!(wrong(&[(Some(end), taken)]), 1, "{end:?} and handled {taken} times");
        }
        // Handling a message twice in one lane also violates the order.
        assert_eq!([wrong(&[(Some(End::Done), 2)]), wrong(&[(Some(End::Maybe), 2)])], [2, 2]);
        assert_eq!(wrong(&[(None, 0)]), 1, "a send without an end");
    }

    #[test]
    fn requests_in_flight_from_an_ended_run_are_excused() {
        let ledger = Ledger::default();
        let number = ledger.begin(Kind::Request, A);
        ledger.take(number, B);
        assert_eq!((ledger.balance(|run| run == A).len(), ledger.balance(|run| run == B).len()), (0, 1));
    }

    #[test]
    fn order_holds_within_a_priority_and_a_pair_of_runs() {
        let ledger = Ledger::default();
        let numbers: Vec<u64> = (0..3).map(|_| ledger.begin(HIGH, A)).collect();
        [numbers[0], numbers[2], numbers[1]].iter().for_each(|number| ledger.take(*number, B));
        numbers.iter().for_each(|number| ledger.end(*number, End::Done));
        assert_eq!(ledger.balance(|_| false), ["(0, 1) to (1, 1), High: 3 was handled before 2"]);
        let other = Ledger::default();
        let (first, second) = (other.begin(HIGH, A), other.begin(Kind::Message(Priority::Low), A));
        [second, first].iter().for_each(|number| other.take(*number, B));
        [first, second].iter().for_each(|number| other.end(*number, End::Done));
        assert!(other.balance(|_| false).is_empty(), "priorities may overtake each other");
    }

    #[test]
    fn two_ends_and_what_nobody_sent_are_found() {
        let ledger = Ledger::default();
        let number = ledger.begin(Kind::Stream, A);
        ledger.end(number, End::Maybe);
        ledger.end(number, End::NotSent);
        ledger.take(77, B);
        assert_eq!(ledger.balance(|_| false).len(), 2);
    }
}
