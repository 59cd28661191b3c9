//! How each of a node's discoveries is doing.

/// The state of a discovery. [`Health::discoveries`](crate::Health::discoveries) has one for each.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DiscoveryStatus {
    /// The description of its source.
    pub what: String,
    /// How often it has answered.
    pub answers: u64,
    /// How often it has failed.
    pub failures: u64,
    /// The number of addresses in its last answer.
    pub found: usize,
    /// The number of these where no member is known.
    pub strangers: usize,
    /// The number of names and addresses that were skipped since the start, because there were too many.
    pub left_out: u64,
    /// The error of the last query, if it failed.
    pub last_error: Option<String>,
}

/// Whether a failure is about a name without an address, in the words of a join, a search, `DnsDiscovery`, or the
/// standard library, whose resolver `--discover dns:` uses.
/// A name server that is silent has said nothing about the name.
pub(crate) fn is_unknown_name(failure: &str) -> bool {
    let wordings = ["cannot be resolved", "there is no name", "no such name", "failed to lookup address"];
    wordings.iter().any(|words| failure.contains(words)) && !failure.contains("no answer within")
}
