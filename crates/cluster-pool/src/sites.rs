//! Coverage points in this crate: states that simulated runs should reach, invariants that they check, and points where
//! they may inject unusual behaviour. They do nothing in a build without a simulated world.
//!
//! The code marks a site with the macro of its kind: `reachable!` (some run must get there), `sometimes!` (the
//! condition must hold in some run), `always!` (it must hold in every run) or `buggify!` (the simulator may take the
//! unusual branch). To add one, declare it here, below the name of the file that uses it.
//!
//! An entry has the constant's name, its kind and its text. Reports of simulations identify a site by that text, so it
//! must stay the same. A site in `ALL` that no run of a campaign reaches is reported as missed.

cluster_sites::sites! {
    /// The sites of links, pool, peers and clients that simulated clusters reach.
    pub static ALL;
    // link/open.rs
    REQUEST_TIMED_OUT: Sometimes "a control request times out";
    // handler/delivery_log.rs
    RECOGNISED: Reachable "a message resent on another link is recognised as a duplicate";
    // flow/limiter.rs
    REQUESTS_BUSY: Reachable "a request waits because too many are in flight";
    // peer/requests.rs
    BULK_SHARES: Reachable "a large transfer shares the link because it cannot get a dedicated one";
    // peer/driver/lane.rs
    WINDOW_OF_ONE: Buggify "a lane is full with one message in flight";
    // peer/lifecycle.rs
    PEER_BACKS_OFF_LONG: Sometimes "a peer waits a long time before it dials again";
    NEVER_DIALS_CONNECTED: Always "a peer never plans a dial while it is connected or connecting";
    PEER_RESTARTED: Reachable "a peer is found to have restarted";
    NOT_TRIED: Reachable "a dial is deferred for lack of capacity";
    // peer/queue.rs
    LOWER_GIVES_WAY: Sometimes "a message is displaced by one of higher priority";
    PUT_BACK_IN_ORDER: Always "a requeued message is never newer than the one behind it";
    EXPIRED_WAITING: Sometimes "a message expires in its queue";
    // peer/send.rs
    QUEUE_FULL: Reachable "a message finds its queue full";
    // peer/driver/session.rs
    LANE_REJECTED: Reachable "a lane moves to another link because the peer is draining";
    PUT_BACK: Reachable "a message is requeued because its link ended during the write";
    // pool/tasks/dial.rs
    DIAL_TIMED_OUT: Reachable "a dial times out";
    DIAL_FAILS_AT_ONCE: Buggify "the dial of a data link fails immediately";
    // pool/tasks/drain.rs
    ENDED_WITHOUT_A_WORD: Reachable "a draining link is closed because the peer stays silent";
    // pool/tasks/heartbeat.rs
    SILENT_LINK: Reachable "an unresponsive link is closed";
    // pool/tasks/accept.rs
    PROOF_ASKED_FOR: Reachable "a dialling peer must validate its address because many handshakes are in flight";
    // pool/tasks/link_task.rs
    END_TOLD_LATE: Buggify "the end of a link is reported late";
    // pool/tasks/maintenance.rs
    IDLE_EVICTED_EARLY: Buggify "an idle link is closed long before its idle timeout";
    IDLE_EVICTED: Reachable "an idle link is closed";
    // pool/tasks/accept.rs
    REFUSED_DRAINING: Reachable "a node that is shutting down rejects a link";
    REFUSED_FULL: Sometimes "an inbound link is rejected because the pool is full";
    // pool/shared.rs
    POOL_FULL: Reachable "a pool is full and has no idle link to evict";
    ROOM_MADE: Reachable "an idle link is evicted to make room for a new one";
    // pool/table/slots.rs
    DIAL_SHARED: Reachable "a caller waits for a dial that another caller started";
    DIALS_CROSSED: Reachable "a new link is redundant and loses to the current one";
    NEWER_LIFE_WINS: Sometimes "a link to a peer's newer life replaces a usable link";
    BEATEN_BY_NONE: Always "a link never replaces one that takes precedence over it";
    INBOUND_ANSWERS_DIALLERS: Sometimes "a caller waiting for a dial gets an inbound link instead";
    // pool/tasks/certificates.rs
    CERTIFICATE_OVER: Reachable "a link is renewed because its certificates are no longer valid";
    // router/message_lane.rs
    LANE_MEETS_DRAIN: Buggify "a new lane is refused as if its receiver were draining";
    // router/lane_order.rs
    LANE_WAITS_ITS_TURN: Sometimes "messages on a new link wait for those on the previous link";
}

cluster_sites::sites! {
    /// Sites that only unit tests reach: campaigns of simulated clusters do not report them as missed.
    pub static IN_UNITS;
    // peer/lifecycle.rs
    BREAKER_OPENS: Sometimes "a circuit breaker opens";
    BREAKER_TRIES: Sometimes "a circuit breaker allows a trial";
    BREAKER_CLOSES: Sometimes "a circuit breaker closes";
    // pool/shared.rs: needs two threads, and a simulated world has one
    EVICTION_LOST_THE_RACE: Sometimes "an idle link is leased again before it can be evicted";
    // flow/read_budget.rs: needs thirty megabytes
    LONG_WAITS_FOR_ROOM: Reachable "a large message waits for room in the read budget";
}
