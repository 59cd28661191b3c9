//! The part of the state file that a voter needs: the roster in force, its pledge, and the ceiling of its tokens.

use std::time::Duration;

use cluster_lease::{Era, Record, Roster};
use cluster_pool::identity::internal::display_chain;
use serde::{Deserialize, Serialize};

/// Tokens stay below this on the wire.
const CEILING_MAX: u64 = 1 << 53;

/// A [`Record`] as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedLease {
    era: Option<SavedEra>,
    pledge: Option<String>,
    ceiling: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedEra {
    number: u64,
    roster: String,
    longest: Duration,
}

impl SavedLease {
    /// `None` for a node that has nothing to do with leases.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let era = |era: &Era| SavedEra { number: era.number, roster: era.roster.to_string(), longest: era.longest };
        let (era, pledge) = (record.era.as_ref().map(era), record.pledge.as_ref().map(Roster::to_string));
        (*record != Record::default()).then_some(Self { era, pledge, ceiling: record.ceiling })
    }

    pub(super) fn into_record(self) -> Result<Record, String> {
        if self.ceiling >= CEILING_MAX {
            return Err(format!("its lease record allows no fencing token above {}", self.ceiling));
        }
        let roster =
            |text: &str| text.parse::<Roster>().map_err(|e| format!("its lease cannot be used: {}", display_chain(&e)));
        let era = |SavedEra { number, roster: voters, longest }| {
            roster(&voters).map(|roster| Era { number, roster, longest })
        };
        let (era, pledge) = (self.era.map(era).transpose()?, self.pledge.as_deref().map(roster).transpose()?);
        Ok(Record { era, pledge, ceiling: self.ceiling })
    }
}
