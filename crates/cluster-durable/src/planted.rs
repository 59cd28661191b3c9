//! Fault injection: bugs that a test can plant, to check that the simulations find them.
//!
//! A simulated world runs on one thread, so the planted bug is a thread-local value, and no part has to pass it on.
//! It holds for all nodes and worlds of that thread, and each call of `plant` replaces it.
//! To add one, add a variant, test `is_planted` where the mistake would be, and let a campaign look for it. Without the
//! feature `planted`, each such test is constantly false.
//!
//! A *campaign* is a test that runs simulations over many seeds. Tests plant a bug with
//! `Settings::plant`.

use std::cell::RefCell;
use std::sync::Weak;

thread_local! {
    /// The settings that have planted the bug keep it alive, so it ends with their world.
    static PLANTED: RefCell<Weak<Bug>> = const { RefCell::new(Weak::new()) };
}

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
    /// A failing message does not hold back its sender's later ones.
    OvertakesFailed,
    /// A message uses an attempt if the store cannot read its key's state.
    CountsUnreadableState,
    /// A replica without its store passes requests to any member that says that it serves.
    TrustsStrangers,
    /// A member that only calls passes requests to the servers of any database.
    CallsAnySide,
    /// A server whose answers from the store come too late goes on beating, and goes on asking for its shards.
    KeepsUnservedShards,
    /// A shard's floor is raised to the time up to which commits are likely visible, instead of the one that is proven.
    RaisesFloorTooHigh,
    /// An owner keeps no floor, so each read of a key passes all its deleted messages.
    ForgetsFloors,
    /// The simulated store lets floors hold although a commit has added a message before them.
    #[cfg_attr(
        not(any(feature = "sim", feature = "planted")),
        expect(dead_code, reason = "only the simulated store has it")
    )]
    KeepsFloorAfterLateCommit,
}

impl Bug {
    pub(crate) fn is_planted(self) -> bool {
        cfg!(feature = "planted") && PLANTED.with_borrow(Weak::upgrade).is_some_and(|bug| *bug == self) && take_effect()
    }
}

/// Replaces this thread's bug. The new one lasts for as long as any value that was returned for it.
#[cfg(feature = "planted")]
pub(crate) fn plant(bug: Option<Bug>) -> Option<std::sync::Arc<Bug>> {
    let former = PLANTED.take().upgrade();
    let planted = former.filter(|former| Some(**former) == bug).unwrap_or(bug?.into());
    PLANTED.set(std::sync::Arc::downgrade(&planted));
    Some(planted)
}

/// Stays in a binary as a symbol if any bug can take effect there: `cargo xtask release symbols` looks for it.
#[inline(never)]
fn take_effect() -> bool {
    std::hint::black_box(true)
}
