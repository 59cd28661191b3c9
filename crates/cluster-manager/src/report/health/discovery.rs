//! How each of a node's discoveries is doing.

/// The state of a discovery. [`Health::discoveries`](crate::health::Health::discoveries) has one for each.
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

/// How `DnsDiscovery` and health say that a name server is silent.
pub(crate) const SERVER_SILENT: &str = "the name server does not answer";

/// Why a name has no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameFailure {
    /// A name server has said that there is no such name.
    Unknown,
    /// The system's resolver got no answer about the name: its name servers are silent, or report a failure.
    ServerFailing,
}

impl NameFailure {
    /// Reads the words of a join, a search, `DnsDiscovery`, or the standard library, whose resolver `--discover dns:`
    /// uses. `None` for other failures, and for those that name a silent server themselves.
    pub(crate) fn of(failure: &str) -> Option<Self> {
        const OF_NAME: [&str; 4] =
            ["cannot be resolved", "there is no name", "no such name", "failed to lookup address"];
        // The standard library passes on only the texts of `EAI_AGAIN` and `EAI_FAIL`, which depend on the C library.
        const OF_SERVER: [&str; 3] = ["failure in name resolution", ": Try again", ": Non-recoverable error"];
        let has_any = |wordings: &[&str]| wordings.iter().any(|words| failure.contains(words));
        if !has_any(&OF_NAME) || failure.contains("no answer within") {
            return None;
        }
        Some(if has_any(&OF_SERVER) { Self::ServerFailing } else { Self::Unknown })
    }
}
