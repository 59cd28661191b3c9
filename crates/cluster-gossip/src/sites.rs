//! Sites in this crate that simulated runs should reach, and sites where a simulation may inject unusual behaviour.
//! They cost nothing in builds without simulation.

cluster_sites::sites! {
    /// The sites of the membership core that simulated clusters reach.
    pub static ALL;
    // plan/rings/stand_ins.rs
    STAND_INS: Reachable "substitutes replace observers that are themselves suspected";
    // swim/trust/parked.rs
    CERTIFICATE_FETCHED: Reachable "a signed claim waits for the signer's certificate";
    // swim/dissemination/packing.rs
    DATAGRAM_FULL: Reachable "an update waits because the datagram is full";
    SMALL_DATAGRAM: Buggify "a datagram carries only one update";
    // swim/exchange/answering.rs
    BUCKETS_EVEN_IF_SMALL: Buggify "small views are compared bucket by bucket";
    COMPARED_BY_BUCKETS: Sometimes "large views are compared bucket by bucket";
    // swim/exchange/comparing.rs
    JOIN_EXCHANGE_FAILED: Reachable "a join receives no member list";
    PUSHED_BACK: Reachable "a comparison finds that the peer's view is behind";
    // swim/probe/indirect.rs
    LOOKED_AROUND: Reachable "several members are silent, so all linked members are probed";
    // swim/probe/helping.rs
    NOBODY_TO_ASK: Reachable "a helper is asked to probe a node that it does not know to be alive";
    ANSWERED_THROUGH_ANOTHER: Reachable "a subject answers only through a helper";
    PATH_DIED: Reachable "a link is abandoned because its peer answers only through helpers";
    // swim/probe/indirect.rs
    NOBODY_FAILED_TO_ANSWER: Reachable "a probe round ends without any node having been asked";
    OTHERS_ASKED: Sometimes "helpers are asked to probe a silent subject";
    HELPERS_DIALLED: Reachable "an observer dials helpers before it suspects the subject";
    // swim/verdict/isolation.rs
    TAKEN_BACK: Reachable "an isolated node hears a known peer and retracts what it concluded in isolation";
    // swim/verdict/judging.rs
    VERDICT_BELIEVED_LATER: Sometimes "a doubted verdict is accepted because it was not refuted";
    VERDICTS_WAIT: Reachable "a verdict is deferred because this node was paused";
    VERDICT_DELAYED: Sometimes "a node that may be unhealthy itself delays its verdict";
    VERDICT_WAITS: Reachable "a verdict that is due waits for its subject's answer";
    // swim/exchange/merging.rs
    VERDICT_DOUBTED: Reachable "another node's verdict is treated as a suspicion";
    OLD_NEWS: Sometimes "an update is ignored because it is not newer";
    // swim/members/adopting.rs
    REFUTATION_BELIEVED: Sometimes "a suspicion ends because its subject refutes it";
    MERGED: Reachable "a failed member is alive again in the same life";
    // swim/probe/direct.rs
    CROSSING_UNHEARD: Sometimes "a subject becomes overdue while a probe round is already open";
    SHORT_TIMEOUT: Buggify "a probe's timeout is cut to a quarter";
    // swim/probe/indirect.rs
    PING_REPEATED: Reachable "an unanswered ping is sent again";
    HELPER_HEARD_NOTHING: Reachable "a helper gets no answer either";
    // swim/trust/refutation.rs
    REFUTED: Reachable "a node hears a false claim about itself and refutes it";
    REFUTATION_IS_HIGHER: Always "a refutation supersedes the claim that it refutes";
    // swim/verdict/relaying.rs
    VOTE_WITHHELD: Reachable "a vote is not relayed because enough other votes were";
    // swim/verdict/signs.rs
    DEAF_MEMBER_HEARD: Reachable "a member reports that it hears no peers";
    // swim/api/timeouts.rs
    LEAVE_REPEATED: Sometimes "an unacknowledged leave is sent again";
    // swim/exchange/comparing.rs
    SYNC_EARLY: Buggify "views are compared earlier than scheduled";
    // swim/probe/direct.rs
    GAP_MOVES_ROUNDS: Sometimes "a node extends the deadlines of its probes in flight after a pause";
    // swim/trust/vetting.rs
    UNPROVEN: Reachable "a relayed claim is ignored because it is not signed";
    BEYOND_ITS_WORD: Reachable "an accusation names a life or incarnation that its subject has not announced here";
    // swim/trust/ledger.rs
    HEARSAY: Sometimes "a single member reports the failure of an unknown node";
    // swim/verdict/voting.rs
    HEARD_MEANWHILE: Sometimes "a probe goes unanswered, but its subject was heard in the meantime";
    ACCUSER_HEARD_AGAIN: Reachable "a voter votes again after hearing the subject since its last vote";
    LATE_VOTE: Sometimes "a known vote is received again";
    SECONDED: Reachable "a node adds its vote to another node's suspicion";
    // user_broadcasts.rs
    BROADCAST_TWICE: Sometimes "a broadcast is received twice";
}

cluster_sites::sites! {
    /// Sites that only unit tests reach. Simulations are not expected to reach them.
    pub static IN_UNITS;
    // swim/api/inbound.rs
    UNKNOWN_KIND: Reachable "a message is of an unknown kind, as from a later version";
    // swim/members/leaving.rs: no scenario announces a restart
    NOT_BACK: Reachable "a member that announced a restart does not return in time";
    // swim/exchange/merging.rs
    IMPLAUSIBLE: Reachable "an implausible claim is rejected";
    // swim/members/reaping.rs
    TOMBSTONE_REJECTS: Reachable "a stale update about a reaped member is rejected";
    // swim/trust/refutation.rs
    NAME_CONFLICT: Reachable "two live processes have the same name";
    NAME_LOST: Reachable "the younger of two processes with the same name gives it up";
    // swim/trust/vetting.rs: needs a lying member, which `sim liars` has and scenarios do not
    FORGED: Reachable "a relayed claim has a forged signature";
    MUTED: Reachable "a member that keeps sending implausible claims is ignored";
}
