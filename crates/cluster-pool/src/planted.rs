//! Bugs that can be planted into the pool, to check that the simulations find them. They take effect only with
//! the feature `planted`.
//!
//! The code asks for a bug at the place where it would act, as in `config.has(Bug::KeepLoser)`, and takes the wrong
//! branch if it is planted. A variant thus describes a wrong behaviour, and never what the pool does.
//!
//! A test plants one bug through `PoolConfig::bug`, which exists only with the feature, and expects its checks to fail.
//! The tests are in `cluster-testkit`, under `tests/campaigns/`. They try each variant in [`Bug::IN_SCENARIOS`] and
//! [`Bug::OF_CLIENTS`]; any other needs a test of its own in `applications.rs`. The code of clients sees only the
//! variants in `OF_CLIENTS`.

/// A bug in the pool or in a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A link that lost against another one is never closed.
    KeepLoser,
    /// A link that lost against another one is closed together with its streams.
    DropLoserStreams,
    /// The end of a link removes its successor from the pool.
    EndHitsSuccessor,
    /// A dial belongs to the first caller: if that caller goes away, the dial is dropped and the other callers are not
    /// told.
    CallerCancelsDial,
    /// A failed dial keeps its permit in the pool.
    PermitLeak,
    /// A message that could not be written is sent after later ones.
    ReorderAfterReconnect,
    /// A cancelled stream looks as if it had been finished.
    CancelLooksComplete,
    /// A message that is rejected because the queue is full is not counted.
    RejectedUncounted,
    /// The link to a process stays in use after another process has replaced it.
    KeepsLinkToDeadLife,
    /// All streams of a link share a limited credit, which those that wait can use up.
    StreamsShareCredit,
    /// All requests to a member wait for the same 64 permits, also those that handlers make.
    RequestsSharePermits,
    /// Messages wait for ever in an inbox that nobody reads.
    InboxWaitsForEver,
    /// A queue holds a hundred messages, and handlers wait for room in it for ever.
    HandlersWaitToSend,
    /// All lanes share the room of one queue, which goes to whoever fits first.
    LanesShareRoom,
    /// The handlers of items with keys stand still while a reply to their sender is written.
    WritesStopHandlers,
    /// A shutdown neither waits for the data of finished streams nor reports its loss.
    CutsFinishedStreams,
    /// A client holds every failed call against its host, and gives all its load to the first host that recovers.
    ClientLoadsOneHost,
    /// A client forgets that a dial has failed, and its calls wait a second for the next one.
    ClientAwaitsDeadHost,
    /// A client avoids a host for a minute after one outage, although it is back.
    ClientAvoidsRestartedHost,
    /// A client keeps calling a host that fails some of its calls, as long as it serves the others.
    ClientOverlooksPartialFaults,
    /// A client takes a node's link for that of an address at which only an earlier process of the node has answered.
    ClientTrustsFormerAddress,
}

impl Bug {
    /// Those that one of the testkit's fixed scenarios finds. The others need its randomly drawn applications, or
    /// clients.
    pub const IN_SCENARIOS: [Self; 10] = [
        Self::KeepLoser,
        Self::DropLoserStreams,
        Self::EndHitsSuccessor,
        Self::CallerCancelsDial,
        Self::PermitLeak,
        Self::ReorderAfterReconnect,
        Self::CancelLooksComplete,
        Self::RejectedUncounted,
        Self::KeepsLinkToDeadLife,
        Self::StreamsShareCredit,
    ];

    /// Those that the campaign of clients finds.
    pub const OF_CLIENTS: &[Self] = &[
        Self::ClientLoadsOneHost,
        Self::ClientAwaitsDeadHost,
        Self::ClientAvoidsRestartedHost,
        Self::ClientOverlooksPartialFaults,
        Self::ClientTrustsFormerAddress,
    ];

    /// Whether this is the planted bug. Never true without the feature.
    pub(crate) fn is(self, planted: Option<Self>) -> bool {
        cfg!(feature = "planted") && planted == Some(self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
