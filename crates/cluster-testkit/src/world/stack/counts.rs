//! The world's own count of what each run of a node did, which must equal the metrics of the node.
//!
//! When a run is killed, its users have not yet heard of some outcomes. The world's record may lack exactly those.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_manager::metrics::Metrics;
use cluster_pool::Outcome;
use cluster_pool::peer::NotSent;
use cluster_types::internal::sync::Mutex;

/// A node and the number of its run.
pub(super) type Run = (usize, u64);

/// A metric of the node: its name, and the value of its label.
pub(super) type Number = (&'static str, &'static str);

const MESSAGES: &str = "cluster_messages_total";
const EVENTS: &str = "cluster_events_total";

const QUEUED: Number = ("cluster_messages_queued_total", "");
const REJECTED: Number = (MESSAGES, "rejected");
const REQUESTS: Number = ("cluster_requests_total", "");
const REPLIES: Number = ("cluster_replies_total", "");
const TAKEN: Number = ("cluster_handled_total", "messages");
const ASKED: Number = ("cluster_handled_total", "requests");

/// The possible outcomes of a message.
const ENDS: [&str; 6] = ["delivered", "maybe_delivered", "expired", "dropped", "refused", "closed"];

/// What never happens in a world, because no node sends malformed or oversized messages.
const NEVER: [Number; 4] = [
    ("cluster_gossip_malformed_total", ""),
    ("cluster_members_over_limit_total", ""),
    ("cluster_events_dropped_total", ""),
    ("cluster_handled_total", "panicked"),
];

fn words((name, label): Number) -> String {
    if label.is_empty() { name.to_owned() } else { format!("{name} of {label}") }
}

const fn label_of(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Delivered { .. } => "delivered",
        Outcome::MaybeDelivered(_) => "maybe_delivered",
        Outcome::NotSent(NotSent::Expired) => "expired",
        Outcome::NotSent(NotSent::Dropped) => "dropped",
        Outcome::NotSent(NotSent::Refused(_)) => "refused",
        Outcome::NotSent(_) => "closed",
    }
}

/// The counts of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Count {
    numbers: BTreeMap<Number, u64>,
    /// Messages whose outcome the user has not heard yet.
    unheard: u64,
    /// Requests whose outcome the user has not heard yet.
    unanswered: u64,
}

#[derive(Debug, Default)]
struct Book {
    runs: BTreeMap<Run, Count>,
    /// Balls sent to each node that have not been taken out of an inbox there.
    balls: BTreeMap<usize, u64>,
    wrong: Vec<String>,
}

/// The record of all runs. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Counts(Arc<Mutex<Book>>);

impl Counts {
    fn change(&self, run: Run, change: impl FnOnce(&mut Count)) {
        change(self.0.lock().runs.entry(run).or_default());
    }

    fn add(&self, run: Run, number: Number) {
        self.change(run, |count| *count.numbers.entry(number).or_default() += 1);
    }

    /// A peer has queued a message.
    pub(super) fn queued(&self, run: Run) {
        self.add(run, QUEUED);
        self.change(run, |count| count.unheard += 1);
    }

    /// A peer has rejected a message.
    pub(super) fn rejected(&self, run: Run) {
        self.add(run, REJECTED);
    }

    /// The sender of a message has learnt its outcome.
    pub(super) fn ended(&self, run: Run, outcome: &Outcome) {
        self.add(run, (MESSAGES, label_of(outcome)));
        self.change(run, |count| count.unheard = count.unheard.saturating_sub(1));
    }

    /// A request is sent to a peer.
    pub(super) fn requested(&self, run: Run) {
        self.add(run, REQUESTS);
        self.change(run, |count| count.unanswered += 1);
    }

    /// A request has ended, with or without a reply.
    pub(super) fn answered(&self, run: Run, replied: bool) {
        self.change(run, |count| count.unanswered = count.unanswered.saturating_sub(1));
        if replied {
            self.add(run, REPLIES);
        }
    }

    /// A handler received a message.
    pub(super) fn taken(&self, run: Run) {
        self.add(run, TAKEN);
    }

    /// A handler received a request.
    pub(super) fn asked(&self, run: Run) {
        self.add(run, ASKED);
    }

    /// A ball was sent to a node.
    pub(super) fn hit(&self, at: usize) {
        *self.0.lock().balls.entry(at).or_default() += 1;
    }

    /// A ball was taken out of an inbox at the node.
    pub(super) fn caught(&self, run: Run) {
        self.taken(run);
        if let Some(waiting) = self.0.lock().balls.get_mut(&run.0) {
            *waiting = waiting.saturating_sub(1);
        }
    }

    /// A subscriber received an event.
    pub(super) fn note_event(&self, run: Run, word: &'static str) {
        self.add(run, (EVENTS, word));
    }

    /// Compares a node's metrics with the counts of its run, when the run ends or on demand. `all` says whether the
    /// world itself sent all messages of the run.
    pub(super) fn compare(&self, run: Run, scrape: &Scrape, all: bool) {
        let mut book = self.0.lock();
        let count = book.runs.get(&run).cloned().unwrap_or_default();
        let asking = book.runs.values().map(|count| count.unanswered).sum();
        let balls = book.balls.get(&run.0).copied().unwrap_or_default();
        let mut differences: Vec<String> =
            NEVER.iter().filter_map(|number| Count::default().exactly(scrape, *number, 0)).collect();
        differences.extend(count.events(scrape));
        if all {
            differences.extend(count.messages(scrape));
            differences.extend(count.exactly(scrape, REQUESTS, 0));
            differences.extend(count.exactly(scrape, REPLIES, 0));
            differences.extend(count.exactly(scrape, TAKEN, balls));
            differences.extend(count.exactly(scrape, ASKED, asking));
        }
        let (node, boot) = run;
        book.wrong.extend(differences.into_iter().map(|what| format!("run {boot} of node {node}: {what}")));
    }

    /// Describes the differences found.
    pub(super) fn wrong(&self) -> Vec<String> {
        self.0.lock().wrong.clone()
    }
}

/// The metrics of a node.
#[derive(Debug, Clone, Default)]
pub(super) struct Scrape {
    numbers: BTreeMap<(&'static str, String), u64>,
    /// The number of its last event, if known.
    published: Option<u64>,
}

impl Scrape {
    pub(super) fn of(metrics: &Metrics, published: Option<u64>) -> Self {
        let numbers = metrics.samples().iter().map(|sample| {
            let label = sample.label.clone().unwrap_or_default();
            ((sample.name, label), sample.value as u64)
        });
        Self { numbers: numbers.collect(), published }
    }

    fn number(&self, (name, label): Number) -> u64 {
        self.numbers.get(&(name, label.to_owned())).copied().unwrap_or_default()
    }

    fn events(&self) -> u64 {
        self.numbers.iter().filter(|((name, _), _)| *name == EVENTS).map(|(_, n)| *n).sum()
    }
}

impl Count {
    fn of(&self, number: Number) -> u64 {
        self.numbers.get(&number).copied().unwrap_or_default()
    }

    /// Checks that a metric equals the world's count, or exceeds it by at most `unheard`.
    fn exactly(&self, scrape: &Scrape, number: Number, unheard: u64) -> Option<String> {
        let (scraped, counted) = (scrape.number(number), self.of(number));
        let name = words(number);
        let more = if unheard == 0 { String::new() } else { format!(" to {}", counted + unheard) };
        (!(counted..=counted + unheard).contains(&scraped))
            .then(|| format!("{name} is {scraped}, but the world counted {counted}{more}"))
    }

    /// Checks the queued messages and their outcomes. A message whose outcome the user has not heard yet may have any
    /// outcome, or still be waiting.
    fn messages(&self, scrape: &Scrape) -> Vec<String> {
        let ends = ENDS.map(|word| (MESSAGES, word));
        let each = ends.iter().filter_map(|end| self.exactly(scrape, *end, self.unheard));
        let mut differences: Vec<String> = each.collect();
        differences.extend(self.exactly(scrape, QUEUED, 0));
        differences.extend(self.exactly(scrape, REJECTED, 0));
        let ended = ends.map(|end| scrape.number(end)).iter().sum::<u64>();
        let most = ends.map(|end| self.of(end)).iter().sum::<u64>() + self.unheard;
        if differences.is_empty() && ended > most {
            differences.push(format!("{ended} messages ended, but at most {most} were sent"));
        }
        differences
    }

    /// Checks that the counts per event kind add up to all events, and that a subscriber received no more events of a
    /// kind than there were.
    fn events(&self, scrape: &Scrape) -> Vec<String> {
        let Some(published) = scrape.published else { return Vec::new() };
        let heard = self.numbers.iter().filter(|((name, _), _)| *name == EVENTS);
        let unheard = published.saturating_sub(heard.clone().map(|(_, n)| n).sum());
        let each = heard.filter_map(|(number, _)| self.exactly(scrape, *number, unheard));
        let mut differences: Vec<String> = each.collect();
        if scrape.events() != published {
            differences.push(format!("{EVENTS} is {} in all, but {published} events were published", scrape.events()));
        }
        differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::Life;

    const RUN: Run = (3, 1);
    const EXPIRED: Outcome = Outcome::NotSent(NotSent::Expired);

    fn told(numbers: &[(Number, u64)]) -> Scrape {
        let numbers = numbers.iter().map(|((name, label), n)| ((*name, (*label).to_owned()), *n));
        Scrape { numbers: numbers.collect(), published: None }
    }

    fn wrong(counts: &Counts, told: &Scrape) -> Vec<String> {
        let looked_at = Counts(Arc::new(Mutex::new(Book { runs: counts.0.lock().runs.clone(), ..Book::default() })));
        looked_at.compare(RUN, told, true);
        looked_at.wrong()
    }

    /// Two messages, of which one has no outcome yet, one rejected message, and a request.
    fn counts() -> Counts {
        let counts = Counts::default();
        counts.queued(RUN);
        counts.queued(RUN);
        counts.ended(RUN, &EXPIRED);
        counts.rejected(RUN);
        counts.requested(RUN);
        counts.answered(RUN, true);
        counts
    }

    const EQUAL: [(Number, u64); 5] =
        [(QUEUED, 2), ((MESSAGES, "expired"), 1), (REJECTED, 1), (REQUESTS, 1), (REPLIES, 1)];

    #[test]
    fn a_number_that_misses_one_is_found() {
        assert_eq!(wrong(&counts(), &told(&EQUAL)), [""; 0]);
        for missed in 0..EQUAL.len() {
            let mut numbers = EQUAL;
            numbers[missed].1 -= 1;
            let name = words(numbers[missed].0);
            let found = wrong(&counts(), &told(&numbers));
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with(&format!("run 1 of node 3: {name} is ")), "{found:?}");
        }
    }

    #[test]
    fn counts_may_exceed_observed_outcomes_only_by_the_messages_still_pending() {
        let mut numbers = EQUAL.to_vec();
        numbers.push(((MESSAGES, "closed"), 1));
        assert_eq!(wrong(&counts(), &told(&numbers)), [""; 0], "the second message may have ended");
        numbers.push(((MESSAGES, "delivered"), 1));
        assert_eq!(wrong(&counts(), &told(&numbers)), ["run 1 of node 3: 3 messages ended, but at most 2 were sent"]);
        let heard = counts();
        heard.ended(RUN, &Outcome::Delivered { life: Life::new(1, 1) });
        assert_eq!(wrong(&heard, &told(&EQUAL)).len(), 1, "an end that was heard must have been counted");
    }

    #[test]
    fn events_that_nobody_counted_are_found() {
        let counts = Counts::default();
        counts.note_event(RUN, "joined");
        let events = |joined, published| {
            let numbers = told(&[((EVENTS, "joined"), joined)]);
            wrong(&counts, &Scrape { published: Some(published), ..numbers }).len()
        };
        assert_eq!(events(2, 2), 0, "one was in the snapshot");
        assert_eq!([events(1, 2), events(0, 1), events(3, 2)], [1, 2, 2]);
    }

    #[test]
    fn a_reply_that_nobody_got_is_not_counted() {
        let with = |replies| [&EQUAL[..4], &[(REPLIES, replies)]].concat();
        assert_eq!([wrong(&counts(), &told(&with(1))).len(), wrong(&counts(), &told(&with(2))).len()], [0, 1]);
    }

    #[test]
    fn a_counter_that_must_stay_zero_is_reported_when_it_is_not() {
        assert_eq!(wrong(&Counts::default(), &told(&[(NEVER[0], 1)])).len(), 1);
    }
}
