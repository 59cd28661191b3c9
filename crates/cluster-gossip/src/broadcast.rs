//! The broadcast queue: the news that is still to be gossiped. The least sent goes first, and members that leave go
//! before everything else.
//!
//! The queue only holds *what* to send. Updates are written from the core's view when they are sent, so an outdated
//! update is never sent. Every member sends each piece of news 4 ceil(log10(n + 1)) times: with 16 members 8 times,
//! after which a given member has missed it with a probability of about e^-8 (Das, Gupta, Motivala: "SWIM", 2002,
//! section 4.1). Comparing views finds the rest.
//!
//! Votes are most of the traffic of a failure, and no member needs all of them. So they spread like the rumours with
//! feedback of Demers et al. ("Epidemic Algorithms for Replicated Database Maintenance", 1987): each peer that turns out
//! to have a vote already counts as one transmission, and is not sent that vote.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_types::NodeId;

/// A piece of news.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum News {
    /// The current record of a member.
    Claim(NodeId),
    /// One member's accusation of another.
    Vote {
        /// The accused.
        subject: NodeId,
        /// The accuser.
        accuser: NodeId,
    },
}

/// The priority of a piece of news.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A member is leaving. This goes before everything else.
    Leave,
    /// Everything else about members, including the first vote against each.
    Membership,
    /// A further vote against a suspect. It queues as if it had been sent three times: fresh news goes first, but a
    /// backlog of it cannot hold up a verdict.
    Confirmation,
}

impl Rank {
    const fn handicap(self) -> u32 {
        if matches!(self, Self::Confirmation) { 3 } else { 0 }
    }
}

/// The order of sending is that of the fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    after_leaves: bool,
    /// How often the news was sent, plus the handicap of its rank.
    turn: u32,
    age: Reverse<u64>,
    rank: Rank,
}

impl Place {
    const fn times_sent(self) -> u32 {
        self.turn - self.rank.handicap()
    }
}

/// The news that is still to be sent.
#[derive(Debug, Default)]
pub(crate) struct BroadcastQueue {
    places: BTreeMap<Place, News>,
    /// The place of each piece of news. Each has at most one, so the size of the view bounds the queue.
    by_news: BTreeMap<News, Place>,
    /// The accusers whose votes are queued, by subject.
    votes: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The peers that are known to have a piece of news: fewer than its limit of transmissions.
    holders: BTreeMap<News, Vec<NodeId>>,
    next_age: u64,
    times_sent_total: u64,
}

/// How often a member sends or receives a vote, if there are so many `others`: twice for each, but four to eight times.
///
/// About half of these are transmissions, so a vote that all members pass on misses one in e^4 of them. That is enough in
/// a cluster of any size, because a verdict needs seven votes of ten.
#[must_use]
pub(crate) fn vote_transmissions(others: usize) -> u32 {
    2 * others.clamp(2, 4) as u32
}

/// How often each member sends other news in a cluster of `members`.
#[must_use]
pub(crate) fn transmissions(members: usize) -> u32 {
    // The number of decimal digits of n is the logarithm of n + 1, rounded up.
    4 * (members.max(1).ilog10() + 1)
}

impl BroadcastQueue {
    /// Adds news that was not sent yet. If the same news is queued already, it starts again from zero.
    pub(crate) fn push(&mut self, rank: Rank, news: News) {
        self.push_sent(rank, news, 0);
    }

    /// Adds news that was sent `times_sent` times already.
    pub(crate) fn push_sent(&mut self, rank: Rank, news: News, times_sent: u32) {
        self.remove(&news);
        let place = Place {
            after_leaves: rank != Rank::Leave,
            turn: times_sent + rank.handicap(),
            age: Reverse(self.next_age),
            rank,
        };
        self.next_age += 1;
        if let News::Vote { subject, accuser } = &news {
            self.votes.entry(subject.clone()).or_default().insert(accuser.clone());
        }
        self.by_news.insert(news.clone(), place);
        self.places.insert(place, news);
    }

    /// How often queued news was sent; 0 if it is not in the queue.
    #[must_use]
    pub(crate) fn times_sent(&self, news: &News) -> u32 {
        self.by_news.get(news).map_or(0, |place| place.times_sent())
    }

    /// Removes news from the queue.
    pub(crate) fn remove(&mut self, news: &News) {
        if let Some(place) = self.by_news.remove(news) {
            self.places.remove(&place);
            self.holders.remove(news);
        }
        if let News::Vote { subject, accuser } = news
            && let Some(accusers) = self.votes.get_mut(subject)
        {
            accusers.remove(accuser);
            if accusers.is_empty() {
                self.votes.remove(subject);
            }
        }
    }

    /// Whether votes against a subject are queued.
    #[must_use]
    pub(crate) fn has_votes(&self, subject: &NodeId) -> bool {
        self.votes.contains_key(subject)
    }

    /// How many votes are queued.
    #[must_use]
    pub(crate) fn votes(&self) -> usize {
        self.votes.values().map(BTreeSet::len).sum()
    }

    /// Removes every vote against a subject.
    pub(crate) fn remove_votes(&mut self, subject: &NodeId) {
        let votes = self.votes.remove(subject).unwrap_or_default();
        for accuser in votes {
            self.remove(&News::Vote { subject: subject.clone(), accuser });
        }
    }

    /// The queued news in the order of sending. Does not count it as sent.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &News> {
        self.places.values()
    }

    /// As [`iter`](Self::iter), without the news of a later rank than `last`.
    pub(crate) fn up_to(&self, last: Rank) -> impl Iterator<Item = &News> {
        self.places.iter().filter(move |(place, _)| place.rank <= last).map(|(_, news)| news)
    }

    /// Counts news as sent once more, and removes it after `limit` times.
    pub(crate) fn note_sent(&mut self, news: &News, limit: u32) {
        let Some(place) = self.by_news.get_mut(news) else { return };
        self.times_sent_total += 1;
        if place.times_sent() + 1 >= limit {
            self.remove(news);
        } else if let Some(news) = self.places.remove(place) {
            place.turn += 1;
            self.places.insert(*place, news);
        }
    }

    /// Notes that `peer` has queued news. The first time for each peer, this counts as [sent](Self::note_sent).
    pub(crate) fn note_held(&mut self, news: &News, peer: &NodeId, limit: u32) {
        if self.by_news.contains_key(news) && !self.is_held_by(news, peer) {
            self.holders.entry(news.clone()).or_default().push(peer.clone());
            self.note_sent(news, limit);
        }
    }

    /// Whether `peer` is known to have queued news.
    #[must_use]
    pub(crate) fn is_held_by(&self, news: &News, peer: &NodeId) -> bool {
        self.holders.get(news).is_some_and(|holders| holders.contains(peer))
    }

    /// How often news was sent so far, in total.
    #[must_use]
    pub(crate) const fn times_sent_total(&self) -> u64 {
        self.times_sent_total
    }

    /// Whether the queue is empty.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// How many pieces of news are queued.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(name: &str) -> News {
        News::Claim(name.parse().unwrap())
    }

    fn order(queue: &BroadcastQueue) -> String {
        let name = |news: &News| match news {
            News::Claim(node) => node.to_string(),
            News::Vote { subject, accuser } => format!("{accuser}!{subject}"),
        };
        queue.iter().map(name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_queue_sends_leaves_first_then_the_least_sent_then_the_newest() {
        let mut queue = BroadcastQueue::default();
        queue.push(Rank::Membership, claim("a"));
        queue.push(Rank::Membership, claim("b"));
        assert_eq!(order(&queue), "b a");
        queue.note_sent(&claim("b"), 9);
        assert_eq!(order(&queue), "a b");
        queue.push(Rank::Leave, claim("c"));
        queue.note_sent(&claim("c"), 9);
        assert_eq!(order(&queue), "c a b");
    }

    #[test]
    fn a_confirmation_waits_only_for_news_that_was_sent_less_than_three_times() {
        let mut queue = BroadcastQueue::default();
        queue.push(Rank::Membership, claim("a"));
        queue.push(Rank::Confirmation, claim("b"));
        for expected in ["a b", "a b", "a b", "b a"] {
            assert_eq!(order(&queue), expected);
            queue.note_sent(&claim("a"), 9);
        }
        assert_eq!(queue.times_sent(&claim("b")), 0);
        assert_eq!(Vec::from_iter(queue.up_to(Rank::Membership)), [&claim("a")]);
    }

    #[test]
    fn news_is_done_after_its_limit_and_starts_over_when_it_changes() {
        let mut queue = BroadcastQueue::default();
        queue.push(Rank::Membership, claim("a"));
        queue.note_sent(&claim("a"), 2);
        queue.push(Rank::Membership, claim("a"));
        assert_eq!(queue.len(), 1);
        queue.note_sent(&claim("a"), 2);
        assert!(!queue.is_empty());
        queue.note_sent(&claim("a"), 2);
        assert!(queue.is_empty());
        queue.note_sent(&claim("a"), 2);
        assert!(queue.is_empty(), "telling what is not there changes nothing");
        assert_eq!((queue.times_sent_total(), queue.len()), (3, 0));
    }

    #[test]
    fn votes_of_several_accusers_stand_side_by_side_and_go_together() {
        let mut queue = BroadcastQueue::default();
        for accuser in ["a", "b"] {
            queue.push(
                Rank::Membership,
                News::Vote { subject: "x".parse().unwrap(), accuser: accuser.parse().unwrap() },
            );
        }
        queue.push(Rank::Membership, claim("x"));
        assert_eq!(order(&queue), "x b!x a!x");
        queue.remove_votes(&"x".parse().unwrap());
        assert_eq!(order(&queue), "x");
    }

    #[test]
    fn votes_are_sent_twice_for_each_other_member_but_four_to_eight_times() {
        assert_eq!([0, 2, 3, 4, 9_999].map(vote_transmissions), [4, 4, 6, 8, 8]);
    }

    #[test]
    fn news_is_sent_four_times_the_decimal_logarithm() {
        let by_hand = [(0, 4), (1, 4), (9, 4), (10, 8), (16, 8), (99, 8), (100, 12), (999, 12), (10_000, 20)];
        for (members, times) in by_hand {
            assert_eq!(transmissions(members), times, "{members} members");
        }
    }
}
