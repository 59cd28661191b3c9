//! Bugs that can be planted, to check that the simulations find them. They take effect only with the feature `planted`.

/// A bug in durable state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "planted"), expect(unreachable_pub, reason = "the feature exports it"))]
#[non_exhaustive]
pub enum Bug {
    /// A commit whose outcome is unknown is taken to have failed.
    AssumesCommitFailed,
    /// A read is answered without waiting for a commit.
    RevealsUncommitted,
    /// What a failed handler has changed is kept.
    KeepsFailedChanges,
    /// An evicted key is loaded from the store, although it has uncommitted changes.
    EvictsUncommitted,
    /// A request's id expires before its caller's deadline.
    ForgetsIdsEarly,
    /// A message is applied again if it was read from the store before its deletion was committed.
    RedeliversMessages,
    /// A state or an id is taken from any server that answers.
    TrustsStaleStates,
    /// A message is taken from any server that answers.
    TrustsStaleMessages,
    /// All messages of a key wait for its turn, in one queue with its requests.
    QueuesAllMessages,
    /// A request's id and its state are looked up one after the other, and each can be refused.
    AdmitsTwice,
    /// Commits may have their largest size, however long they take.
    CommitsGrow,
    /// A batch of look-ups that has failed is repeated unchanged.
    RepeatsFailedReads,
    /// No place is reserved for new messages.
    BacklogTakesAllPlaces,
    /// A member that is declared failed for its silence is evicted, although its heartbeat goes on.
    TrustsSilence,
    /// The time for which the store was down counts against the other nodes.
    EvictsAfterOutage,
    /// The store is made the arbiter of a group that has voters.
    IgnoresVoters,
    /// A message that has been read runs, although a turn has cancelled or erased it since.
    RunsWithdrawnMessages,
}

impl Bug {
    /// Whether this is the planted bug.
    pub(crate) fn is(self, planted: Option<Self>) -> bool {
        cfg!(feature = "planted") && planted == Some(self) && take_effect()
    }
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
