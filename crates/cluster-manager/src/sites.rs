//! The places in this crate that simulated runs should reach, and those where they may inject rare behaviour. Compiles
//! to nothing in a build without the simulation.

cluster_sites::sites! {
    /// The sites of this crate that simulated clusters reach.
    pub static ALL;
    // cluster/ending.rs
    LEAVE_CUT_SHORT: Reachable "a node leaves before all peers have acknowledged its leave";
    // driver.rs
    GAP_FOUND: Reachable "a node detects that it was paused";
    LATE_TURN: Buggify "an iteration of a node's event loop is delayed";
    // driver/background.rs
    CONTROL_REQUEST_FAILED: Sometimes "a control request ends without an answer";
    // driver/links.rs
    LINK_END_IS_LATE: Reachable "the end of a link is reported after its replacement is up";
    ENDED_LINK_IS_DEAD: Always "a link is dead by the time its end is reported";
    FORMER_LIFE_SPOKE: Reachable "a datagram from a peer's previous life is dropped";
    // engine/joining.rs
    LOOKS_FOR_ITS_CLUSTER: Reachable "a node that is alone retries the seeds that it joined through";
    // join.rs
    JOIN_ROUND_FAILED: Reachable "a join round reaches no seed";
    // link_plan.rs
    HEAL_BACKOFF_CAPPED: Sometimes "the back-off for dialling a failed member reaches its maximum";
    DIALS_BOUNDED: Reachable "a dial waits because too many are in flight";
    DIAL_PUT_OFF: Reachable "a dial is delayed by the peer's head start or by a back-off";
    // peer_cache.rs
    STATE_NOT_WRITTEN: Sometimes "the members cannot be written to the state file";
    // peers.rs
    PEERS_TOLD_LATE: Buggify "peers learn of a failure late";
    PEER_BACK_BY_NOW: Reachable "a member returns before its peer handle is closed";
}

cluster_sites::sites! {
    /// Sites that only unit tests reach: campaigns of simulated clusters do not report them as missed.
    pub static IN_UNITS;
    // join.rs
    LOOKUP_TOO_LATE: Reachable "a name is resolved after its join round has ended";
    // name_guard.rs
    NAME_TAKEN: Sometimes "a joining node with the name of a live member is rejected";
    // peer_cache.rs
    STATE_SET_ASIDE: Reachable "a damaged state file is set aside";
}
