//! A problem has a text for people, which may change, and a kind for programs, which does not.

pub(crate) mod slot;

use std::fmt;

pub(crate) use slot::Slots;
pub use slot::{ProblemSlot, Severity};

/// Something that is wrong with a node. [`Health::diagnose`](crate::health::Health::diagnose) lists them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// What programs should match.
    pub kind: ProblemKind,
    /// What is wrong, and what to do.
    pub text: String,
    /// Whether the text may quote users' data, so that the admin interface shows it only to operators.
    pub(crate) is_private: bool,
}

/// Whether a problem's text may quote users' data.
#[must_use]
pub const fn is_private(problem: &Problem) -> bool {
    problem.is_private
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The stable name of a kind of problem. Later versions, libraries and applications add their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProblemKind(&'static str);

impl ProblemKind {
    /// A kind of your own, named in snake case.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self(name)
    }

    /// The name, as JSON has it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.0
    }

    pub(crate) fn with(self, text: impl Into<String>) -> Problem {
        Problem { kind: self, text: text.into(), is_private: false }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

// The table in docs/reference/problems.md is generated from these.
impl ProblemKind {
    /// The node has stopped.
    pub const STOPPED: Self = Self("stopped");
    /// The membership loop does not answer.
    pub const LOOP_STUCK: Self = Self("loop_stuck");
    /// Another live process has this node's name.
    pub const NAME_LOST: Self = Self("name_lost");
    /// The machine no longer has the advertised address.
    pub const ADDRESS_GONE: Self = Self("address_gone");
    /// The application has not finished its start.
    pub const STARTING: Self = Self("starting");
    /// The node is leaving.
    pub const LEAVING: Self = Self("leaving");
    /// The node has not joined, or the expected members have not.
    pub const JOINING: Self = Self("joining");
    /// Its seeds have led only to itself.
    pub const ALONE: Self = Self("alone");
    /// It hears no other member.
    pub const ISOLATED: Self = Self("isolated");
    /// It reaches no majority.
    pub const MINORITY: Self = Self("minority");
    /// Its state file could not be read, and was set aside.
    pub const STATE_UNREADABLE: Self = Self("state_unreadable");
    /// A voter cannot write its state file, or has none.
    pub const STATE_UNWRITABLE: Self = Self("state_unwritable");
    /// The application says that it is unhealthy.
    pub const APPLICATION_UNHEALTHY: Self = Self("application_unhealthy");
    /// The application's runtime runs no tasks.
    pub const APPLICATION_HANGS: Self = Self("application_hangs");
    /// A readiness check of the application fails.
    pub const CHECK_FAILED: Self = Self("check_failed");
    /// A discovery fails.
    pub const DISCOVERY_FAILING: Self = Self("discovery_failing");
    /// This voter has just started, and does not vote yet.
    pub const VOTER_STARTING: Self = Self("voter_starting");
    /// This voter cannot tell which roster is in force.
    pub const VOTER_UNCONFIRMED: Self = Self("voter_unconfirmed");
    /// A voter does not answer.
    pub const VOTER_MISSING: Self = Self("voter_missing");
    /// No majority of the voters votes at the moment.
    pub const NO_QUORUM: Self = Self("no_quorum");
    /// No majority will vote until voters return or the roster is recovered.
    pub const MAJORITY_LOST: Self = Self("majority_lost");
    /// No roster is in force.
    pub const NO_ROSTER: Self = Self("no_roster");
    /// Nodes were given different rosters, or one that is not in force.
    pub const ROSTER_MISMATCH: Self = Self("roster_mismatch");
    /// Two rosters came into force separately.
    pub const ROSTER_CONFLICT: Self = Self("roster_conflict");
    /// Leases are shorter than this node's failure timeout.
    pub const LEASE_SHORT: Self = Self("lease_short");
    /// Fencing tokens are ahead of this voter's clock.
    pub const TOKENS_AHEAD: Self = Self("tokens_ahead");
    /// This node has not loaded its first shard of a group.
    pub const SHARDS_NOT_LOADED: Self = Self("shards_not_loaded");
    /// Some shards have no owner.
    pub const SHARDS_UNOWNED: Self = Self("shards_unowned");
    /// No member takes the shards of a group.
    pub const SHARDS_UNSERVED: Self = Self("shards_unserved");
    /// A member cannot serve some of its shards.
    pub const SHARDS_FAILING: Self = Self("shards_failing");
    /// A server of shards crashes again and again, and is given none for now.
    pub const SHARDS_CRASH_LOOP: Self = Self("shards_crash_loop");
    /// Members disagree on the number of shards.
    pub const SHARD_COUNT_MISMATCH: Self = Self("shard_count_mismatch");
    /// No layout of replicated data is known.
    pub const LAYOUT_MISSING: Self = Self("layout_missing");
    /// A change of the layout, or the deletion after it, cannot go on.
    pub const LAYOUT_STALLED: Self = Self("layout_stalled");
    /// Stores have layouts that were created separately.
    pub const LAYOUT_CONFLICT: Self = Self("layout_conflict");
    /// A store has another disk than the layout names.
    pub const STORE_EMPTY: Self = Self("store_empty");
    /// A CPU quota throttles the process.
    pub const CPU_THROTTLED: Self = Self("cpu_throttled");
    /// The system limits a socket's buffer, and that has cost packets.
    pub const BUFFER_SMALL: Self = Self("buffer_small");
    /// The machine is overloaded or loses packets.
    pub const LOCAL_HEALTH_POOR: Self = Self("local_health_poor");
    /// The clock is far from those of the others.
    pub const CLOCK_OFFSET: Self = Self("clock_offset");
    /// The certificate is not valid now.
    pub const CERTIFICATE_INVALID: Self = Self("certificate_invalid");
    /// The certificate expires soon, or its renewal fails.
    pub const CERTIFICATE_EXPIRING: Self = Self("certificate_expiring");
    /// The certificate's authority expires soon or has expired, which stops no node.
    pub const AUTHORITY_EXPIRING: Self = Self("authority_expiring");
    /// A revocation list cannot be verified.
    pub const CRL_UNVERIFIED: Self = Self("crl_unverified");
    /// A revocation list is past its next update.
    pub const CRL_OUTDATED: Self = Self("crl_outdated");
    /// A member is ignored for its invalid updates.
    pub const MEMBER_MUTED: Self = Self("member_muted");
    /// TCP does not get through to some members.
    pub const LIFELINES_MISSING: Self = Self("lifelines_missing");
    /// A proxy is on the way to some members.
    pub const LIFELINES_PROXIED: Self = Self("lifelines_proxied");
    /// The node cannot listen on TCP.
    pub const TCP_CLOSED: Self = Self("tcp_closed");
    /// A node or a client is refused, because its version is too old.
    pub const PEER_TOO_OLD: Self = Self("peer_too_old");
    /// Control links are down.
    pub const LINKS_DOWN: Self = Self("links_down");
    /// A member is alive, but its link for messages and requests cannot be opened.
    pub const DATA_LINK_DOWN: Self = Self("data_link_down");
    /// A member cannot dial this node's advertised address.
    pub const NOT_DIALABLE: Self = Self("not_dialable");
    /// This node cannot dial a member's advertised address.
    pub const MEMBER_NOT_DIALABLE: Self = Self("member_not_dialable");
    /// A member is reached only over TCP, or from another port.
    pub const DETOUR: Self = Self("detour");
    /// A watch of keys cannot catch up, because this node is out of touch.
    pub const KEYS_AWAITED: Self = Self("keys_awaited");
    /// Some members' keys do not fit.
    pub const KEYS_NO_ROOM: Self = Self("keys_no_room");
    /// Some members' keys cannot be verified.
    pub const KEYS_UNVERIFIED: Self = Self("keys_unverified");
    /// A member that is missing keeps a feature off.
    pub const FEATURE_BLOCKED: Self = Self("feature_blocked");
    /// Messages or requests make no progress.
    pub const CHANNEL_STALLED: Self = Self("channel_stalled");
    /// A client has called a handler that is only for members.
    pub const CLIENT_REFUSED: Self = Self("client_refused");
}
