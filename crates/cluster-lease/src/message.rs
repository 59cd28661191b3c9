//! What the nodes of a lease tell each other, and what a voter keeps on disk. Any message may be lost, repeated or late.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Instant, Life, Seed};

use crate::roster::Roster;

/// What is led.
pub type Name = Arc<str>;

/// A roster that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[doc(alias = "configuration epoch")]
pub struct Era {
    /// One more with each change. Its high bits identify the [history](Self::history).
    pub number: u64,
    /// Its voters.
    pub roster: Roster,
    /// No grant of this era lasts longer.
    pub longest: Duration,
}

impl Era {
    /// A hash of the number and the voters.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.roster.voters().iter().fold(Seed::new(self.number), |id, voter| id.derive(voter.as_str(), 0)).get()
    }
}

/// What must outlive a voter's process.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Record {
    /// The latest era that it knows.
    pub era: Option<Era>,
    /// The roster that it has accepted as the next one. It no longer votes in `era`.
    pub pledge: Option<Roster>,
    /// It has granted no higher token.
    pub ceiling: u64,
}

/// Which roster a node follows, and which it would.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Status {
    /// The latest era that it knows.
    pub era: Option<Era>,
    /// Its pledge or, without one, the roster that it was given.
    pub next: Option<Roster>,
    /// Whether `next` is a pledge.
    pub is_pledged: bool,
    /// Whether it has pledged, and all its grants have ended.
    pub is_quiet: bool,
    /// The duration that it asks for.
    pub term: Duration,
    /// The token of a new term must be higher.
    pub floor: u64,
    /// Whether it wants the receiver's status in return.
    pub wants_reply: bool,
}

/// Orders the questions of one process, and says when each was sent, on the clock of that process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Stamp {
    /// When it was sent.
    pub at: Instant,
    /// Orders those that were sent at the same instant.
    pub count: u32,
}

impl Stamp {
    pub(crate) fn next(self, now: Instant) -> Self {
        if now > self.at { Self { at: now, count: 0 } } else { Self { count: self.count + 1, ..self } }
    }
}

/// Renews all grants of the sender, and changes some.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ask {
    /// The sender's process.
    pub life: Life,
    /// Returned in the answer.
    pub stamp: Stamp,
    /// The [id](Era::id) of the sender's era.
    pub era: u64,
    /// The duration that it asks for.
    pub term: Duration,
    /// The voters that it leaves out, one bit each in the order of the roster; `None` if it wants no endorsement.
    pub leaves_out: Option<u16>,
    /// The names that it wants.
    pub claims: Vec<Claim>,
    /// The claims that it gives up.
    pub releases: Vec<Claim>,
}

/// One attempt to lead a name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    /// The name.
    pub name: Name,
    /// The token of the term.
    pub token: u64,
    /// Whether the term has begun.
    pub is_held: bool,
}

/// Answers an [`Ask`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The voter's process.
    pub life: Life,
    /// The process that asked.
    pub asker: Life,
    /// The stamp of the question.
    pub stamp: Stamp,
    /// The first question since which the voter has kept the asker's grants without a break.
    pub run: Stamp,
    /// How long they last from now; zero if the voter grants nothing at present.
    pub term: Duration,
    /// The token of a new term must be higher.
    pub floor: u64,
    /// Whether it endorses the asker, leaving out what the question said.
    pub is_endorsed: bool,
    /// The answers to the claims.
    pub votes: Vec<(Claim, Vote)>,
    /// The releases of the question.
    pub released: Vec<Claim>,
}

/// A voter's answer to a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Vote {
    /// The name is the asker's.
    Granted,
    /// Not yet: the voter waits for its disk, or for a rival that will yield.
    Retry,
    /// The name is granted to its leader, or to a rival that goes first.
    Yield,
    /// The token is not above the floor.
    Stale,
}
